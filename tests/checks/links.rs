//! The links of all Markdown files, in the repository and in the Debian package. A link is written
//! inline, as a relative path with an optional anchor. Links to other sites are not followed.

#![expect(clippy::unwrap_used, reason = "a test that cannot read its files has failed")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

fn pages_below(folder: &Path) -> Vec<PathBuf> {
    let mut pages = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || ["target", "node_modules", "vendor"].contains(&name.as_str()) {
            continue;
        }
        let path = entry.path();
        if entry.file_type().unwrap().is_dir() {
            pages.extend(pages_below(&path));
        } else if path.extension().is_some_and(|it| it == "md") {
            pages.push(path);
        }
    }
    pages
}

/// Returns a page without its code blocks.
fn prose(page: &Path) -> String {
    fs::read_to_string(page).unwrap().split("```").step_by(2).collect()
}

/// Returns the anchors of a page's headings, as GitHub and mdBook derive them.
fn anchors(page: &Path) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(page).lines().filter(|line| line.starts_with('#')) {
        let mut name = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        name.retain(|it| it.is_alphanumeric() || "-_".contains(it));
        let mut anchor = name.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{name}-{repeats}");
        }
    }
    anchors
}

fn links(page: &Path) -> Vec<String> {
    let text: String = prose(page).split('`').step_by(2).collect();
    let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    links.filter(|link| !link.contains("://")).map(str::to_owned).collect()
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    target.exists() && (anchor.is_empty() || anchors(&target).contains(anchor))
}

fn broken_links(folder: &Path) -> Vec<String> {
    let mut broken = Vec::new();
    for page in pages_below(folder) {
        for link in links(&page).iter().filter(|link| !resolves(&page, link)) {
            broken.push(format!("{}: {link}", page.strip_prefix(folder).unwrap().display()));
        }
    }
    broken
}

#[test]
fn all_links_and_anchors_resolve() {
    assert_eq!(broken_links(Path::new(ROOT)), [""; 0]);
}

#[test]
fn the_links_of_the_packaged_manual_resolve() {
    let folder = tempfile::tempdir().unwrap();
    let script = Path::new(ROOT).join("deploy/deb/manual");
    assert!(Command::new(script).arg(folder.path()).status().unwrap().success());
    assert!(folder.path().join("README.md").exists());
    assert_eq!(broken_links(folder.path()), [""; 0]);
}

#[test]
fn every_alert_points_to_a_section_of_the_runbooks() {
    let root = Path::new(ROOT);
    let sections = anchors(&root.join("docs/operating/runbooks.md"));
    let rules = fs::read_to_string(root.join("deploy/prometheus/rules.yml")).unwrap();
    assert!(rules.contains("- alert: "));
    for alert in rules.split("- alert: ").skip(1) {
        let section = alert.split_whitespace().find_map(|word| word.strip_prefix("runbooks.md#"));
        assert!(section.is_some_and(|it| sections.contains(it)), "{alert}");
    }
}

#[test]
fn the_readme_links_to_every_page() {
    let root = Path::new(ROOT);
    let linked: Vec<_> = links(&root.join("README.md")).iter().map(|it| root.join(it)).collect();
    for page in pages_below(&root.join("docs")) {
        assert!(linked.contains(&page), "{}", page.display());
    }
}

#[test]
fn every_page_is_a_chapter_of_the_book() {
    let root = Path::new(ROOT);
    let chapters = links(&root.join("deploy/book/SUMMARY.md"));
    for page in pages_below(&root.join("docs")) {
        let path = page.strip_prefix(root).unwrap().display();
        assert!(chapters.contains(&format!("../../{path}")), "the book lacks {path}");
    }
}

/// The background keeps a drawing readable where a site's theme differs from the browser's.
#[test]
fn every_drawing_has_a_background_and_dark_colours() {
    for page in pages_below(&Path::new(ROOT).join("docs")) {
        for link in links(&page).iter().filter(|link| link.contains(".svg")) {
            let drawing = fs::read_to_string(page.with_file_name(link)).unwrap();
            for part in ["<title>", "<rect class=\"page\"", "prefers-color-scheme: dark"] {
                assert!(drawing.contains(part), "{link} lacks {part}");
            }
        }
    }
}

#[test]
fn missing_files_and_anchors_are_reported() {
    let folder = tempfile::tempdir().unwrap();
    let page = "# A `b.c`\n## A `b.c`\n```sh\n# comment [x](code)\n```\n`[x](code)`\n\
                [`x`](#a-bc) [x](a.md#a-bc-1) [x](#comment) [x](b.md) [x](crate::b)";
    fs::write(folder.path().join("a.md"), page).unwrap();
    assert_eq!(broken_links(folder.path()), ["a.md: #comment", "a.md: b.md", "a.md: crate::b"]);
}
