//! Imports CSV files into an in-memory SQLite database.
#![allow(clippy::unwrap_used)]

use std::io::Write;

use clap::Parser;
use microcluster::db::rusqlite::types::Value as Stored;
use microcluster::db::rusqlite::{Connection, params_from_iter};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::cli::data::sql::export;
use crate::cli::data::sql::number::Number;
use crate::cli::data::sql::script_chunks::Chunker;
use crate::cli::terminal::output::Format;

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    csv: Csv,
}

fn database(schema: &str) -> Connection {
    let database = Connection::open_in_memory().unwrap();
    database.execute_batch(schema).unwrap();
    database
}

fn select(database: &Connection, sql: &str) -> Vec<Vec<Stored>> {
    let mut statement = database.prepare(sql).unwrap();
    let width = statement.column_count();
    let rows = statement.query_map([], |row| (0..width).map(|index| row.get(index)).collect()).unwrap();
    rows.map(Result::unwrap).collect()
}

/// The values as the daemon returns them with `?tagged=1`.
fn tagged(rows: &[Vec<Stored>]) -> Vec<Vec<Value>> {
    let value = |value: &Stored| match value {
        Stored::Null => Value::Null,
        Stored::Integer(integer) => json!(integer),
        Stored::Real(real) if real.is_infinite() => json!(if *real > 0.0 { "Inf" } else { "-Inf" }),
        Stored::Real(real) => json!(real),
        Stored::Text(text) => json!({ "text": text }),
        Stored::Blob(bytes) => {
            json!(format!("x'{}'", bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>()))
        }
    };
    rows.iter().map(|row| row.iter().map(value).collect()).collect()
}

/// The script that imports a file into the table `t`, and the notes.
fn script(database: &Connection, csv: &[u8], flags: &str) -> anyhow::Result<(String, String)> {
    let mut file = tempfile::tempfile()?;
    file.write_all(csv)?;
    let options = Flags::try_parse_from(format!("import {flags}").split_whitespace())?.csv;
    let rows = tagged(&select(database, &COLUMNS.replace("?1", "'t'")));
    let columns: Vec<TargetColumn> = rows.iter().map(|row| TargetColumn::from_row(row, false)).collect();
    let table = TargetTable { name: "t", columns: (!columns.is_empty()).then_some(&columns[..]) };
    let survey = Survey::of(&file, &options, table)?;
    let notes = survey.notes.join("\n");
    Ok((io::read_to_string(Statements::new(&file, survey, table, Grouping::Grouped { except: None })?)?, notes))
}

#[test]
fn chunks_have_many_rows_in_a_statement_and_resume_at_any_line() {
    let mut file = tempfile::tempfile().unwrap();
    // Each row has two lines, so that of row `n` is `2 * n + 2`.
    write!(file, "n,text\n{}", (0..1_200).map(|n| format!("{n},\"a\nb\"\n")).collect::<String>()).unwrap();
    let table = TargetTable { name: "t", columns: None };
    let survey = Survey::of(&file, &Csv::default(), table).unwrap();
    for (from_line, expected_statements, first_row) in [(1, 3, 0), (1_202, 2, 600), (1_203, 2, 601)] {
        let mut script = Vec::new();
        let mut statements = Statements::new(&file, survey.clone(), table, Grouping::Chunked { from_line }).unwrap();
        statements.read_to_end(&mut script).unwrap();
        let mut chunker = Chunker::new(from_line);
        chunker.push(&script);
        chunker.end();
        let chunk = chunker.next().unwrap().unwrap();
        assert_eq!((chunk.text.matches("INSERT").count(), chunk.last_line()), (expected_statements, 2_401));
        let database = Connection::open_in_memory().unwrap();
        let existing = if from_line > 1 { "CREATE TABLE t (n, text);" } else { "" };
        database.execute_batch(&format!("{existing}{}", chunk.text)).unwrap();
        let rows = select(&database, "SELECT min(n), count(*) FROM t");
        assert_eq!(rows, [[Stored::Integer(first_row), Stored::Integer(1_200 - first_row)]]);
    }
}

