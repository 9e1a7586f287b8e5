//! Keeps the handbook short enough to read: a new topic has to replace an old one.

use super::{doc, pages, prose, read};

const PAGES_MAX: usize = 45;
/// Counts the words outside code blocks.
const WORDS_MAX: usize = 57_000;
/// Tests generate these pages from the code, so they grow with it.
const GENERATED: [&str; 4] = ["command-line.md", "metrics.md", "problems.md", "rest.md"];

#[test]
fn the_written_pages_stay_within_their_limits() {
    let words = |page: &str| prose(&read(&doc().join(page))).flat_map(str::split_whitespace).count();
    let written = pages().into_iter().filter(|page| !GENERATED.contains(&page.as_str()));
    let mut sizes: Vec<(usize, String)> = written.map(|page| (words(&page), page)).collect();
    sizes.sort();
    assert!(sizes.len() <= PAGES_MAX, "{} written pages exceed the limit of {PAGES_MAX}; merge two", sizes.len());
    let total: usize = sizes.iter().map(|(words, _)| words).sum();
    assert!(
        total <= WORDS_MAX,
        "{total} words exceed the limit of {WORDS_MAX}; drop a topic or a repetition, or move details to the rustdoc. \
         The pages have: {sizes:?}"
    );
}
