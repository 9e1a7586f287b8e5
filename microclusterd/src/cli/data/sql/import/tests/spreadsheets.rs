//! Imports files as spreadsheets and reports write them: with titles, totals and local dates.

use super::{database, imported, script};

pub(super) fn schema(columns: &str) -> String {
    if columns.is_empty() { String::new() } else { format!("CREATE TABLE t ({columns})") }
}

/// Each case has the columns, the file, the flags, the values and a part of the notes.
pub(super) fn assert_imported(cases: &[(&str, &str, &str, &str, &str)]) {
    for (columns, csv, flags, values, note) in cases {
        let (rows, notes) = imported(&schema(columns), csv, flags);
        assert_eq!(rows.split_once(": ").unwrap().1, *values, "{csv:?}");
        assert!(notes.contains(note) && notes.is_empty() == note.is_empty(), "{csv:?}: {notes}");
    }
}

pub(super) fn assert_rejected(cases: &[(&str, &str, &str)]) {
    for (columns, csv, expected) in cases {
        let error = script(&database(&schema(columns)), csv.as_bytes(), "").expect_err(csv).to_string();
        assert!(error.contains(expected), "{csv:?}: {error}");
    }
}

#[test]
fn a_number_that_a_spreadsheet_has_rounded_is_no_integer() {
    let csv = "id\n1.79917E+15\n";
    assert_rejected(&[("id INTEGER PRIMARY KEY", csv, "line 2: \"1.79917E+15\" in the INTEGER column id is how a")]);
    assert_imported(&[
        ("id INTEGER", csv, "--as-is", "1799170000000000", ""),
        ("id NUMERIC", csv, "", "1799170000000000", "may have rounded it"),
        ("id INTEGER", "id\n1e+12\n1.5E+03\n1.23456789012E+11\n", "", "1000000000000 / 1500 / 123456789012", ""),
    ]);
}

#[test]
fn a_title_is_skipped_if_it_cannot_be_data() {
    for columns in ["", "a INTEGER, b TEXT"] {
        for (csv, line) in [
            ("Stock\n\na,b\n1,x\n", 3),
            ("Stock;\r\nMarch, 2026;\r\n;\r\na;b\r\n1;x\r\n", 4),
            ("sep=;\rStock;\ra;b\r1;x\r", 3),
            ("\"Stock\",\"\"\n\"a\",\"b\"\n\"1\",\"x\"\n", 2),
        ] {
            assert_imported(&[(columns, csv, "", "1 'x'", &format!("title above the header on line {line}"))]);
        }
    }
    assert_imported(&[
        ("a, b, c", "Stock\nPrinted,today\na,b,c\n1,2,3\n", "", "1 2 3", "title"),
        ("", "a\n\"x\n\nb,c\"\n", "", "'x\n\nb,c'", ""),
    ]);
    assert_rejected(&[
        ("a, b", "1,x\na,b\n2,y\n", "no column \"1\""),
        ("a INTEGER, b", "Stock\na,b\nx,y\n", "line 3: \"x\""),
        ("", "name\nDoe, Jo\nRoe, Al\n", "--skip-lines for a title"),
        ("", "Stock,March\nid,name\n1,x\n2,y\n", "line 2: \"id\" would turn the numbers"),
    ]);
}

#[test]
fn a_total_does_not_change_the_type_of_a_new_column() {
    let total = "id,n\n1,5\n2,6\nTotal,11\n";
    assert_rejected(&[("", total, "line 4: \"Total\" would turn the numbers in column id into strings; remove")]);
    assert_imported(&[
        ("", total, "--as-is", "'1' 5 / '2' 6 / 'Total' 11", "because of \"Total\""),
        ("", "a\n1\nn/a\n2\n", "", "'1' / 'n/a' / '2'", "because of \"n/a\" on line 3"),
        ("", "a\n1\n2\nn/a\n", "--null n/a", "1 / 2 / NULL", ""),
    ]);
}

#[test]
fn dates_are_converted_unless_day_and_month_are_ambiguous() {
    for text in
        ["14.03.2026", "3/14/2026", "2026/03/14", "14 Mar 2026", "14-MAR-2026", "\"March 14, 2026\"", "2026-3-14"]
    {
        assert_imported(&[("a DATE", &format!("a\n{text}\n"), "", "'2026-03-14'", "ISO 8601")]);
    }
    for text in ["2026-03-14", "0001-01-01 00:00", "2026-03-14T09:30:00.5Z", "2026-03-14 09:30:00+01:00"] {
        assert_imported(&[("a DATE", &format!("a\n{text}\n"), "", &format!("'{text}'"), "")]);
    }
    assert_imported(&[
        ("a DATE", "a\n3/4/2026\n14/3/2026\n", "", "'2026-04-03' / '2026-03-14'", "ISO 8601"),
        ("a DATE", "a\n3/4/2026\n3/14/2026 0:00\n", "", "'2026-03-04' / '2026-03-14'", "ISO 8601"),
        ("a DATE", "a\n04.04.2026\n", "", "'2026-04-04'", "ISO 8601"),
        ("a DATETIME", "a\n3/14/2026 1:05 PM\n", "", "'2026-03-14 13:05:00'", "ISO 8601"),
        ("a DATETIME", "a\n2026-03-14 12:05 am\n", "", "'2026-03-14 00:05:00'", "ISO 8601"),
        ("a TIMESTAMP", "a\n2026-03-14 09:30:00+01\n", "", "'2026-03-14 09:30:00+01:00'", "ISO 8601"),
        ("a DATETIME", "a\n202603141000\n1773446400000\n", "", "202603141000 / 1773446400000", ""),
        ("a DATE", "a\n46095\n", "", "46095", "serial date"),
        ("a DATE", "a\n2461113.5\n1773446400\n", "", "2461113.5 / 1773446400", ""),
        ("a DATE", "a\n3/4/2026\n14.03.2026\nsoon\n", "--as-is", "'3/4/2026' / '14.03.2026' / 'soon'", ""),
        ("a TEXT", "a\n14.03.2026\n", "", "'14.03.2026'", ""),
    ]);
    assert_rejected(&[
        ("a DATE", "a\n03.04.2026\n", "line 2: \"03.04.2026\" in the DATE column a could have the day or the month"),
        ("a DATE", "a\n14.03.2026\n3/4/2026\n", "the day or the month first"),
        ("a DATE, b DATE", "a,b\n14/3/2026,3/4/2026\n", "the day or the month first"),
        (
            "a DATE",
            "a\n14/3/2026\n3/14/2026\n",
            "line 3: \"3/14/2026\" in the DATE column a has day and month in another",
        ),
    ]);
    for text in ["14.03.26", "14-03-26", "2026-02-30", "March 2026", "2026-03-14 25:00", "2026-03-14 09:30 EST", "soon"]
    {
        assert_rejected(&[("a DATE", &format!("a\n{text}\n"), "is not a valid date")]);
    }
    for text in
        ["20260314", "202603141000", "20260314100000", "20260314100000123", "14032026", "2032026", "14.03", "2026"]
    {
        assert_rejected(&[("a DATE", &format!("a\n{text}\n"), "is no date that SQLite reads")]);
        assert_imported(&[("a DATE", &format!("a\n{text}\n"), "--as-is", text, "")]);
    }
}