/// The columns and the rows of `t` after an import, as `a INTEGER, b TEXT: 1 'x' / 2 NULL`, and the notes.
fn imported(schema: &str, csv: impl AsRef<[u8]>, flags: &str) -> (String, String) {
    let database = database(schema);
    let (script, notes) = script(&database, csv.as_ref(), flags).unwrap();
    database.execute_batch(&script).unwrap();
    let text = |sql: &str| database.query_row(sql, [], |row| row.get::<_, String>(0)).unwrap();
    let columns = text("SELECT group_concat(trim(name || ' ' || type), ', ') FROM pragma_table_xinfo('t')");
    let row = text("SELECT group_concat('quote([' || name || '])', ' || '' '' || ') FROM pragma_table_xinfo('t')");
    (format!("{columns}: {}", text(&format!("SELECT group_concat({row}, ' / ') FROM t"))), notes)
}

#[test]
fn a_new_table_gets_types_that_keep_the_values() {
    for (fields, expected) in [
        ("1\n-22\n 3 ", "INTEGER: 1 / -22 / 3"),
        ("00501\n10115", "TEXT: '00501' / '10115'"),
        ("\"10115\"\n\"\"", "TEXT: '10115' / ''"),
        ("+4930123\n12E3", "TEXT: '+4930123' / '12E3'"),
        ("1.50\n12.00", "REAL: 1.5 / 12.0"),
        ("1.0\n2.25\n3\n25e-02", "REAL: 1.0 / 2.25 / 3.0 / 0.25"),
        ("9007199254740993\n1.5", "NUMERIC: 9007199254740993 / 1.5"),
        ("1\n9223372036854775808", "TEXT: '1' / '9223372036854775808'"),
        ("0.12345678901234567890", "TEXT: '0.12345678901234567890'"),
        ("x'00ff'\nx''", "BLOB: X'00FF' / X''"),
        ("it's\n12\" pipe\n\"a, \"\"b\"\"\r\n\"", "TEXT: 'it''s' / '12\" pipe' / 'a, \"b\"\r\n'"),
    ] {
        assert_eq!(imported("", format!("a\n{fields}\n"), "").0, format!("a {expected}"));
    }
}

#[test]
fn files_of_other_programs_give_the_same_rows() {
    let utf16: Vec<u8> = "\u{feff}a\tb\r\n1\tx\r\n2\t\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for csv in [
        &b"a,b\n1,x\n2,\n"[..],
        b"a;b\r\n1;x\r\n2;\r\n;\r\n\x1a",
        b"a,b\r1,x\r2,\r",
        b"\xef\xbb\xbfa,b\n1,x\n2,",
        b"\"a\"|\"b\"\n\"1\"|\"x\"\n\"2\"|\"\"",
        b"\"a\",\"b\"\n\"1\",\"x\"\n\"2\",\n",
        b"sep=;\ra;b\r1;x\r2;\r",
        b"\n \na,b\n\n1,x\n   \n2,\n\n",
        b"a,b,\n1,x,\n2,,\n",
        b"a,b\n1,x,\n2,,\n",
        b"a,b,,\n1,x\n2,\n",
        b",a,b\n,1,x\n,2,\n",
        b"a, b\n1, \"x\" \n2, \n",
        &utf16,
    ] {
        for schema in ["", "CREATE TABLE t (a INTEGER, b TEXT)"] {
            assert_eq!(imported(schema, csv, "").0, "a INTEGER, b TEXT: 1 'x' / 2 NULL", "{}", csv.escape_ascii());
        }
    }
}

