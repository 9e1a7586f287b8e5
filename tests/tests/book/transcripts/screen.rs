//! Reads console blocks, lays out a terminal's output for a page, and compares the two.

use std::sync::LazyLock;

use regex::Regex;

/// Longer lines are wrapped, so that the book does not scroll sideways.
const COLUMNS: usize = 100;

/// The parts of an output that differ between runs.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
    let patterns = [
        r"\d{4}-\d\d-\d\d[T ][\d:.]+Z?",
        r"db_backup\S+",
        // Fingerprints and IDs.
        r"\b[0-9a-f][0-9a-f-]{11,}\b",
        r"(?m:^\| \d+ )",
        r"\b(term|index|entry) \d+",
        r"\b[\d.]+ ?(bytes|[kKMG]i?B|m?s)\b",
        r"\bversion +\| \S+",
        // The measurements of `top`.
        r"  online  .*",
        // The width of a table.
        r"[-=]{3,}",
    ];
    Regex::new(&patterns.join("|")).unwrap()
});

/// Returns each command of a console block with the output below it.
pub(super) fn commands(block: &str) -> Vec<(&str, &str)> {
    let (prompt, entry) = (Regex::new(r"(?m)^\$ ").unwrap(), Regex::new(r"(?s)^(.*?[^\\])\n(.*)").unwrap());
    let entries = prompt.split(block).skip(1).map(|text| entry.captures(text).unwrap().extract().1);
    entries.map(|[command, output]| (command, output)).collect()
}

pub(super) fn is_alike(printed: &str, shown: &str) -> bool {
    let [printed, shown] = [printed, shown].map(|text| VARIABLE.replace_all(text, "…"));
    printed.split_whitespace().eq(shown.split_whitespace())
}

/// Drops the progress that only a slow command shows, aligns tables again, and wraps long lines.
pub(super) fn for_page(printed: &str) -> String {
    let lines = printed.lines().filter_map(|line| line.rsplit("\r\x1b[K").next());
    let lines: Vec<_> = lines.filter(|line| !line.starts_with("Waiting for ")).collect();
    let is_table = |line: &str| line.starts_with(['+', '|']);
    let groups = lines.chunk_by(|a, b| is_table(a) && is_table(b));
    groups.map(|group| if is_table(group[0]) { aligned(group) } else { wrapped(group[0]) }).collect()
}

fn aligned(table: &[&str]) -> String {
    let cells = |line: &str| Vec::from_iter(line.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()));
    let rows: Vec<_> = table.iter().filter(|line| line.starts_with('|')).map(|line| cells(line)).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap();
    let widths: Vec<_> = (0..rows[0].len()).map(width).collect();
    let line = |line: &&str| {
        if line.starts_with('|') {
            let padded = cells(line).into_iter().zip(&widths).map(|(cell, &width)| format!(" {cell:width$} "));
            return format!("|{}|\n", Vec::from_iter(padded).join("|"));
        }
        let (stroke, joint) = if line.starts_with("+=") { ("=", "=") } else { ("-", "+") };
        format!("+{}+\n", Vec::from_iter(widths.iter().map(|width| stroke.repeat(width + 2))).join(joint))
    };
    table.iter().map(line).collect()
}

fn wrapped(line: &str) -> String {
    let overflow = line.char_indices().nth(COLUMNS).map(|(at, _)| at);
    match overflow.and_then(|at| line[..at].rfind(' ')) {
        Some(space) => format!("{}\n{}", &line[..space], wrapped(&line[space + 1..])),
        None => format!("{line}\n"),
    }
}

#[test]
fn only_the_variable_parts_may_differ() {
    let shown = "3 members, leader c1, term 1, 2027-01-09 21:00:00\n| c1 | d3050aba2dde | 4096 bytes |\n";
    assert!(is_alike("3 members, leader c1, term 12,\n2027-02-01 08:15:59 | c1   | 198228809d51 | 8 bytes |", shown));
    for (old, new) in [("3 members", "2 members"), ("leader c1", "leader c2"), ("bytes |\n", "bytes |\nWarning")] {
        assert!(!is_alike(&shown.replace(old, new), shown), "{new}");
    }
}

#[test]
fn a_table_is_aligned_again() {
    let printed = "Waiting for c1 …\n\r\x1b[K5 %\r\x1b[K+---+------+\n| A | B    |\n+==========+\n| a | bb |\n";
    assert_eq!(for_page(printed), "+---+----+\n| A | B  |\n+========+\n| a | bb |\n");
}
