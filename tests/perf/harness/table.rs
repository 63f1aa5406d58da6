//! Prints a Markdown table row by row, so that a long run shows its progress.

#![expect(clippy::print_stdout, reason = "the results of a benchmark")]

/// A table whose header has been printed. Dropping the table prints an empty line.
pub(crate) struct Table {
    columns: usize,
}

impl Table {
    /// Prints the header.
    pub(crate) fn begin(columns: &[impl AsRef<str>]) -> Self {
        let table = Self { columns: columns.len() };
        table.row(columns);
        println!("|{}", "---|".repeat(table.columns));
        table
    }

    /// Prints a row.
    pub(crate) fn row(&self, cells: &[impl AsRef<str>]) {
        assert_eq!(cells.len(), self.columns, "a row has a cell for each column");
        let cells: Vec<&str> = cells.iter().map(AsRef::as_ref).collect();
        println!("| {} |", cells.join(" | "));
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        println!();
    }
}