#[test]
fn each_conversion_is_reported() {
    for (columns, csv, flags, expected, note) in [
        ("", "land,2024,2025\nde,1,2", "", "land TEXT, 2024 INTEGER, 2025 INTEGER: 'de' 1 2", ""),
        ("", ",a,0\n7,x,y", "", "index INTEGER, a TEXT, 0 TEXT: 7 'x' 'y'", "into the column index"),
        ("a", ",a\n0,x\n1,y", "", "a: 'x' / 'y'", "Skipping the row numbers"),
        ("a, b AS (a + 1)", "a,b\n1,2", "", "a, b: 1 2", "generated column b"),
        ("a BOOLEAN", "a\nTRUE\nno\n1", "", "a BOOLEAN: 1 / 0 / 1", "\"TRUE\" on line 2 and 1 more as 1 or 0"),
        ("a BOOLEAN", "a\nTRUE\n\"\"", "--as-is", "a BOOLEAN: 'TRUE' / ''", "as text"),
        ("a INT", "a\n007", "", "a INT: 7", "\"007\" on line 2 as a number"),
        ("a INT", "a\n\"\"", "", "a INT: NULL", "as NULL"),
        ("a INT", "a\nNA\n\"5\"", "--null NA", "a INT: NULL / 5", ""),
        ("a TEXT", "a\nx'00'\n\"x'00'\"", "", "a TEXT: X'00' / 'x''00'''", "as a blob"),
        ("a DATE", "a\n2026-01-02\n0", "", "a DATE: '2026-01-02' / 0", ""),
        ("a DECIMAL, b", "a;b\n1.234,50;x", "--decimal-comma", "a DECIMAL, b: 1234.5 'x'", "thousands"),
        ("", "a\n\"1,50\"\n2", "--decimal-comma", "a REAL: 1.5 / 2.0", ""),
        ("", "a\n\"1,5\"\n2", "--decimal-comma", "a REAL: 1.5 / 2.0", ""),
        ("", "a\n\"1,5\"", "--as-is", "a TEXT: '1,5'", "its numbers as strings"),
        ("", "\"a\",\"b\"\n\"x\",\"\"", "", "a TEXT, b TEXT: 'x' NULL", "quotes every field"),
        ("a, b", "1,", "--no-header --empty-text", "a, b: 1 ''", ""),
        (
            "a TEXT, b REAL, c DATE, d",
            ",,,1",
            "--no-header --empty-text",
            "a TEXT, b REAL, c DATE, d: '' NULL NULL 1",
            "",
        ),
        ("a INT", "a\n\"\"", "--empty-text", "a INT: NULL", "as NULL"),
        ("", "a,b\n,1.5\nx,", "--empty-text", "a TEXT, b REAL: '' 1.5 / 'x' NULL", ""),
        ("a INTEGER PRIMARY KEY NOT NULL, b", "a,b\n,2", "", "a INTEGER, b: 1 2", ""),
        ("a NOT NULL ON CONFLICT REPLACE DEFAULT 7, b", "a,b\n,2", "", "a, b: 7 2", ""),
        ("a, b", "1,x;y", "--no-header", "a, b: 1 'x;y'", ""),
        ("a, b", "a,b\n,\n1,2", "", "a, b: NULL NULL / 1 2", "Importing 1 empty row"),
        ("a, b", "a,b\n,\n1,2", "--empty-rows skip", "a, b: 1 2", "Skipping 1 empty row"),
        ("a NOT NULL", "a\n1\n\n", "", "a: 1", "Skipping 1 empty row"),
    ] {
        let schema = if columns.is_empty() { String::new() } else { format!("CREATE TABLE t ({columns})") };
        let (rows, notes) = imported(&schema, csv, flags);
        assert_eq!(rows, expected);
        assert!(notes.contains(note) && notes.is_empty() == note.is_empty(), "{csv:?}: {notes}");
    }
}

#[test]
fn each_row_is_on_its_line_of_the_file() {
    let database = database("CREATE TABLE t (A INT, b, c)");
    let insert = "INSERT INTO \"t\" (\"A\", \"b\") VALUES";
    let (text, _) = script(&database, b"a,b\n1,\"two\nlines\"\n\n4,y\n", "").unwrap();
    assert_eq!(text, format!("\n{insert} (1,'two\nlines'),\n\n(4,'y');"));
    let (text, _) = script(&database, b"a,b\r1,\"two\rlines\"\r4,y\r", "").unwrap();
    assert_eq!(text, format!("\n{insert} (1,'two\rlines'),\n\n(4,'y');"));
}

