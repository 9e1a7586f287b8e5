//! Tests of chunking: no statement is lost, line numbers are correct, and PRAGMA settings carry over.
#![allow(clippy::unwrap_used)]

use super::*;

/// All chunks of a text that comes in parts of `part` bytes.
fn pieces(text: &[u8], part: usize, from_line: usize) -> anyhow::Result<Vec<Chunk>> {
    let mut pieces = Chunker::new(from_line);
    let mut found = Vec::new();
    for bytes in text.chunks(part) {
        pieces.push(bytes);
        while let Some(chunk) = pieces.next()? {
            found.push(chunk);
        }
        assert!(pieces.text.len() <= REQUEST_BYTES_MAX + 2 * part, "memory is bounded: {}", pieces.text.len());
    }
    pieces.end();
    while let Some(chunk) = pieces.next()? {
        found.push(chunk);
    }
    assert_eq!(pieces.next()?, None, "the last piece comes once");
    Ok(found)
}

fn refused(text: &[u8]) -> String {
    pieces(text, 1 << 20, 1).unwrap_err().to_string()
}

#[test]
fn chunks_of_a_dump_end_with_a_line_and_keep_its_settings() {
    let mut text = "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE t (a,\n b);\n".to_owned();
    let row = |index: usize| format!("INSERT INTO t VALUES ({index},'{}');", "x".repeat(500));
    for index in 0..5_000 {
        // Two on each line.
        text.push_str(&row(index));
        text.push_str(if index % 2 == 0 { " " } else { "\n" });
    }
    text.push_str("CREATE INDEX i ON t (a);\nCOMMIT;\n");
    let found = pieces(text.as_bytes(), 1 << 16, 1).unwrap();
    assert_eq!(found.len(), 3);
    let mut rows = 0;
    let mut line = 3;
    for chunk in &found {
        assert!(chunk.text.starts_with("PRAGMA foreign_keys=OFF;"), "{}", &chunk.text[..99]);
        assert!(!chunk.text.contains("BEGIN") && !chunk.text.contains("COMMIT"));
        assert!(chunk.text.len() < CHUNK_BYTES + 2_000);
        assert_eq!(chunk.first_line(), line, "a piece begins after the previous one");
        line = chunk.last_line() + 1;
        rows += chunk.text.matches("INSERT").count();
    }
    assert_eq!((rows, line), (5_000, 2_506));
    // The third statement of the first chunk is on its fourth line, as the one before has two.
    assert_eq!([1, 2, 3, 4, 5].map(|line| found[0].line(line)), [3, 4, 5, 5, 6]);
    // `from_line` skips statements, but not settings.
    let rest = pieces(text.as_bytes(), 1 << 16, found[2].first_line()).unwrap();
    assert_eq!(rest, found[2..]);
    assert_eq!(pieces(text.as_bytes(), 7, 1).unwrap(), found, "the size of the parts changes nothing");
}

#[test]
fn virtual_tables_come_last() {
    let text = "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nPRAGMA writable_schema=ON;
INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','f','f',0,'CREATE VIRTUAL TABLE f using fts5(title)');
CREATE TABLE IF NOT EXISTS 'f_data'(id INTEGER PRIMARY KEY, block BLOB);\nPRAGMA writable_schema=OFF;\nCOMMIT;\n";
    let found = pieces(text.as_bytes(), 1 << 20, 1).unwrap();
    assert_eq!(found.len(), 2);
    let begin = "PRAGMA foreign_keys=OFF;PRAGMA writable_schema=ON;CREATE TABLE IF NOT EXISTS 'f_data'";
    assert!(found[0].text.starts_with(begin), "{found:?}");
    assert!(found[1].text.starts_with("PRAGMA writable_schema=ON;INSERT INTO sqlite_schema("), "{found:?}");
    assert_eq!((found[1].first_line(), found[1].line(1)), (4, 4));
}

#[test]
fn remembers_that_foreign_keys_were_off() {
    for (text, were_off) in
        [("PRAGMA foreign_keys=OFF; PRAGMA foreign_keys=ON;", true), ("PRAGMA foreign_keys=ON;", false)]
    {
        let mut pieces = Chunker::new(1);
        pieces.push(text.as_bytes());
        pieces.end();
        assert_eq!(pieces.next().unwrap(), None);
        assert_eq!(pieces.foreign_keys_were_off(), were_off, "{text}");
    }
}

#[test]
fn rejections_name_the_line() {
    assert!(refused(b"SELECT 1;\n.mode csv\nSELECT 2;").starts_with("line 2: .mode"));
    assert!(refused(b"BEGIN;\nROLLBACK; -- due to errors\n").starts_with("line 2: the script ends with ROLLBACK"));
    let row = format!("INSERT INTO t VALUES ('{}');", "x".repeat(1 << 20));
    assert!(refused(row.repeat(17).as_bytes()).starts_with("line 1: more than 16 MiB of statements on one line"));
    let open = format!("SELECT 1;\nSELECT '{}", "x;\n".repeat(REQUEST_BYTES_MAX / 2));
    assert!(refused(open.as_bytes()).starts_with("line 2: the statement that starts here is longer than 16 MiB"));
    assert!(refused(open.as_bytes()).contains("microctl restore"));
}
