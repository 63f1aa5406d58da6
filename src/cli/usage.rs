//! The subcommands that survey all nodes: `usage`, `hotkeys` and `slowlog`.

use std::fmt::Write;

use chickadee_base::types::ByteSize;
use serde_json::Value;

use crate::cli::admin_client::AdminClient;
use crate::cli::answer::{ABSENT, Field};
use crate::cli::failure::Failure;
use crate::cli::output::{Format, Output, Page, note, short, write};

/// The lists of `hotkeys`. Each has its JSON field, its title in the table format, and the JSON
/// field that holds the name in each of its rows.
const LISTS: [(&str, &str, &str); 3] = [
    ("keys", "Keys by operations", "key"),
    ("keys_by_bytes", "Keys by bytes", "key"),
    ("hash_tags", "Hash tags by operations", "tag"),
];

/// Formats numbers: rounded in a table, and exact in the plain format.
#[derive(Clone, Copy)]
struct Cells(Format);

impl Cells {
    fn format(self, field: Field<'_>, rounded: fn(f64) -> String) -> String {
        let number = field.0.as_f64().filter(|_| self.0 == Format::Table);
        number.map_or_else(|| field.to_string(), rounded)
    }

    fn number(self, field: Field<'_>) -> String {
        self.format(field, |it| if it > 0.0 && it < 1.0 { format!("{it:.1}") } else { short(it) })
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is a size")]
    fn size(self, field: Field<'_>) -> String {
        self.format(field, |bytes| ByteSize(bytes as u64).to_string())
    }

    fn percent(self, field: Field<'_>) -> String {
        self.format(field, |ratio| format!("{:.1} %", ratio * 100.0))
    }
}

/// Runs `usage`.
pub(super) async fn usage(client: &AdminClient, depth: u8, output: Output) -> Result<(), Failure> {
    let json: Value = client.get(&format!("/v1/usage?depth={depth}")).await?;
    warn_of_missing_nodes(Field(&json), "keys");
    let cells = Cells(output.format);
    let row = |it: Field<'_>| {
        vec![
            it.cell("prefix"),
            cells.number(it.at("keys")),
            cells.size(it.at("bytes")),
            cells.number(it.at("keys_without_expiry")),
            cells.number(it.at("reads_per_second")),
            cells.percent(it.at("hit_ratio")),
            cells.number(it.at("evictions_per_second")),
        ]
    };
    let rows = Field(&json).at("prefixes").items().map(row).collect();
    let summary = Field(&json).cell("hit_ratio_curve.summary");
    let head = &["PREFIX", "KEYS", "BYTES", "NO EXPIRY", "READS/S", "HITS", "EVICTIONS/S"];
    output.page(&Page { json, head, rows })?;
    if output.format == Format::Table && summary != ABSENT {
        write(format!("\n{summary}\n").as_bytes())?;
    }
    Ok(())
}

/// Runs `hotkeys`. In the plain format, each line begins with the name that its list has in the
/// JSON, such as `hash_tags`.
pub(super) async fn hot_keys(
    client: &AdminClient,
    count: u8,
    output: Output,
) -> Result<(), Failure> {
    let json: Value = client.get(&format!("/v1/hotkeys?count={count}")).await?;
    warn_of_missing_nodes(Field(&json), "keys");
    let sections = sections(Field(&json), Cells(output.format));
    if output.format != Format::Table {
        let lines = sections.into_iter().flat_map(|Section { field, page, .. }| {
            page.rows.into_iter().map(move |row| [vec![field.to_owned()], row].concat())
        });
        return output.page(&Page { json, head: &[], rows: lines.collect() });
    }
    let mut text = String::new();
    if Field(&json).at("keys").items().next().is_none() {
        text.push_str("No key has stood out in the last seconds.\n\n");
    }
    for Section { title, page, .. } in sections.iter().filter(|it| !it.page.rows.is_empty()) {
        writeln!(text, "{title}\n{}", output.table(page)).expect("writing to a string succeeds");
    }
    write(format!("{}\n", text.trim_end()).as_bytes())
}

/// One list of `hotkeys`.
struct Section {
    field: &'static str,
    title: &'static str,
    page: Page,
}

fn sections(answer: Field<'_>, cells: Cells) -> Vec<Section> {
    let list = |(field, title, name): (&'static str, &'static str, &str)| {
        let row = |it: Field<'_>| {
            let operations = cells.number(it.at("ops_per_second"));
            let bytes = cells.size(it.at("bytes_per_second"));
            vec![it.cell(name), it.cell("db"), it.cell("node"), operations, bytes]
        };
        let rows = answer.at(field).items().map(row).collect();
        let head = &["NAME", "DB", "NODE", "OPS/S", "BYTES/S"];
        Section { field, title, page: Page { json: Value::Null, head, rows } }
    };
    let mut sections: Vec<_> = LISTS.map(list).into();
    let row = |it: Field<'_>| {
        vec![it.cell("key"), it.cell("db"), it.cell("node"), cells.size(it.at("bytes"))]
    };
    let rows = answer.at("largest").items().map(row).collect();
    let page = Page { json: Value::Null, head: &["NAME", "DB", "NODE", "BYTES"], rows };
    sections.push(Section { field: "largest", title: "Largest values", page });
    sections
}

/// Runs `slowlog`.
pub(super) async fn slow_log(
    client: &AdminClient,
    count: u8,
    output: Output,
) -> Result<(), Failure> {
    let json: Value = client.get(&format!("/v1/slowlog?count={count}")).await?;
    warn_of_missing_nodes(Field(&json), "commands");
    let cells = Cells(output.format);
    let row = |it: Field<'_>| {
        let took = cells.format(it.at("duration_seconds"), |it| format!("{:.0}ms", it * 1e3));
        let name = it.cell("client_name");
        let name = if name.is_empty() { ABSENT.to_owned() } else { name };
        let words: Vec<_> = it.at("command").items().map(|word| word.to_string()).collect();
        vec![it.cell("at"), took, it.cell("node"), it.cell("client"), name, words.join(" ")]
    };
    let rows = Field(&json).at("entries").items().map(row).collect();
    let head = &["TIME", "DURATION", "NODE", "CLIENT", "NAME", "COMMAND"];
    output.page(&Page { json, head, rows })
}

fn warn_of_missing_nodes(answer: Field<'_>, items: &str) {
    let missing: Vec<_> = answer.at("missing_nodes").items().map(|it| it.to_string()).collect();
    if !missing.is_empty() {
        note(&format!(
            "chickadee: the {items} of {} are not included: no answer, or an unfinished upgrade",
            missing.join(", ")
        ));
    }
}
