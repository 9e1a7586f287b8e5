//! Imports files in which the header or the end of a row is ambiguous.

use super::spreadsheets::{assert_imported, assert_rejected, schema};
use super::{database, imported, script};

#[test]
fn any_title_gives_the_rows_or_names_the_option() {
    let lines = ["Stock report", "", "January, 2026", "north; south", "\"Big\" parts", "Stock;", "a|b"];
    let pairs = lines.iter().flat_map(|first| lines.map(|second| format!("{first}\r\n{second}\r\n")));
    // These two lines are also a valid header and row, so they get only a note.
    let like_rows = "January, 2026\r\n".repeat(2);
    let (_, notes) = imported("", format!("{like_rows}item,pieces\r\nbolt,12\r\n"), "");
    assert!(notes.contains("--skip-lines"), "{notes}");
    let long = [1, 3, 30, 6_000].map(|count| "Stock report\r\n".repeat(count));
    for title in pairs.filter(|title| *title != like_rows).chain(long) {
        for separator in [",", ";", "\t", "|"] {
            for columns in ["", "item TEXT, pieces INTEGER"] {
                let table = "item;pieces\r\nbolt;12\r\nnut;7\r\nclip;9\r\n".replace(';', separator);
                let (csv, schema) = (format!("{title}{table}"), schema(columns));
                let flags = match script(&database(&schema), csv.as_bytes(), "") {
                    Ok(_) => String::new(),
                    Err(error) => {
                        assert!(error.to_string().contains("--skip-lines"), "{csv:?}: {error}");
                        format!("--skip-lines {}", title.lines().count())
                    }
                };
                let expected = "item TEXT, pieces INTEGER: 'bolt' 12 / 'nut' 7 / 'clip' 9";
                assert_eq!(imported(&schema, &csv, &flags).0, expected, "{csv:?}");
            }
        }
    }
}

#[test]
fn one_column_can_contain_separators() {
    assert_rejected(&[("", "Stock\nJanuary\na;b\n1;x\nEnd\n", "line 3 contains ';'; pass `--skip-lines 2`")]);
    assert_imported(&[
        ("", "a\nx\ny;z\nw\n", "", "'x' / 'y;z' / 'w'", "although line 3 contains ';'"),
        ("", "a\nx\ny;z\n", "--separator ,", "'x' / 'y;z'", ""),
        ("a", "a\ny;z\n", "", "'y;z'", ""),
        ("a, b", "sep=;\rStock\r1;x\r", "--skip-lines 2 --no-header", "1 'x'", ""),
    ]);
}

#[test]
fn quotes_between_tabs_do_not_merge_rows() {
    let merged = "a\tb\tc\n1\t\"Untitled\t1990\n2\tSecond\t1991\n3\tRemix 12\"\t1992\n";
    let both =
        "line 2: a quoted field spans lines that could be rows, so the number of rows is 1 (`--quotes csv`) or 3";
    assert_rejected(&[
        ("", merged, both),
        ("a, b, c", &merged.replace('\t', "|"), both),
        ("", "a\tb\n1\t\"Heroes\" and others\n", "--quotes literal"),
        ("", "a\tb\n1\t\"Untitled\n", "--quotes literal"),
    ]);
    assert_imported(&[
        ("", merged, "--quotes literal", "1 '\"Untitled' 1990 / 2 'Second' 1991 / 3 'Remix 12\"' 1992", ""),
        ("", merged, "--quotes csv", "1 'Untitled\t1990\n2\tSecond\t1991\n3\tRemix 12' 1992", ""),
        ("", "a\tb\tc\n1\t\"two\nlines\"\t\"x\ny\"\n", "", "1 'two\nlines' 'x\ny'", ""),
        ("", "a\tb\n\\N\tx\\ty\n", "--null \\N", "NULL 'x\\ty'", "PostgreSQL's escapes"),
    ]);
}
