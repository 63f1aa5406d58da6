//! Prints data to stdout as a table, JSON or plain columns, and notes to stderr.

use std::io::{self, IsTerminal, Write};

use chickadee_base::types::text::escaped;
use chickadee_overview::Level;
use clap::ValueEnum;
use comfy_table::{ColumnConstraint, ContentArrangement, Table, presets};
use ratatui::crossterm::style::{Color, Stylize};
use ratatui::crossterm::terminal;
use serde_json::Value;

use crate::cli::failure::Failure;

/// The spaces between two columns.
pub(super) const COLUMN_GAP: u16 = 2;
/// The header of the column that a table omits if the terminal is too narrow.
const DISPENSABLE_COLUMN: &str = "GOSSIP";
/// The width up to which a column is never wrapped. An IPv4 address with its port fits.
const SHORT_COLUMN: u16 = 21;

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// Aligned columns with a header.
    Table,
    /// The JSON of the admin API.
    Json,
    /// Tab-separated columns without a header.
    Plain,
}

/// The output of a subcommand, in a form that can be printed in any format.
#[derive(Debug)]
pub(super) struct Page {
    /// The output for `--format json`.
    pub(super) json: Value,
    /// The column headers; empty for none.
    pub(super) head: &'static [&'static str],
    /// The rows.
    pub(super) rows: Vec<Vec<String>>,
}

/// The format and capabilities of stdout.
#[derive(Clone, Copy, Debug)]
pub(super) struct Output {
    /// The format.
    pub(super) format: Format,
    /// Whether stdout is a terminal.
    pub(super) terminal: bool,
    /// Whether to use colours: on a terminal, unless `NO_COLOR` is set.
    pub(super) colour: bool,
}

impl Output {
    /// Detects the capabilities of stdout.
    pub(super) fn new(format: Format) -> Self {
        let terminal = io::stdout().is_terminal();
        let colour = terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        Self { format, terminal, colour }
    }

    /// Prints a page.
    pub(super) fn page(self, page: &Page) -> Result<(), Failure> {
        self.page_under("", page)
    }

    /// Prints a page. In the table format, `lead` is printed above it.
    pub(super) fn page_under(self, lead: &str, page: &Page) -> Result<(), Failure> {
        let lead = if self.format == Format::Table { lead } else { "" };
        write(format!("{lead}{}", self.text_of(page)).as_bytes())
    }

    /// Prints an update of a page: on a cleared screen if stdout is a terminal. Otherwise it is
    /// printed as one line of JSON, whatever the format is.
    pub(super) fn redraw(self, lead: &str, page: &Page) -> Result<(), Failure> {
        if self.terminal {
            write(b"\x1b[2J\x1b[H")?;
            self.page_under(lead, page)
        } else {
            write(format!("{}\n", page.json).as_bytes())
        }
    }

    /// Returns the width of the terminal, in columns.
    fn width(self) -> Option<u16> {
        self.terminal.then(terminal::size)?.ok().map(|(columns, _)| columns)
    }

    /// Returns the text in bold and in the colour of `level`, if colours are on.
    pub(super) fn painted(self, level: Level, text: &str) -> String {
        let colour = match level {
            _ if !self.colour => return text.to_owned(),
            Level::Well => Color::Green,
            Level::Busy => Color::Blue,
            Level::Care => Color::Yellow,
            Level::Bad => Color::Red,
            Level::Soft => Color::DarkGrey,
        };
        text.with(colour).bold().to_string()
    }

    /// Returns a page as a table, whatever the format is.
    pub(super) fn table(self, page: &Page) -> String {
        table(page, self.width())
    }

    /// Breaks a sentence between words, so that it fits the terminal.
    pub(super) fn wrapped(self, sentence: String) -> String {
        let page = Page { json: Value::Null, head: &[], rows: vec![vec![sentence]] };
        self.table(&page).trim_end().to_owned()
    }

    fn text_of(self, page: &Page) -> String {
        match self.format {
            Format::Json => format!("{:#}\n", page.json),
            Format::Plain => page.rows.iter().map(|row| row.join("\t") + "\n").collect(),
            Format::Table => self.table(page),
        }
    }
}

/// Writes raw bytes to stdout. A broken pipe ends the subcommand with exit code 0.
pub(super) fn write(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::OutputClosed,
        _ => Failure::Failed(format!("cannot write to stdout: {error}")),
    })
}

