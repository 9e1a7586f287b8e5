//! Imports columns whose values have several readings.

use super::spreadsheets::{assert_imported, assert_rejected};

#[test]
fn a_point_that_may_separate_thousands_needs_proof_in_its_column() {
    let stock = "a;b\r\nbolt;12.000\r\nnut;1.234\r\nclip;950\r\n";
    let both = "line 2: \"12.000\" in column b could be 12.0 (--decimal-point) or 12000 (--decimal-comma); pass";
    assert_rejected(&[
        ("a, b INTEGER", stock, both),
        ("a, b REAL", stock, both),
        ("a, b", stock, both),
        ("", stock, both),
        ("", &stock.replace(';', "\t"), both),
        ("", "b\n12.000\n950\n", both),
        ("", "a;b\n1.1;12.000\n", both),
        ("a REAL, b REAL", "a;b\n1.1;12.000\n", both),
        ("a REAL, b INTEGER", "a,b\n1.1,12.000\n", both),
        ("b INTEGER", "b\n1.234.567\n", "--decimal-comma"),
        ("", "a;b\nx;1.234.567\ny;950\n", "could be 1234567 (--decimal-comma) or a string"),
    ]);
    assert_imported(&[
        ("a, b INTEGER", stock, "--decimal-comma", "'bolt' 12000 / 'nut' 1234 / 'clip' 950", "thousands"),
        ("", stock, "--decimal-point", "'bolt' 12.0 / 'nut' 1.234 / 'clip' 950.0", "keeps zeros"),
        ("a, b REAL", "a;b\nx;1.234\n", "--as-is", "'x' 1.234", ""),
        ("a, b REAL", "a;b\nx;1.234\ny;0.125\n", "", "'x' 1.234 / 'y' 0.125", ""),
        ("a, b TEXT", "a;b\nx;12.000\n", "", "'x' '12.000'", ""),
        ("", "a,b\nx,1.234\ny,12.000\n", "", "'x' 1.234 / 'y' 12.0", ""),
        ("a, b REAL", "a,b\nx,1.250\ny,3\n", "", "'x' 1.25 / 'y' 3.0", ""),
    ]);
}

#[test]
fn groups_of_digits_need_decimals_or_a_declaration() {
    let (rooms, note) = ("a,b\n0.5,\"101,102\"\n1.5,7\n", "thousands separators");
    assert_rejected(&[
        ("", rooms, "could be 101102 (--decimal-point) or 101.102 (--decimal-comma) or a string (--as-is)"),
        ("", "b\n\"101,102\"\n\"201,202,203\"\n", "could be 101102 (--decimal-point) or a string (--as-is)"),
        ("", "b\n555 123 456\n112\n", "could be 555123456 (--decimal-point) or a string (--as-is)"),
        ("a, b REAL", rooms, "could be 101102 (--decimal-point) or 101.102 (--decimal-comma); pass"),
        ("b INTEGER", "b\n\"12,000\"\n", "or 12.0 (--decimal-comma)"),
        ("a, b INTEGER", "a;b\nx;1,234\n", "or 1.234 (--decimal-comma)"),
        ("b REAL", "b\n\"12,34.5\"\n", "is not a number"),
    ]);
    assert_imported(&[
        ("", rooms, "--as-is", "0.5 '101,102' / 1.5 '7'", "as strings, because of \"101,102\" on line 2"),
        ("", rooms, "--decimal-point", "0.5 101102 / 1.5 7", note),
        ("a, b INTEGER", rooms, "", "0.5 101102 / 1.5 7", note),
        ("b REAL", "b\n\"1,234\"\n\"1,234,567\"\n", "", "1234.0 / 1234567.0", note),
        ("b REAL", "b\n1\u{a0}234.5\n1'234\n", "", "1234.5 / 1234.0", note),
        ("b REAL", "b\n\"1,234.50\"\n", "--as-is", "'1,234.50'", "as text"),
        ("", "b\n\"1,234.50\"\n\"1,950\"\n", "", "1234.5 / 1950.0", note),
        ("", "b\n555 123 456\n", "--decimal-comma", "555123456", note),
    ]);
}

#[test]
fn versions_are_neither_numbers_nor_strings_by_default() {
    let versions = "a\n1.9\n1.10\n";
    assert_rejected(&[("", versions, "line 3: \"1.10\" in column a could be 1.1 (--decimal-point) or a string")]);
    assert_imported(&[
        ("", versions, "--as-is", "'1.9' / '1.10'", "as strings"),
        ("", versions, "--decimal-point", "1.9 / 1.1", "keeps zeros"),
        ("a REAL", versions, "", "1.9 / 1.1", ""),
        ("", "a\n1.9\n1.10\n-2.5\n", "", "1.9 / 1.1 / -2.5", "\"1.10\" on line 3 as a number"),
        ("", "a\n88.60\n120\n99.80\n", "", "88.6 / 120.0 / 99.8", "\"88.60\" on line 2 as a number"),
    ]);
}

#[test]
fn measurements_are_numbers_in_any_spelling() {
    assert_imported(&[
        ("", "a\n+9.5\n+10\n", "", "9.5 / 10.0", "\"+9.5\" on line 2 and 1 more as a number"),
        ("", "a\n+3\n-2\n-0\n", "", "3 / -2 / 0", "as a number"),
        ("", "a\n0.5\n1.\n12E3\n", "", "0.5 / 1.0 / 12000.0", "as a number"),
        ("", "a\n9.5\n0.50000000000000001\n", "", "9.5 / 0.5", "the nearest real"),
        ("a REAL", "a\n0.50000000000000001\n", "", "0.5", "the nearest real"),
    ]);
    assert_rejected(&[("a DECIMAL", "a\n0.50000000000000001\n", "would be rounded")]);
}

#[test]
fn numbers_become_strings_only_with_a_note() {
    for field in ["007", "+4930123", "\"3\"", "0.12345678901234567890", "9223372036854775808", "$1234.50", "5%", "NA"] {
        let (csv, text) = (format!("a\n1\n{field}\n{field}\n2\n"), field.trim_matches('"'));
        let note = format!("Column a: importing its numbers as strings, because of {text:?} on line 3");
        assert_imported(&[("", &csv, "", &format!("'1' / '{text}' / '{text}' / '2'"), &note)]);
    }
    assert_imported(&[
        ("", "a;b\nx;1.5\ny;2,5\n", "", "'x' '1.5' / 'y' '2,5'", "use one decimal separator"),
        ("", "a\n$5\n$6\n", "", "'$5' / '$6'", "remove units"),
        ("", "a\nx\n1\ny\n", "", "'x' / '1' / 'y'", ""),
    ]);
}

#[test]
fn an_option_for_one_column_reports_what_it_does_to_another() {
    assert_imported(&[
        ("", "a,b\n12.5,1998.1\n9.9,1998.10\n", "--decimal-point", "12.5 1998.1 / 9.9 1998.1", "Column b"),
        ("", "a;b\n12,5;29.100.113\n", "--decimal-comma", "12.5 29100113", "Column b"),
        ("a DATE, b BOOLEAN", "a,b\n1850,TRUE\n", "--as-is", "1850 'TRUE'", "Column b"),
    ]);
}
