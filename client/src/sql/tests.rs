//! Tests that the splitter finds statement boundaries and loses no input.
#![allow(clippy::unwrap_used)]

use proptest::prelude::*;

use super::*;

fn texts(text: &str) -> Vec<&str> {
    statements(text).map(|statement| statement.text).collect()
}

/// The statements of a text that comes in parts of `part` bytes.
fn spans(bytes: &[u8], part: usize) -> Vec<Span> {
    let mut splitter = Splitter::new();
    let mut spans = Vec::new();
    let mut read = 0;
    while read < bytes.len() {
        let end = bytes.len().min(read + part);
        spans.extend(splitter.read(&bytes[read..end]));
        assert!(splitter.position() > read, "each call reads at least one byte");
        read = splitter.position();
    }
    spans.extend(splitter.finish());
    assert_eq!(splitter.read(b""), None);
    assert_eq!(splitter.finish(), None, "the last statement comes once");
    spans
}

#[test]
fn quotes_and_comments_hide_semicolons() {
    for text in [
        "SELECT 1;",
        "SELECT 1",
        "SELECT ';';",
        "SELECT 'it'';s';",
        "SELECT \";\"\";\", `;``;`, [;'];",
        "SELECT x'3b';",
        "SELECT 1 -- ;'\n;",
        "SELECT 1 -- ;",
        "SELECT 1 /* ;' */;",
        "SELECT 1 /*/ ; */;",
        "SELECT 1 /** ; **/ - 1 / 2 -> ';' ->> 1;",
        "SELECT 'ä;' AS ö;",
        "SELECT 'no end;",
        "SELECT [no end;",
        "SELECT $a(;'), :a::b(;), @a(;');",
    ] {
        assert_eq!(texts(text), [text]);
    }
    assert_eq!(texts("SELECT $a; SELECT :a(1; SELECT $ (1; 2"), ["SELECT $a;", "SELECT :a(1; SELECT $ (1;", "2"]);
}

#[test]
fn a_trigger_ends_after_its_end() {
    for text in [
        "CREATE TRIGGER t AFTER INSERT ON a BEGIN DELETE FROM b; END;",
        "create /* ; */ temp trigger t after insert on a begin delete from b;\n-- end;\nend ;",
        "CREATE TRIGGER t AFTER INSERT ON a BEGIN UPDATE a SET b = CASE WHEN c THEN 1 END; DELETE FROM b; END;",
        "CREATE TRIGGER t AFTER INSERT ON a BEGIN SELECT 1 AS \"END\"; SELECT 1; END",
        "EXPLAIN CREATE TRIGGER t AFTER INSERT ON a BEGIN SELECT 1; END;",
        "EXPLAIN QUERY PLAN CREATE TEMPORARY TRIGGER IF NOT EXISTS t AFTER INSERT ON a BEGIN SELECT 1; END;",
    ] {
        assert_eq!(texts(text), [text]);
        assert_eq!(
            texts(&format!("\n{text}{}SELECT 2", if text.ends_with(';') { "" } else { ";" })).len(),
            2,
            "{text}"
        );
    }
    let tables = "CREATE TABLE trigger_log(x); CREATE TABLE \"trigger\"(x); CREATE VIEW trigger AS SELECT 1; EXPLAIN SELECT 1; END;";
    assert_eq!(texts(tables).len(), 5);
}

#[test]
fn statements_have_lines_and_offsets() {
    let text = "\u{feff}-- a dump\r\nSELECT 1;;\r\n ; /* two\nlines */ SELECT '\n';\u{feff}SELECT 3 ";
    let found: Vec<_> = statements(text).map(|found| (found.line, found.text)).collect();
    assert_eq!(found, [(2, "SELECT 1;"), (4, "SELECT '\n';"), (5, "SELECT 3 ")]);
    for statement in statements(text) {
        assert!(text[statement.offset..].starts_with(statement.text));
    }
    let second = statements(text).nth(1).unwrap();
    assert_eq!([0, 8, 9, 99].map(|offset| second.line_at(offset)), [4, 4, 5, 5]);
    for empty in ["", " \n", ";", "-- nothing", "/* nothing", "/* nothing */ ;;", "\u{feff}", "\0\n\0"] {
        assert_eq!(texts(empty).len(), 0, "{empty:?}");
    }
}