#[test]
fn an_ambiguous_file_is_rejected_with_the_next_step() {
    let typed = "CREATE TABLE t (id INTEGER, price DECIMAL, ratio REAL, ok BOOL, code UUID)";
    for (csv, schema, flags, expected) in [
        (&b"id,item\n1,\"12 inch\n2,valve\n"[..], "", "", "line 2: a field starts with a quote that is never closed"),
        (
            b"id,item\n1,\"12 inch\n2,\"valve\n",
            "",
            "",
            "line 2: a quoted field has text after its closing quote on line 3",
        ),
        (b"name;price,cent\n", "", "", "--separator"),
        (b"1,x\n2,y\n", "", "", "--no-header"),
        (b"2024,x\n2025,y\n", "", "", "--no-header"),
        (b"a,A\n", "", "", "two columns"),
        (b"a,,b\n1,2,3\n", "", "", "field 2 has values but no column name"),
        (b",id\nx,1\n", typed, "", "field 1 has values but no column name"),
        (b"People\nid,name\n1,x\n", "", "", "line 2: found 2 fields, expected 1"),
        (b"People\nid;name\n1;x\n", "", "", "--skip-lines 1"),
        (b"a,b\n1\n", "", "", "line 2: found 1 fields, expected 2"),
        (b"a,b,c\n1,x,\n2,Doe, Jo,\n", "", "", "line 3: found 4 fields, but line 2 has 3"),
        (b"id,name\n1,M\xfcller\n", "", "", "line 2: the input is not UTF-8"),
        (b"\x16\x21,\0n\0\n\0", "", "", "UTF-16 with a byte-order mark"),
        (b"id,cost\n1,2\n", typed, "", "no column \"cost\", only id, price"),
        (
            b"id;price\n1;1,50\n",
            typed,
            "",
            "line 2: \"1,50\" in the DECIMAL column price is not a number; pass --decimal",
        ),
        (b"id;price\n1;1.5\n", typed, "--decimal-comma", "is not a number"),
        (b"id;price\n1;2,5\n", "", "", "could be 2.5 (--decimal-comma) or a string (--as-is)"),
        (b"id\n9223372036854775808\n", typed, "", "would be rounded"),
        (b"ratio\n9007199254740993\n", typed, "", "would be rounded"),
        (b"ok\nmaybe\n", typed, "", "is not a boolean"),
        (b"code\n00123\n", typed, "", "would become a number"),
        (b"a,b\n1,x\n2,\n", "CREATE TABLE t (a, b TEXT NOT NULL)", "", "has no value; add one, or pass --empty-text"),
        (b"a,b\n1,\n", "CREATE TABLE t (a, b INT NOT NULL)", "--empty-text", "line 2: the NOT NULL column b"),
        (b"a\nNA\n", "CREATE TABLE t (a INTEGER PRIMARY KEY) WITHOUT ROWID", "--null NA", "NOT NULL column a"),
        (b"", "", "", "is empty"),
        (b"1,2\n", "", "--no-header", "create it first"),
        (b"1,2,3\n", typed, "--no-header", "found 3 fields, expected 5"),
    ] {
        let error = script(&database(schema), csv, flags).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

fn random_text(random: &mut StdRng) -> String {
    const PARTS: [&str; 32] = [
        "", "0", "1", "007", "1.5", "1.10", "1,5", "-", "+", "e", "2024", "Inf", "inf", "x'", "X'00'", "x'00ff'", "'",
        "\"", ",", ";", "|", "\t", " ", "\n", "\r", "\0", "\u{1a}", "\u{feff}", "\u{a0}", "é", "NULL", "true",
    ];
    (0..random.random_range(1..4)).map(|_| *PARTS.choose(random).unwrap()).collect()
}

/// A value for a column. The types are those for which the import promises to keep every value.
fn random_value(random: &mut StdRng, declared_type: &str) -> Stored {
    let class = match declared_type {
        "" => *["INTEGER", "REAL", "TEXT", "BLOB"].choose(random).unwrap(),
        "NUMERIC" => *["INTEGER", "REAL"].choose(random).unwrap(),
        other => other,
    };
    match (class, random.random_range(0..4)) {
        (_, 0) => Stored::Null,
        ("INTEGER", 1) => Stored::Integer(*[i64::MIN, i64::MAX, 0, (1 << 53) + 1].choose(random).unwrap()),
        ("INTEGER", _) => Stored::Integer(random.random::<i64>() >> random.random_range(0..64)),
        ("REAL", 1) => Stored::Real(*[f64::INFINITY, f64::MIN, 5e-324, 1e16, 1e-7, 100.0, 0.1].choose(random).unwrap()),
        // SQLite stores NaN as NULL.
        ("REAL", 2) => Stored::Real(f64::from_bits(random.random())),
        ("REAL", 3) if random.random() => Stored::Real(f64::from(random.random_range(1_000..9_999)) / 1e3),
        ("REAL", _) => Stored::Real(random.random_range(-1e3..1e3)),
        ("TEXT", _) => Stored::Text(random_text(random)),
        _ => Stored::Blob((0..random.random_range(0..3)).map(|_| random.random()).collect()),
    }
}

/// `TEST_SEED` selects other tables.
#[test]
fn export_and_import_keep_every_value() {
    let first = std::env::var("TEST_SEED").map_or(0, |seed| seed.parse().unwrap_or_else(|_| rand::random::<u32>()));
    for seed in (u64::from(first)..).take(500) {
        let random = &mut StdRng::seed_from_u64(seed);
        let types = ["INTEGER", "REAL", "TEXT", "TEXT", "BLOB", "NUMERIC", ""];
        let types: Vec<&str> = (0..random.random_range(1..4)).map(|_| *types.choose(random).unwrap()).collect();
        let name = |index| format!("{}{index}{}", random_text(random), random_text(random)).replace('\0', "");
        let names: Vec<String> = (7..7 + types.len()).map(name).collect();
        let columns = names.iter().zip(&types).map(|(name, kind)| format!("\"{}\" {kind}", name.replace('"', "\"\"")));
        let schema = format!("CREATE TABLE t ({})", columns.collect::<Vec<_>>().join(", "));
        let source = database(&schema);
        for _ in 0..random.random_range(0..8) {
            let values = types.iter().map(|kind| random_value(random, kind));
            let insert = format!("INSERT INTO t VALUES ({})", vec!["?"; types.len()].join(", "));
            source.execute(&insert, params_from_iter(values)).unwrap();
        }
        let rows = select(&source, "SELECT * FROM t");
        let result = SqlResult::select(names.clone(), tagged(&rows));
        let has_single_types = types.iter().all(|kind| !matches!(*kind, "" | "NUMERIC"));
        let cases = [(&*schema, true, true), ("", true, has_single_types), (&schema, false, !types.contains(&""))];
        for (schema, has_header, _) in cases.into_iter().filter(|(.., is_lossless)| *is_lossless) {
            let csv = export::listing(&result, Form { format: Format::Csv, has_header }).csv();
            // A NUL in the first line is the sign of another encoding. No header here has one.
            if csv.split(['\r', '\n']).find(|line| !line.is_empty()).is_some_and(|line| line.contains('\0')) {
                continue;
            }
            let context = format!("TEST_SEED={seed}, {schema:?}, {csv:?}");
            let copy = database(schema);
            // In a new column, a string such as `1,5` could also be a number.
            let has_separators = |text: &str| {
                let grouped = Number::parse_with_comma(text).or(Number::parse_with_thousands(text));
                grouped.is_some() && Number::parse(text).is_none()
            };
            let is_ambiguous = |value: &Stored| matches!(value, Stored::Text(text) if has_separators(text));
            let flags = match has_header {
                true if schema.is_empty() && rows.iter().flatten().any(is_ambiguous) => "--as-is",
                true => "",
                false => "--no-header",
            };
            let (text, _) = script(&copy, csv.as_bytes(), flags).unwrap_or_else(|error| panic!("{context}: {error}"));
            copy.execute_batch(&text).unwrap();
            assert_eq!(select(&copy, "SELECT * FROM t"), rows, "{context}");
            let copied = select(&copy, "SELECT name FROM pragma_table_xinfo('t')").concat();
            assert_eq!(copied, names.iter().cloned().map(Stored::Text).collect::<Vec<_>>(), "{context}");
            // Another parser reads the same fields. It skips blank lines.
            if has_header && names.len() > 1 {
                let mut reader = csv::Reader::from_reader(csv.as_bytes());
                assert_eq!(reader.headers().unwrap(), &names, "{context}");
                assert_eq!(reader.records().map(Result::unwrap).count(), rows.len(), "{context}");
            }
        }
    }
}

mod layouts;
mod numbers;
mod spreadsheets;
