//! Generates `doc/problems.md` from the declarations, and checks the checked-in page.

use std::collections::BTreeSet;
use std::mem::discriminant;

use super::super::{Problem, Topic};
use super::all;

/// If this variable is set, the test writes the page instead of comparing it.
const UPDATE: &str = "MICROCLUSTER_WRITE_DOC";
const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../doc/problems.md");

const INTRODUCTION: &str = "\
# Status messages

<!-- Generated from the declarations of the problems by a test. Do not edit. -->

This page lists every problem that `microctl status` reports, under its `kind` in the
[metric](monitoring.md#prometheus-metrics) `microcluster_problems`. `…` stands for a name, a number or a cause, so
search for a few words of your message that contain none of these. [Troubleshooting](troubleshooting.md) has the
errors of other commands.

`status` also prints warnings, which do not fail `--check` or fire an alert, for example about the
[placement of the votes](high-availability.md#placement-of-the-votes), a certificate that
[lacks a name](certificates.md#add-a-name), and a [migration](migrations.md) that was edited or replaced.
";

#[test]
fn the_checked_in_page_matches_the_declarations() {
    let generated = page();
    if std::env::var_os(UPDATE).is_some() {
        std::fs::write(PAGE, &generated).unwrap();
    }
    let checked_in = std::fs::read_to_string(PAGE).unwrap();
    assert!(
        checked_in == generated,
        "doc/problems.md is outdated at {:?}; regenerate it with {UPDATE}=1 cargo test --workspace --lib \
         problem::tests::reference",
        checked_in.lines().zip(generated.lines()).find(|(old, new)| old != new)
    );
}

/// A kind with messages on several topics stands under the first, so that an alert's link leads to all of them.
fn page() -> String {
    let mut examples = all();
    examples.sort_by_key(|problem| problem.declaration().topic);
    let (mut page, mut topics, mut kinds) = (INTRODUCTION.to_owned(), BTreeSet::new(), BTreeSet::new());
    for first in examples.iter().filter(|problem| kinds.insert(problem.kind())) {
        let topic = first.declaration().topic;
        if topics.insert(topic) {
            page += &format!("\n## {}\n", heading(topic));
        }
        page += &format!("\n### `{}`\n", first.kind());
        let of_kind: Vec<_> = examples.iter().filter(|problem| problem.kind() == first.kind()).collect();
        page.extend(of_kind.chunk_by(|a, b| discriminant(*a) == discriminant(*b)).map(entry));
    }
    page
}

/// The messages of one problem, followed by their explanation.
fn entry(examples: &[&Problem]) -> String {
    let messages: Vec<_> = examples.iter().map(|problem| format!("> {problem}\n")).collect();
    format!("\n{}\n{}\n", messages.join(">\n"), examples[0].handbook())
}

fn heading(topic: Topic) -> &'static str {
    match topic {
        Topic::Quorum => "Quorum",
        Topic::Members => "Members and network",
        Topic::Recovery => "After a disaster recovery",
        Topic::Slowness => "Slow writes and members",
        Topic::Disks => "Disks",
        Topic::Replicas => "Corrupt and diverged replicas",
        Topic::Upgrades => "Upgrades",
        Topic::Access => "Certificates and users",
        Topic::Backups => "Backups",
        Topic::Application => "The application",
    }
}