#[test]
fn a_nul_byte_between_statements_is_a_blank() {
    assert_eq!(texts("SELECT 1;\n\0\n\0SELECT 2;"), ["SELECT 1;", "SELECT 2;"]);
    assert_eq!(texts("SELECT 1 \0\n\0"), ["SELECT 1 "]);
    // Within a statement the NUL byte stays, so that the caller can reject the statement.
    assert_eq!(texts("SELECT 1 \0 + 1; SELECT '\0'"), ["SELECT 1 \0 + 1;", "SELECT '\0'"]);
}

#[test]
fn is_open_inside_a_statement_or_block_comment() {
    let is_open = |text: &str| {
        let mut splitter = Splitter::new();
        while splitter.read(&text.as_bytes()[splitter.position()..]).is_some() {}
        splitter.is_open()
    };
    for text in ["", ";", "SELECT 1;", "SELECT 1; -- done", "SELECT 1; /* done */", "-- a comment"] {
        assert!(!is_open(text), "{text}");
    }
    for text in
        ["S", "SELECT 1", "SELECT ';", "SELECT 1; /* ;", "/", "SELECT 1; SELECT", "CREATE TRIGGER t BEGIN SELECT 1;"]
    {
        assert!(is_open(text), "{text}");
    }
}

/// Tokens that decide where a statement ends, in any order.
fn almost_sql() -> impl Strategy<Value = String> {
    const TOKENS: &[&str] = &[
        "CREATE", "TEMP", "TRIGGER", "BEGIN", "END", "EXPLAIN", "CASE", "SELECT", "x", "1", ";", ";", ";", "'", "\"",
        "`", "[", "]", "(", ")", "-", "--", "->", "/", "/*", "*/", "*", "$a", ":", "@", "#", "\n", "\r\n", " ", " ",
        "\0", "\u{b}", "\u{feff}", "é", "\u{ff57}", ".",
    ];
    proptest::collection::vec(proptest::sample::select(TOKENS), 0..40).prop_map(|tokens| tokens.concat())
}

/// The variable `FUZZ` multiplies the number of cases.
fn config() -> ProptestConfig {
    let usual = ProptestConfig::default();
    let times = std::env::var("FUZZ").ok().and_then(|times| times.parse().ok()).unwrap_or(1);
    ProptestConfig { cases: usual.cases.saturating_mul(times), ..usual }
}

proptest! {
    #![proptest_config(config())]

    /// The statements cover the text, and the rest contains no statement.
    #[test]
    fn nothing_of_a_text_is_lost(text in prop_oneof![almost_sql(), any::<String>()]) {
        let mut end = 0;
        for statement in statements(&text) {
            prop_assert_eq!(texts(&text[end..statement.offset]).len(), 0);
            prop_assert_eq!(statement.line, 1 + text[..statement.offset].matches('\n').count());
            end = statement.offset + statement.text.len();
            prop_assert_eq!(&text[statement.offset..end], statement.text);
            // Splitting a statement again returns the same statement.
            prop_assert_eq!(texts(statement.text), [statement.text]);
        }
        prop_assert_eq!(texts(&text[end..]).len(), 0);
    }

    /// Without triggers, and without what the tokenizer reads differently: NUL, the vertical tab, and parameters with
    /// `#` or parentheses.
    #[test]
    fn the_splitter_and_the_tokenizer_see_the_same_semicolons(text in almost_sql()) {
        let text = text.replace(['\0', '\u{b}', '#', '('], " ").replace("TRIGGER", "TABLE");
        let all: Vec<_> = tokens::tokens(&text).collect();
        let starts = all.split(|(_, token)| *token == ";").filter_map(|statement| Some(statement.first()?.0));
        let found: Vec<_> = statements(&text).map(|statement| statement.offset).collect();
        prop_assert_eq!(found, starts.collect::<Vec<_>>());
    }

    #[test]
    fn parts_of_any_size_give_the_same_statements(
        bytes in prop_oneof![almost_sql().prop_map(String::into_bytes), proptest::collection::vec(any::<u8>(), 0..200)],
        part in 1_usize..20,
    ) {
        prop_assert_eq!(spans(&bytes, part), spans(&bytes, usize::MAX / 2));
    }
}
