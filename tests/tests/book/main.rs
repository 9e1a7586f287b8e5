//! Checks that the handbook in `doc/` builds, lists all its pages and has no broken links. Its Rust examples are
//! doctests in `tests/src/handbook.rs`.

mod metrics;
mod size;
mod state_files;
mod transcripts;
mod tutorial;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use mdbook_driver::MDBook;

const SUMMARY: &str = "SUMMARY.md";
/// The book has no preprocessor for these, and would show their source text.
const DIAGRAM_LANGUAGES: [&str; 8] = ["mermaid", "dot", "graphviz", "plantuml", "puml", "d2", "svgbob", "bob"];

#[test]
fn the_book_builds_with_every_page_and_diagram() {
    let built = tempfile::tempdir().unwrap();
    let mut book = MDBook::load(doc()).expect("the book is readable");
    book.config.build.build_dir = built.path().into();
    book.build().expect("the book builds");
    for page in pages() {
        let html = read(&built.path().join(&page).with_extension("html"));
        assert!(html.len() > 1000, "{page} is empty");
        for language in DIAGRAM_LANGUAGES {
            let is_source = html.contains(&format!("class=\"language-{language}\""));
            assert!(!is_source, "{page} shows a {language} diagram as source text; draw it as an SVG in doc/diagrams");
        }
        for image in html.split("<img ").skip(1) {
            let source = image.split_once("src=\"").unwrap().1.split_once('"').unwrap().0;
            assert!(built.path().join(source).is_file(), "{page}: the image {source} is not part of the book");
        }
        assert!(!html.contains("{{#include"), "{page} includes a file that does not exist");
        for link in html.split("<a href=\"").skip(1) {
            let target = link.split(['"', '#']).next().unwrap();
            let is_inside = !target.contains("..") && built.path().join(target).exists();
            assert!(is_inside || target.contains("://"), "{page}: the link to {target} leaves the built book");
        }
    }
}

#[test]
fn the_summary_lists_every_page_once() {
    let linked = links(&read(&doc().join(SUMMARY)));
    let listed: BTreeSet<_> = linked.iter().cloned().collect();
    assert_eq!(listed.len(), linked.len(), "a page is listed twice: {linked:?}");
    assert_eq!(listed, pages());
}

#[test]
fn the_first_path_stays_short() {
    let first = links(read(&doc().join(SUMMARY)).split("\n# ").nth(1).unwrap());
    let words: usize = first.iter().map(|page| read(&doc().join(page)).split_whitespace().count()).sum();
    assert!(first.len() == 9 && words <= 11_000, "{words} words in {first:?}; move a section to a reference page");
}

#[test]
fn the_summary_has_the_title_of_each_page() {
    let summary = read(&doc().join(SUMMARY));
    for page in pages() {
        let text = read(&doc().join(&page));
        let entry = format!("[{}]({page})", text.lines().next().unwrap().trim_start_matches("# "));
        assert!(summary.contains(&entry), "{SUMMARY} lacks {entry}");
    }
}

#[test]
fn every_link_has_a_target() {
    let root = doc().parent().unwrap().to_owned();
    let mut texts: Vec<_> = pages().into_iter().map(|page| doc().join(page)).collect();
    texts.extend([root.join("README.md"), root.join("SECURITY.md")]);
    texts.extend(fs::read_dir(root.join("example")).unwrap().map(|example| example.unwrap().path().join("README.md")));
    let mut checked = 0;
    let mut broken = Vec::new();
    for file in texts {
        for link in links(&read(&file)) {
            if link.starts_with("http://") || link.starts_with("https://") {
                continue;
            }
            checked += 1;
            if let Err(reason) = resolve(&file, &link) {
                broken.push(format!("{}: {link}: {reason}", file.strip_prefix(&root).unwrap().display()));
            }
        }
    }
    assert!(checked > 100, "only {checked} links were found");
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn every_alert_links_to_its_entry() {
    let rules = read(&doc().join("alerts.yml"));
    let alerts: Vec<_> = rules.split("- alert: ").skip(1).collect();
    assert!(alerts.len() > 20, "only {} alerts were found", alerts.len());
    for alert in alerts {
        let name = alert.lines().next().unwrap();
        let link = alert.lines().find_map(|line| line.trim().strip_prefix("runbook: "));
        let link = link.unwrap_or_else(|| panic!("{name} has no runbook"));
        // problems.md has a heading for each kind, so one stands for all.
        let link = link.replace("{{ $labels.kind }}", "no_quorum");
        assert_eq!(resolve(&doc().with_file_name("README.md"), &link), Ok(()), "{name}: {link}");
    }
}

#[test]
fn every_page_with_rust_code_is_a_doctest() {
    let doctests = include_str!("../../src/handbook.rs");
    let untested: Vec<_> = pages()
        .into_iter()
        .filter(|page| read(&doc().join(page)).contains("```rust") && !doctests.contains(&format!("/doc/{page}\"")))
        .collect();
    assert!(untested.is_empty(), "add these pages to tests/src/handbook.rs: {untested:?}");
}

#[test]
fn links_and_headings_in_code_are_ignored() {
    let text =
        "# A `b/c` (d)\n[x](a.md) and `[y](b.md)` ![z](c.png)\n```\n[no](d.md)\n# no\n```\n## A-b_c\n# A b/c d\n";
    assert_eq!(links(text), ["a.md", "c.png"]);
    assert_eq!(anchors(text), BTreeSet::from(["a-bc-d", "a-b_c", "a-bc-d-1"].map(String::from)));
}

/// Checks that the target of a link exists.
fn resolve(from: &Path, link: &str) -> Result<(), String> {
    let (path, anchor) = link.split_once('#').map_or((link, None), |(path, anchor)| (path, Some(anchor)));
    let file = if path.is_empty() { from.to_owned() } else { from.parent().unwrap().join(path) };
    if !file.exists() {
        return Err("there is no such file".into());
    }
    match anchor {
        Some(anchor) if !anchors(&read(&file)).contains(anchor) => Err("there is no such heading".into()),
        _ => Ok(()),
    }
}

/// Returns the link targets in a page, in order.
fn links(text: &str) -> Vec<String> {
    let mut links = Vec::new();
    for line in prose(text) {
        // Every second part is inline code.
        let outside: String = line.split('`').step_by(2).collect::<Vec<_>>().join("");
        for rest in outside.split("](").skip(1) {
            links.push(rest.split_once(')').map_or(rest, |(target, _)| target).to_owned());
        }
    }
    links
}

/// Returns the anchors of a page's headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut seen = BTreeMap::new();
    let headings =
        prose(text).filter_map(|line| line.strip_prefix('#').map(|rest| rest.trim_start_matches('#').trim()));
    let anchor = |heading: &str| {
        let kept = heading.chars().filter(|c| c.is_alphanumeric() || "-_ ".contains(*c));
        let anchor: String = kept.flat_map(char::to_lowercase).map(|c| if c == ' ' { '-' } else { c }).collect();
        let before = seen.entry(anchor.clone()).or_insert(0);
        *before += 1;
        if *before == 1 { anchor } else { format!("{anchor}-{}", *before - 1) }
    };
    headings.map(anchor).collect()
}

/// Returns the lines outside code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        let fence = line.trim_start().starts_with("```");
        is_code ^= fence;
        !is_code && !fence
    })
}

fn pages() -> BTreeSet<String> {
    let names = fs::read_dir(doc()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.ends_with(".md") && name != SUMMARY).collect()
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|e| panic!("{}: {e}", file.display()))
}

fn doc() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("doc")
}
