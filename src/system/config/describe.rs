//! Documentation generated from the table of settings: the example file, the manual page and
//! chickadee.toml(5).

use std::fmt;

use roff::{Inline, Roff, bold, italic, roman};

use crate::config::load::Loaded;
use crate::config::setting::{Change, Setting};
use crate::config::settings::SETTINGS;
use crate::config::value::Kind;

/// A settings file with every setting at its default, commented out.
#[derive(Clone, Copy, Debug)]
pub struct Example;

impl fmt::Display for Example {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "# Settings of a Chickadee node. Commented-out lines show the defaults.")?;
        writeln!(
            f,
            "# A variable (CHICKADEE_SECTION_KEY) overrides this file, and a flag overrides both."
        )?;
        for (section, rows) in sections() {
            writeln!(f, "\n[{section}]")?;
            rows.iter().try_for_each(|row| commented(f, row))?;
        }
        Ok(())
    }
}

fn commented(f: &mut fmt::Formatter<'_>, row: &Setting) -> fmt::Result {
    let (_, name) = row.parts();
    writeln!(f, "# {}", row.doc)?;
    if !row.more.is_empty() {
        writeln!(f, "# {}", row.more)?;
    }
    let range = row.describe_values();
    match row.kind {
        _ if row.default.is_empty() => {
            writeln!(f, "#{name} =  # {range}; default: {}", row.fallback)
        }
        Kind::Count { .. } | Kind::Switch => writeln!(f, "#{name} = {}  # {range}", row.default),
        _ => writeln!(f, "#{name} = {:?}  # {range}", row.default),
    }
}

/// The manual's page of settings, in Markdown.
#[derive(Clone, Copy, Debug)]
pub struct Manual;

const MANUAL_HEAD: &str = "# Settings

This page is generated from the table in `src/system/config/settings.rs`.
";

const HOW_TO_SET: &str = "\
Each setting can be given as a key in its section of the file, as an environment variable, or on the
command line of `serve` as a flag or as `--set section.key=value`. Flags override variables,
variables override the file, and the file overrides the defaults. An unknown name is an error.
Numbers and booleans may be bare or quoted, and quoted words are case-insensitive. Durations are written
`250ms`, `5s`, `10m`, `1h30m`, and sizes `512MiB`, `4Gi`, `4gb`, all in powers of 1024. A path may
begin with `~/` for `HOME`, unless the working folder has a folder named `~`, which is then used.
A list is written `a,b` or `[\"a\", \"b\"]` in any source. A prefix or path that looks like a mistake, such as one with
quotes, a comment or a wildcard, is refused. To use it anyway, write it as in `literal(odd; prefix)`.
All settings take effect when the node starts. Those marked *reloads* also
take effect on `chickadee reload` or SIGHUP (`systemctl reload`). Those marked *cluster fact* apply only when a
cluster is formed; afterwards the cluster's own value applies.
The nodes compare those marked *same on all nodes*, and `chickadee doctor` names any that differ.
";

impl fmt::Display for Manual {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{MANUAL_HEAD}\n{HOW_TO_SET}")?;
        for (section, rows) in sections() {
            writeln!(f, "\n## {section}")?;
            rows.iter().try_for_each(|row| paragraph(f, row))?;
        }
        Ok(())
    }
}

fn paragraph(f: &mut fmt::Formatter<'_>, row: &Setting) -> fmt::Result {
    let mark = marks(row);
    writeln!(f, "\n### `{}`{mark}\n\n{}", row.key, row.doc)?;
    if !row.more.is_empty() {
        writeln!(f, "{}", row.more)?;
    }
    writeln!(f, "\n{}", range_and_names(row))
}

/// Returns the labels that follow a setting's name.
fn marks(row: &Setting) -> String {
    let change = match row.change {
        Change::Reload => " · *reloads*",
        Change::Restart => "",
        Change::Forming => " · *cluster fact*",
    };
    format!("{change}{}", row.compared_as.map_or("", |_| " · *same on all nodes*"))
}

fn range_and_names(row: &Setting) -> String {
    let default = match row.default {
        "" => row.fallback.to_owned(),
        default => format!("`{default}`"),
    };
    let short = row.flag.map(|short| format!("`--{short}`, ")).unwrap_or_default();
    format!(
        "Takes {}. Default: {default}. `{}` · {short}`--{}`",
        row.describe_values(),
        row.variable(),
        row.long_flag()
    )
}

/// The placeholder for the date of a man page without a date. With an empty string, the next
/// argument would be read as the date.
pub const NO_DATE: &str = " ";

/// The page chickadee.toml(5), in roff.
#[derive(Clone, Copy, Debug)]
pub struct ManPage;

