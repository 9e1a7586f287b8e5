//! Generates the handbook's list of metrics from the source, because no single daemon exports all of them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use regex::Regex;

use crate::book::{doc, read};

const UPDATE: &str = "MICROCLUSTER_WRITE_DOC";
const SOURCES: [&str; 4] =
    ["microcluster/src", "microcluster/apiserver/src", "microcluster/hrana/src", "microclusterd/options/src"];
const INTRODUCTION: &str = "# Metrics

<!-- Generated: MICROCLUSTER_WRITE_DOC=1 cargo test --workspace --test daemons book::metrics -->

This page lists every metric that a member can [export](monitoring.md#prometheus-metrics). Those of backups, buckets,
issuers, the audit log and the API server exist only if the daemon has that feature.

| name | type | meaning |
|---|---|---|
";

/// The code in a directory, without tests and comments.
fn code(directory: &Path) -> String {
    let of_file = |path: &Path| {
        let text = read(path);
        let lines = text.split("\nmod tests {").next().unwrap().lines();
        lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
    };
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| !path.file_stem().unwrap().to_string_lossy().ends_with("tests"));
    let paths = paths.filter(|path| path.is_dir() || path.extension().is_some_and(|extension| extension == "rs"));
    paths.map(|path| if path.is_dir() { code(&path) } else { of_file(&path) }).collect()
}

#[test]
fn the_handbook_lists_all_metrics() {
    let code = SOURCES.map(|directory| code(&doc().join("..").join(directory))).concat();
    let call = r#"(gauge|counter|histogram)(?:_with)?\(\s*(&format!\()?"([^"]+)"\)?,\s*(?:"([^"]+)"|&?help)"#;
    let (mut rows, mut help) = (BTreeMap::new(), "");
    for found in Regex::new(&format!(r#"let help =\s*"([^"]+)"|{call}"#)).unwrap().captures_iter(&code) {
        if let Some(text) = found.get(1) {
            help = text.as_str();
            continue;
        }
        let (kind, name) = (&found[2], &found[4]);
        assert!(found.get(3).is_none(), "write the name {name} as a literal");
        let help = found.get(5).map_or(help, |text| text.as_str());
        rows.insert(name.to_owned(), format!("| `{name}` | {kind} | {help} |\n"));
    }
    let (page, expected) =
        (doc().join("metrics.md"), INTRODUCTION.to_owned() + &rows.into_values().collect::<String>());
    if std::env::var_os(UPDATE).is_some() {
        fs::write(&page, &expected).unwrap();
    }
    assert!(read(&page) == expected, "metrics.md is out of date: run this test with {UPDATE}=1");
}
