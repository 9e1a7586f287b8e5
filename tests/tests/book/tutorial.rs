//! Checks that a reader who follows the tutorial gets `example/tutorial`, which CI tests and opens in a browser.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use regex::Regex;

use super::{doc, read};

const PAGE: &str = include_str!("../../../doc/tutorial.md");

#[test]
fn the_listings_are_the_files_of_the_example() {
    let example = doc().join("../example/tutorial");
    let latest: BTreeMap<_, _> = listings().into_iter().map(|(path, text)| (example.join(path), text)).collect();
    let files = ["migrations", "src", "tests"].into_iter().flat_map(|dir| fs::read_dir(example.join(dir)).unwrap());
    let files: BTreeSet<_> = files.map(|file| file.unwrap().path()).collect();
    assert_eq!(files, latest.keys().cloned().collect());
    for (file, text) in latest {
        assert_eq!(read(&file), text, "{} differs from the tutorial", file.display());
    }
}

#[test]
fn each_step_only_appends_migrations() {
    let migration = Regex::new(r"migrations/[\w.-]+").unwrap();
    let mut created = Vec::new();
    for (path, text) in listings() {
        if migration.is_match(path) {
            assert!(!created.contains(&path), "a step edits {path}");
            created.push(path);
        } else if path == "src/lib.rs" {
            assert_eq!(migration.find_iter(text).map(|found| found.as_str()).collect::<Vec<_>>(), created);
        }
    }
    assert!(created.len() > 1, "only {created:?} were found");
}

/// Returns the path and text of each code block other than commands, in order. The path ends the paragraph before it.
fn listings() -> Vec<(&'static str, &'static str)> {
    let block = Regex::new(r"(?s)(\S*)\n\n```(\S+)\n(.*?)```").unwrap();
    let blocks = block.captures_iter(PAGE).map(|found| found.extract().1);
    let files = blocks.filter(|[_, language, _]| *language != "console");
    files.map(|[path, _, text]| (path.trim_matches(['`', ':']), text)).collect()
}