impl fmt::Display for ManPage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut page = Roff::new();
        let version = concat!("chickadee ", env!("CARGO_PKG_VERSION"));
        page.control("TH", ["chickadee.toml", "5", NO_DATE, version, "Chickadee"]);
        // Disable hyphenation, because readers copy names from this page.
        page.control("nh", []);
        page.control("SH", ["NAME"]).text([roman("chickadee.toml - settings of a Chickadee node")]);
        page.control("SH", ["DESCRIPTION"]).text(inlines(
            "The settings file of `chickadee serve`, in TOML: `/etc/chickadee/chickadee.toml`, or the \
             one that `--config` names. `chickadee config example` prints one with every setting.",
        ));
        page.control("PP", []).text(inlines(HOW_TO_SET));
        for (section, rows) in sections() {
            page.control("SH", [format!("[{section}]").as_str()]);
            for row in rows {
                entry(&mut page, row);
            }
        }
        page.control("SH", ["SEE ALSO"]).text(inlines("`chickadee`(1), `chickadee-serve`(1)"));
        f.write_str(&page.render())
    }
}

fn entry(page: &mut Roff, row: &Setting) {
    let mut head = vec![bold(row.key)];
    head.extend(inlines(&marks(row)));
    page.control("TP", []).text(head).text(inlines(row.doc));
    if !row.more.is_empty() {
        page.text(inlines(row.more));
    }
    page.control("br", []).text(inlines(&range_and_names(row)));
}

/// Converts Markdown code and emphasis to bold and italics.
fn inlines(text: &str) -> Vec<Inline> {
    let mut found = Vec::new();
    for (at, part) in text.split('`').enumerate() {
        if at % 2 == 1 {
            found.push(bold(part));
            continue;
        }
        let parts = part.split('*').enumerate();
        found.extend(parts.map(|(at, part)| if at % 2 == 1 { italic(part) } else { roman(part) }));
    }
    found
}

fn sections() -> impl Iterator<Item = (&'static str, &'static [Setting])> {
    let section = |row: &Setting| row.parts().0;
    let groups = SETTINGS.chunk_by(move |a, b| section(a) == section(b));
    groups.filter_map(move |rows| Some((section(rows.first()?), rows)))
}

/// Every setting with its value, as TOML.
#[derive(Clone, Copy, Debug)]
pub struct Shown<'a> {
    /// The settings.
    pub loaded: &'a Loaded,
    /// Whether each value is followed by its source.
    pub origins: bool,
}

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (section, rows) in sections() {
            writeln!(f, "[{section}]")?;
            for row in rows {
                self.line(f, row)?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl Shown<'_> {
    fn line(&self, f: &mut fmt::Formatter<'_>, row: &Setting) -> fmt::Result {
        let (_, name) = row.parts();
        let value = row.show(&self.loaded.config);
        let texts = row.spell(&self.loaded.config).unwrap_or_default();
        let parts = texts.iter().map(|text| quoted(text)).collect::<Vec<_>>().join(", ");
        match row.kind {
            _ if value.is_empty() && !row.default.is_empty() => write!(f, "{name} = []")?,
            _ if value.is_empty() => write!(f, "# {name} is not set")?,
            Kind::Count { .. } | Kind::Switch => write!(f, "{name} = {value}")?,
            kind if kind.is_list() => write!(f, "{name} = [{parts}]")?,
            _ => write!(f, "{name} = {parts}")?,
        }
        if self.origins {
            write!(f, "  # {}", self.loaded.origin(row.key))?;
        }
        writeln!(f)
    }
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn the_man_page_has_every_setting_and_no_markdown() {
        let page = ManPage.to_string();
        for row in SETTINGS {
            let entry = format!("\n.TP\n\\fB{}\\fR", row.key.replace('-', "\\-"));
            assert!(page.contains(&entry), "{}", row.key);
        }
        // This is roff's escape for an apostrophe.
        let text = page.replace("\\*(Aq", "'");
        assert!(!text.contains('`') && !text.contains('*'), "{text}");
        assert!(page.contains("\\fIcluster fact\\fR"), "{page}");
    }

    fn assert_up_to_date(path: &str, generated: &str) {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
        if std::env::var_os("UPDATE").is_some() {
            fs::write(&path, generated).unwrap();
        }
        let committed = fs::read_to_string(&path).unwrap_or_default();
        assert!(committed == generated, "run the tests with UPDATE=1 to write {}", path.display());
    }

    #[test]
    fn the_manual_page_is_up_to_date() {
        assert_up_to_date("docs/operating/settings.md", &Manual.to_string());
    }

    #[test]
    fn the_helm_chart_knows_every_setting() {
        let keys: String = SETTINGS.iter().flat_map(|setting| [setting.key, "\n"]).collect();
        assert_up_to_date("deploy/helm/files/settings.txt", &keys);
    }
}
