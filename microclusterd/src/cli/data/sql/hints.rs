//! Error hints for input that is not valid SQLite SQL.

use std::io::Read;

use anyhow::{Context as _, anyhow, bail};
use microcluster_client::Error;
use microcluster_client::sql::tokens::tokens;

/// The first bytes of files that are compressed: gzip, zstd, xz and bzip2.
const COMPRESSED: [&[u8]; 4] = [b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ", b"BZh"];
/// The first bytes of a zip archive, such as an .xlsx or .ods file, and of an .xls file.
const WORKBOOKS: [&[u8]; 2] = [b"PK\x03\x04", b"\xd0\xcf\x11\xe0"];

/// Spaces that word processors and web pages write. SQLite reads them as letters.
const SPACES: [(char, &str); 5] = [
    ('\u{a0}', "a no-break space"),
    ('\u{202f}', "a narrow no-break space"),
    ('\u{2007}', "a figure space"),
    ('\u{200b}', "a zero-width space"),
    ('\u{3000}', "an ideographic space"),
];

/// Words that only another database knows.
const DATABASES: [(&str, &[&str]); 2] = [
    ("PostgreSQL", &["PostgreSQL database dump", "SET statement_timeout", "SET client_encoding", "FROM stdin;"]),
    ("MySQL", &["MySQL dump", "MariaDB dump", "AUTO_INCREMENT", "ENGINE=", "LOCK TABLES", "/*!40"]),
];

/// The tables with the members, as a dump of a cluster creates them, also that of the Go daemon.
const MEMBER_TABLES: [&str; 2] = ["CREATE TABLE core_cluster_members", "CREATE TABLE \"core_cluster_members\""];

/// Reads and returns the first bytes of a file. Fails if they belong to a known binary format.
pub(super) fn reject_binary(file: impl Read) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(16).read_to_end(&mut bytes).context("cannot read the input")?;
    if bytes.starts_with(b"SQLite format 3\0") {
        bail!(
            "this is an SQLite file, not an SQL script: `microctl restore FILE` replaces the current tables with its \
             tables, and `sqlite3 FILE .dump | microctl sql -` adds them"
        );
    }
    if COMPRESSED.iter().any(|begin| bytes.starts_with(begin)) {
        bail!("this is a compressed file: decompress it first, for example with `gunzip -c FILE | microctl sql -`");
    }
    if WORKBOOKS.iter().any(|begin| bytes.starts_with(begin)) {
        bail!("this is a spreadsheet or a zip archive: save the sheet as CSV, or extract the file");
    }
    Ok(bytes)
}

/// Adds the likely cause to the daemon's rejection of a text.
pub(super) fn explain(error: Error, text: &str) -> anyhow::Error {
    match cause(text).filter(|_| error.code() == Some(400)) {
        Some(cause) => anyhow!("{error}; {cause}"),
        None => error.into(),
    }
}

fn cause(text: &str) -> Option<String> {
    if let Some((line, name)) = odd_space(text) {
        return Some(format!(
            "line {line} has {name}, perhaps copied from a web page: replace it with a regular space"
        ));
    }
    let has = |word: &&str| text.contains(*word);
    if MEMBER_TABLES.iter().any(has) {
        return Some(
            "this is a dump of a whole cluster: use `microctl restore FILE` to restore the application's tables"
                .to_owned(),
        );
    }
    if let Some((database, _)) = DATABASES.iter().find(|(_, words)| words.iter().any(has)) {
        return Some(format!("this looks like {database} SQL: convert it to SQLite's dialect first"));
    }
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let (first, second) = (lines.next()?, lines.next()?);
    let is_csv = [',', ';', '\t'].iter().any(|separator| {
        let cells = first.split(*separator).count();
        cells > 1 && second.split(*separator).count() == cells
    });
    let is_sql = first.contains(' ') && !first.contains('"') || text.contains('(');
    (is_csv && !is_sql)
        .then(|| "this looks like a CSV file: load it with `microctl sql --import FILE TABLE`".to_owned())
}

/// The line and the name of a space outside of quotes that SQLite reads as a letter.
fn odd_space(text: &str) -> Option<(usize, &'static str)> {
    tokens(text).filter(|(_, token)| !token.starts_with(['\'', '"', '`', '['])).find_map(|(at, token)| {
        let (_, name) = SPACES.iter().find(|(space, _)| token.contains(*space))?;
        Some((1 + text[..at].matches('\n').count(), *name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_are_no_text_are_named() {
        let rejected = |bytes: &[u8]| reject_binary(bytes).unwrap_err().to_string();
        assert!(rejected(b"SQLite format 3\0\x10").contains("microctl restore"));
        assert!(rejected(b"\x1f\x8b\x08").contains("gunzip"));
        assert!(rejected(b"PK\x03\x04").contains("as CSV"));
        assert_eq!(reject_binary(&b"SELECT 1"[..]).unwrap(), b"SELECT 1");
    }

    #[test]
    fn the_likely_cause_is_named() {
        for (text, expected) in [
            ("SELECT\u{a0}1", Some("line 1 has a no-break space")),
            ("SELECT 'a\u{a0}b';\n\nSELECT\u{202f}1", Some("line 3 has a narrow no-break space")),
            ("SELECT 'a\u{a0}b' FRM t", None),
            ("SELECT 1 -- it's\nFROM\u{a0}t", Some("line 2 has a no-break space")),
            ("SET statement_timeout = 0;\nSET client_encoding = 'UTF8';", Some("PostgreSQL")),
            ("CREATE TABLE `b` (\n  `id` int NOT NULL AUTO_INCREMENT\n) ENGINE=InnoDB;", Some("MySQL")),
            ("CREATE TABLE \"core_cluster_members\" (id, name)", Some("microctl restore")),
            ("id,name\n1,one\n", Some("--import")),
            ("\"id\";\"first name\"\n1;one", Some("--import")),
            ("SELECT a, b\nFROM a, b WHER", None),
            ("SELEC 1", None),
        ] {
            let cause = cause(text);
            match expected {
                Some(part) => assert!(cause.as_ref().is_some_and(|cause| cause.contains(part)), "{text}: {cause:?}"),
                None => assert_eq!(cause, None, "{text}"),
            }
        }
    }
}