fn table(page: &Page, width: Option<u16>) -> String {
    if page.rows.is_empty() && page.head.is_empty() {
        return String::new();
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    if !page.head.is_empty() {
        table.set_header(page.head.to_vec());
    }
    table.add_rows(page.rows.clone());
    for column in table.column_iter_mut() {
        column.set_padding((0, COLUMN_GAP));
    }
    if let Some(width) = width {
        // The gap after the last column is trimmed.
        fit(&mut table, page.head, width.saturating_add(COLUMN_GAP));
    }
    table.trim_fmt() + "\n"
}

/// Fits a table into `width`. If that suffices, it wraps only the long columns.
fn fit(table: &mut Table, head: &[&str], width: u16) {
    table.set_content_arrangement(ContentArrangement::Dynamic).set_width(width);
    let contents = table.column_max_content_widths();
    let fits = |omitted: Option<usize>, limit: u16| {
        let shown = contents.iter().enumerate().filter(|(at, _)| Some(*at) != omitted);
        let widths = shown.map(|(_, content)| limit.min(*content).saturating_add(COLUMN_GAP));
        widths.fold(0, u16::saturating_add) <= width
    };
    let omitted =
        head.iter().position(|it| *it == DISPENSABLE_COLUMN).filter(|_| !fits(None, width));
    for (column, content) in table.column_iter_mut().zip(&contents) {
        if Some(column.index) == omitted {
            column.set_constraint(ColumnConstraint::Hidden);
        } else if *content <= SHORT_COLUMN && fits(omitted, SHORT_COLUMN) {
            column.set_constraint(ColumnConstraint::ContentWidth);
        }
    }
}

/// Appends a noun to a formatted number, in the singular or the plural.
pub(super) fn counted(number: &str, noun: &str) -> String {
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

/// Prints one line to stderr, ignoring write errors.
pub(super) fn note(line: &str) {
    let _nobody_reads = writeln!(io::stderr().lock(), "{line}");
}

/// Escapes the control characters in untrusted text, which a terminal would interpret.
pub(super) fn printable(bytes: &[u8]) -> String {
    escaped(&String::from_utf8_lossy(bytes))
}

/// Reformats the RFC 3339 times in a sentence of the overview as `HH:MM:SS UTC`.
pub(super) fn in_utc(text: &str) -> String {
    let is_time = |word: &str| {
        let marks = [(4, b'-'), (7, b'-'), (10, b'T'), (13, b':'), (16, b':'), (19, b'Z')];
        marks.iter().all(|(at, mark)| word.as_bytes().get(*at) == Some(mark))
    };
    let formatted = text.split(' ').map(|word| match word.get(11..19).filter(|_| is_time(word)) {
        Some(time) => format!("{time} UTC{}", &word[20..]),
        None => word.to_owned(),
    });
    formatted.collect::<Vec<_>>().join(" ")
}

/// Formats a number with about three digits and an SI suffix.
pub(super) fn short(number: f64) -> String {
    let (unit, by) = match number {
        n if n >= 1e9 => ("G", 1e9),
        n if n >= 1e6 => ("M", 1e6),
        n if n >= 1e4 => ("k", 1e3),
        _ => return format!("{number:.0}"),
    };
    let value = number / by;
    let digits = if value < 10.0 { 2 } else { usize::from(value < 100.0) };
    format!("{value:.digits$}{unit}")
}

/// Formats a duration compactly, such as `12.3ms` or `2.5h`.
pub(super) fn span(seconds: f64) -> String {
    match seconds {
        s if s < 0.000_95 => format!("{:.0}us", s * 1e6),
        s if s < 0.95 => format!("{:.1}ms", s * 1e3),
        s if s < 120.0 => format!("{s:.0}s"),
        s if s < 7200.0 => format!("{:.0}m", s / 60.0),
        s if s < 172_800.0 => format!("{:.1}h", s / 3600.0),
        s => format!("{:.1}d", s / 86_400.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page() -> Page {
        let rows = vec![vec!["n1".into(), "alive".into()], vec!["node-2".into(), "dead".into()]];
        Page { json: serde_json::json!([1, 2]), head: &["NAME", "STATE"], rows }
    }

    #[test]
    fn the_three_formats() {
        let text = |format| Output { format, terminal: false, colour: false }.text_of(&page());
        assert_eq!(text(Format::Table), "NAME    STATE\nn1      alive\nnode-2  dead\n");
        assert_eq!(text(Format::Plain), "n1\talive\nnode-2\tdead\n");
        assert_eq!(text(Format::Json), "[\n  1,\n  2\n]\n");
    }

    #[test]
    fn a_terminal_gets_no_control_characters() {
        assert_eq!(printable(b"a\x1b[2Jb\n"), "a\\u{1b}[2Jb\\n");
    }

    #[test]
    fn times_in_sentences_are_shown_in_utc() {
        let formatted = in_utc("ä died at 2026-11-18T11:06:40Z. From 2026-11-18T11:07:10Z on.");
        assert_eq!(formatted, "ä died at 11:06:40 UTC. From 11:07:10 UTC on.");
        assert_eq!(in_utc("Terms: 20 Z"), "Terms: 20 Z");
    }

    #[test]
    fn numbers_keep_three_digits() {
        let texts = [0.0, 7.0, 999.4, 9_999.0, 12_345.0, 1_234_567.0, 45.6e9].map(short);
        assert_eq!(texts.join(" "), "0 7 999 9999 12.3k 1.23M 45.6G");
    }

    #[test]
    fn spans_are_short() {
        let texts: Vec<String> = [0.0004, 0.0123, 3.0, 600.0, 9000.0, 200_000.0].map(span).to_vec();
        assert_eq!(texts, ["400us", "12.3ms", "3s", "10m", "2.5h", "2.3d"]);
    }

    #[test]
    fn a_narrow_table_keeps_its_addresses_whole() {
        let row = ["node1 (this node)", "127.0.0.1:7400", "127.0.0.1:6379"].map(str::to_owned);
        let head = &["NODE", "GOSSIP", "CLIENTS"];
        let page = Page { json: Value::Null, head, rows: vec![row.to_vec()] };
        assert_eq!(table(&page, Some(49)), table(&page, None));
        assert!(table(&page, Some(48)).ends_with("\nnode1 (this node)  127.0.0.1:6379\n"));
    }
}
