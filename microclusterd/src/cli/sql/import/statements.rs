//! The second pass over a CSV file: generates an SQL script that keeps each row on its original line.

use std::fs::File;
use std::io::{self, Read};

use super::survey::{Records, Survey};
use super::{Csv, identifier};

/// The statements that add the rows, as a text that is read.
pub(super) struct Statements {
    records: Records,
    /// The beginning of each statement, up to the values.
    insert: String,
    empty: &'static str,
    text: Vec<u8>,
    /// How many bytes of `text` are read.
    at: usize,
    /// The line on which `text` ends.
    line: u64,
}

impl Statements {
    /// From the beginning of `file`. `is_new` if the table does not exist yet.
    pub fn new(file: File, survey: Survey, options: &Csv, table: &str, is_new: bool) -> anyhow::Result<Statements> {
        let table = identifier(table);
        let names: Vec<String> = survey.columns.iter().map(|column| identifier(&column.name)).collect();
        let mut text = String::new();
        if is_new {
            let columns = names.iter().zip(&survey.columns).map(|(name, column)| format!("{name} {}", column.kind));
            text = format!("CREATE TABLE {table} ({});", columns.collect::<Vec<_>>().join(", "));
        }
        let mut records = survey.records(file)?;
        if !options.no_header {
            records.next()?;
        }
        Ok(Statements {
            insert: format!("INSERT INTO {table} ({}) VALUES (", names.join(", ")),
            empty: if options.empty_text { "''" } else { "NULL" },
            line: 1 + text.matches('\n').count() as u64,
            text: text.into_bytes(),
            at: 0,
            records,
        })
    }

    /// Writes the statement for the next row; `false` after the last.
    fn write_next(&mut self) -> anyhow::Result<bool> {
        while self.records.next()? {
            if self.records.cells.iter().all(str::is_empty) {
                continue;
            }
            let mut text = "\n".repeat(usize::try_from(self.records.line.saturating_sub(self.line))?);
            text.push_str(&self.insert);
            for (index, cell) in self.records.cells.iter().enumerate() {
                text.push_str(if index > 0 { ", " } else { "" });
                match cell {
                    "" => text.push_str(self.empty),
                    cell => text.extend(["'", &cell.replace('\'', "''"), "'"]),
                }
            }
            text.push_str(");");
            self.line += text.matches('\n').count() as u64;
            (self.text, self.at) = (text.into_bytes(), 0);
            return Ok(true);
        }
        Ok(false)
    }
}

impl Read for Statements {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.at == self.text.len() && !self.write_next().map_err(io::Error::other)? {
            return Ok(0);
        }
        let length = buffer.len().min(self.text.len() - self.at);
        buffer[..length].copy_from_slice(&self.text[self.at..self.at + length]);
        self.at += length;
        Ok(length)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::io::{Seek, Write};

    use super::super::survey::Column;
    use super::*;

    fn column(name: &str, kind: &str) -> Column {
        Column { name: name.to_owned(), kind: kind.to_owned() }
    }

    /// The SQL text for a file, or the error.
    fn imported(bytes: &[u8], options: &Csv, existing: Option<&[Column]>) -> Result<String, String> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes).unwrap();
        file.rewind().unwrap();
        let survey = Survey::of(&file, options, "t", existing).map_err(|error| error.to_string())?;
        file.rewind().unwrap();
        let mut text = String::new();
        Statements::new(file, survey, options, "t", existing.is_none()).unwrap().read_to_string(&mut text).unwrap();
        Ok(text.replace("INSERT INTO \"t\"", "+"))
    }

    #[test]
    fn a_new_table_gets_types_that_keep_the_values() {
        let csv = "id,name,zip,price,version,ratio,since\n1,it's,00501,1.50,1.9,0.25,2026-01-02\n\
                   -22,\"a, \"\"b\"\"\",10115,12.00,1.10,3,\n";
        let text = imported(csv.as_bytes(), &Csv::default(), None).unwrap();
        let columns = "(\"id\", \"name\", \"zip\", \"price\", \"version\", \"ratio\", \"since\")";
        assert_eq!(
            text,
            format!(
                "CREATE TABLE \"t\" (\"id\" INTEGER, \"name\" TEXT, \"zip\" TEXT, \"price\" REAL, \"version\" TEXT, \
                 \"ratio\" REAL, \"since\" TEXT);\n\
                 + {columns} VALUES ('1', 'it''s', '00501', '1.50', '1.9', '0.25', '2026-01-02');\n\
                 + {columns} VALUES ('-22', 'a, \"b\"', '10115', '12.00', '1.10', '3', NULL);"
            )
        );
    }

    #[test]
    fn files_of_other_programs_give_the_same_rows() {
        let expected = imported(b"a,b\n1,x\n2,\n", &Csv::default(), None).unwrap();
        let utf16: Vec<u8> = "\u{feff}a\tb\r\n1\tx\r\n2\t\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [
            &b"a;b\r\n1;x\r\n2;\r\n"[..],
            b"\xef\xbb\xbfa,b\n1,x\n2,\n",
            b"\"a\"|\"b\"\n\"1\"|\"x\"\n\"2\"|\"\"",
            b"a,b\n1,x\n2,\n,\n",
            &utf16,
        ] {
            assert_eq!(imported(bytes, &Csv::default(), None).as_deref(), Ok(&*expected), "{bytes:?}");
        }
        let marked = imported(b"sep=;\na;b\n1;x\n", &Csv::default(), None).unwrap();
        assert!(marked.ends_with(";\n\n+ (\"a\", \"b\") VALUES ('1', 'x');"), "{marked}");
    }

    #[test]
    fn each_row_is_on_its_line_of_the_file() {
        let csv = b"a,b\n1,\"two\nlines\"\n\n4,y\n";
        let text =
            imported(csv, &Csv::default(), Some(&[column("A", "INT"), column("b", ""), column("c", "")])).unwrap();
        assert_eq!(text, "\n+ (\"A\", \"b\") VALUES ('1', 'two\nlines');\n\n+ (\"A\", \"b\") VALUES ('4', 'y');");
        let options = Csv { no_header: true, empty_text: true, ..Csv::default() };
        let text = imported(b"1,", &options, Some(&[column("a", "INT"), column("b", "")])).unwrap();
        assert_eq!(text, "+ (\"a\", \"b\") VALUES ('1', '');");
    }

    #[test]
    fn a_file_that_is_not_clear_is_refused_with_the_next_step() {
        let existing = [column("id", "INTEGER"), column("price", "REAL")];
        for (csv, existing, expected) in [
            (&b"name;price,cent\n"[..], None, "--separator"),
            (b"1,x\n2,y\n", None, "--no-header"),
            (b"a,a\n", None, "two columns"),
            (b"People\nid,name\n1,x\n", None, "line 2: found 2 fields, expected 1"),
            (b"id,name\n1,M\xfcller\n", None, "line 2: the input is not UTF-8"),
            (b"id,cost\n1,2\n", Some(&existing[..]), "no column \"cost\", only id, price"),
            (b"id;price\n1;2,5\n", Some(&existing), "line 2: \"2,5\" is not a number"),
            (b"id;price\n1;2,5\n", None, "a number or a string"),
            (b"", None, "is empty"),
            (b"SQLite format 3\0", None, "SQLite file"),
        ] {
            let error = imported(csv, &Csv::default(), existing).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        let options = Csv { no_header: true, ..Csv::default() };
        assert!(imported(b"1,2\n", &options, None).unwrap_err().contains("create it first"));
        assert!(imported(b"1,2,3\n", &options, Some(&existing)).unwrap_err().contains("3 fields"));
    }
}
