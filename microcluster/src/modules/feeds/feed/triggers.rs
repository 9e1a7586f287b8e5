//! The triggers that record a table's changes. They are ordinary SQL, so every member applies them identically.
//!
//! SQLite fires no delete trigger for a row that a `REPLACE` removes. A BEFORE trigger therefore notes the rows that
//! conflict with the new one, and the AFTER trigger reports those that no longer exist. An `INSERT` runs these
//! triggers only after a conflict, and an `UPDATE` only if it sets a column that identifies rows.

use super::table::{FeedColumn, FeedTable, literal};
use crate::db::{Level, identifier};

/// A put of a row with longer values has no row: read it from its table.
const ROW_BYTES_MAX: usize = 1 << 20;
/// The notes that stay of earlier writes. A note stays if a statement ignored the conflict, or if another trigger
/// writes to the same table in the middle of a statement.
const NOTES_MAX: usize = 16;
/// The time of the log entry, in milliseconds since 1970.
const NOW: &str = "CAST(round(unixepoch('subsec') * 1000) AS INTEGER)";

/// The form of the triggers. A later release that writes other triggers adds a higher number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// Only for 0.2.0: every write looks for replaced rows. That release maintains no other form.
    Combined = 1,
    Split = 2,
}

impl Form {
    pub fn of(cluster: &Level) -> Form {
        if cluster.internal >= Level::EXACT_GUARDS { Form::Split } else { Form::Combined }
    }
}

/// One trigger.
#[derive(Debug)]
pub(super) struct Trigger {
    pub name: String,
    pub sql: String,
}

/// What the triggers of a feed write to.
pub(super) struct Names {
    /// The table of the changes.
    pub changes: String,
    /// The table of the notes.
    pub notes: String,
    /// What the names of all triggers begin with.
    pub prefix: String,
}

impl Names {
    pub fn new(feed: &str) -> Names {
        let changes = format!("feed_{feed}");
        Names { notes: format!("{changes}:replaced"), prefix: format!("{changes}:"), changes }
    }

    /// All triggers of a table, in the order of their creation. `stamp` is a comment in each.
    pub fn triggers(&self, table: &FeedTable, form: Form, stamp: &str) -> Vec<Trigger> {
        let writer = Writer { names: self, table, form };
        let parts = match form {
            Form::Combined => writer.combined(),
            Form::Split => writer.split(),
        };
        let trigger = |Part { name, event, condition, statements }| {
            let name = format!("{}{}:{name}", self.prefix, table.name);
            let sql = format!(
                "CREATE TRIGGER {} {event} ON {}{} BEGIN {stamp}\n{};\nEND",
                identifier(&name),
                identifier(&table.name),
                condition.map(|condition| format!(" WHEN {condition}")).unwrap_or_default(),
                statements.join(";\n")
            );
            Trigger { name, sql }
        };
        parts.into_iter().filter(|part| !part.statements.is_empty()).map(trigger).collect()
    }
}

/// What distinguishes the triggers of a table. One without statements is not created.
struct Part {
    name: &'static str,
    event: String,
    condition: Option<String>,
    statements: Vec<String>,
}

impl Part {
    fn new(name: &'static str, event: &str, statements: &[Vec<String>]) -> Part {
        Part { name, event: event.to_owned(), condition: None, statements: statements.concat() }
    }
}

struct Writer<'a> {
    names: &'a Names,
    table: &'a FeedTable,
    form: Form,
}

impl Writer<'_> {
    /// SQLite fires the newest trigger first, so the deletions precede the put.
    fn split(&self) -> Vec<Part> {
        let (notes, table) = (identifier(&self.names.notes), identifier(&self.table.name));
        let update = match &self.table.identifying_columns {
            Some(columns) => format!("UPDATE OF {}", list(columns.iter().map(|column| identifier(column)))),
            None => "UPDATE".to_owned(),
        };
        let has_notes = format!("EXISTS (SELECT 1 FROM {notes} WHERE table_name = {})", literal(&self.table.name));
        let conflicts = self.table.conflicts.iter();
        let conflicts: String = conflicts.map(|it| format!(" OR EXISTS (SELECT 1 FROM {table} WHERE {it})")).collect();
        // An upsert has noted the row that it updates. Each such note would slow down all later writes.
        let settles = self.table.has_unique_conflicts && !self.table.has_triggers;
        let settled = Vec::from_iter(settles.then(|| self.forget(&self.key("NEW"))));
        let before_insert = Part::new("before insert", "BEFORE INSERT", &[self.note()]);
        let replace = Part::new("replace", "AFTER INSERT", &[self.replaced(&self.key("NEW"))]);
        vec![
            Part { condition: Some(format!("{has_notes}{conflicts}")), ..before_insert },
            Part::new("before update", &format!("BEFORE {update}"), &[self.load_new_row(), self.note()]),
            Part::new("insert", "AFTER INSERT", &[vec![self.put()], self.note_written()]),
            Part { condition: Some(has_notes), ..replace },
            Part::new("update", "AFTER UPDATE", &[settled, vec![self.put()]]),
            Part::new("rekey", &format!("AFTER {update}"), &[self.rekeyed(), self.note_written()]),
            Part::new("delete", "AFTER DELETE", &[self.deleted()]),
        ]
    }

    /// Only for 0.2.0: the exact text of its triggers.
    fn combined(&self) -> Vec<Part> {
        let put = [vec![self.put()], self.note_written()].concat();
        vec![
            Part::new("before insert", "BEFORE INSERT", &[self.note()]),
            Part::new("before update", "BEFORE UPDATE", &[self.note()]),
            Part::new("insert", "AFTER INSERT", &[self.replaced(&self.key("NEW")), put.clone()]),
            Part::new("update", "AFTER UPDATE", &[self.rekeyed(), put]),
            Part::new("delete", "AFTER DELETE", &[self.deleted()]),
        ]
    }

    fn has_notes(&self) -> bool {
        !self.table.conflicts.is_empty()
    }

    /// Reports the rows that a write of the rows with these keys has replaced.
    fn replaced(&self, keys: &str) -> Vec<String> {
        if self.has_notes() { [vec![self.forget(keys)], self.report_replaced()].concat() } else { Vec::new() }
    }

    /// Reports the rows that an update has replaced, and the row's earlier key.
    fn rekeyed(&self) -> Vec<String> {
        let (old, new) = (self.key("OLD"), self.key("NEW"));
        let mut statements = self.replaced(&format!("{old}, {new}"));
        statements.push(format!("{} WHERE {old} IS NOT {new}", self.delete(&old)));
        statements
    }

    fn deleted(&self) -> Vec<String> {
        let old = self.key("OLD");
        self.has_notes().then(|| self.forget(&old)).into_iter().chain([self.delete(&old)]).collect()
    }

    /// A trigger of the application may have written this row after an outer write has noted the rows in its way.
    fn note_written(&self) -> Vec<String> {
        Vec::from_iter((self.has_notes() && self.table.has_triggers).then(|| self.note_row("NEW")))
    }

    fn put(&self) -> String {
        format!(
            "INSERT INTO {} (at, kind, table_name, key, row) SELECT {NOW}, 'put', {}, {}, {}",
            identifier(&self.names.changes),
            literal(&self.table.name),
            self.key("NEW"),
            self.row()
        )
    }

    fn delete(&self, key: &str) -> String {
        format!(
            "INSERT INTO {} (at, kind, table_name, key) SELECT {NOW}, 'delete', {}, {key}",
            identifier(&self.names.changes),
            literal(&self.table.name),
        )
    }

    /// SQLite computes the generated columns of a `BEFORE UPDATE` trigger as if each unchanged column that no trigger
    /// names were NULL.
    fn load_new_row(&self) -> Vec<String> {
        let columns = self.table.columns.iter().map(|column| format!("NEW.{}", identifier(&column.name)));
        Vec::from_iter(self.table.identifying_columns.is_none().then(|| format!("SELECT {}", list(columns))))
    }

    /// Notes the rows in the way of `NEW`, after those of the writes before it were reported.
    fn note(&self) -> Vec<String> {
        if !self.has_notes() {
            return Vec::new();
        }
        let (notes, table) = (identifier(&self.names.notes), identifier(&self.table.name));
        let mut statements = self.report_replaced();
        statements.push(format!("DELETE FROM {notes} WHERE rowid <= (SELECT max(rowid) FROM {notes}) - {NOTES_MAX}"));
        let conflicts = self.table.conflicts.iter();
        statements.extend(conflicts.map(|conflict| format!("{} FROM {table} WHERE {conflict}", self.note_row(&table))));
        statements
    }

    /// Notes one row, as a statement that a `FROM` can follow.
    fn note_row(&self, row: &str) -> String {
        let key = self.table.key.iter().enumerate();
        let (numbers, values): (Vec<String>, Vec<String>) =
            key.map(|(at, column)| (format!("k{}", at + 1), format!("{row}.{}", identifier(&column.name)))).unzip();
        format!(
            "INSERT INTO {} (table_name, key, {}) SELECT {}, {}, {}",
            identifier(&self.names.notes),
            numbers.join(", "),
            literal(&self.table.name),
            self.key(row),
            values.join(", "),
        )
    }

    /// Forgets the notes of keys whose changes are reported in another way.
    fn forget(&self, keys: &str) -> String {
        let (notes, table) = (identifier(&self.names.notes), literal(&self.table.name));
        format!("DELETE FROM {notes} WHERE table_name = {table} AND key IN ({keys})")
    }

    /// Reports each noted row once that is not in the table any more.
    fn report_replaced(&self) -> Vec<String> {
        let (notes, table) = (identifier(&self.names.notes), identifier(&self.table.name));
        // The first comparison uses an index. The second one tells apart what is equal by the collation alone.
        let same = self.table.key.iter().enumerate();
        let same: Vec<String> =
            same.map(|(at, column)| format!("{table}.{} IS {notes}.k{}", identifier(&column.name), at + 1)).collect();
        let gone = format!(
            "{notes}.table_name = {} AND NOT EXISTS (SELECT 1 FROM {table} WHERE {} AND {} = {notes}.key)",
            literal(&self.table.name),
            same.join(" AND "),
            self.key(&table),
        );
        let report = self.delete(&format!("{notes}.key"));
        vec![
            format!("{report} FROM {notes} WHERE {gone} GROUP BY {notes}.key ORDER BY min({notes}.rowid)"),
            format!("DELETE FROM {notes} WHERE {gone}"),
        ]
    }

    /// The key of a row as JSON: a value, or a list of the values of several columns.
    fn key(&self, row: &str) -> String {
        match &self.table.key[..] {
            [column] => format!("json_quote({})", self.value(row, column)),
            columns => format!("json_array({})", list(columns.iter().map(|column| self.value(row, column)))),
        }
    }

    fn row(&self) -> String {
        let columns = &self.table.columns;
        let fields = columns.iter().map(|column| format!("{}, {}", literal(&column.name), self.value("NEW", column)));
        let row = format!("json_object({})", list(fields));
        let long = columns.iter().filter(|column| column.is_long);
        let lengths: Vec<String> =
            long.map(|column| format!("ifnull(octet_length(NEW.{}), 0)", identifier(&column.name))).collect();
        if lengths.is_empty() {
            return row;
        }
        format!("CASE WHEN {} <= {ROW_BYTES_MAX} THEN {row} END", lengths.join(" + "))
    }

    /// A value for a JSON function, as the daemon's API writes values: a blob as `x'00ff'`, an infinite number as
    /// `Inf`, and a real with all its digits.
    fn value(&self, row: &str, column: &FeedColumn) -> String {
        let value = format!("{row}.{}", identifier(&column.name));
        let blob = format!("'x''' || lower(hex({value})) || ''''");
        if self.form == Form::Split && column.blobs && !column.reals {
            // Blobs sort after all other values, and a comparison is cheaper than a call.
            return format!("CASE WHEN {value} >= x'' THEN {blob} ELSE {value} END");
        }
        let mut cases = String::new();
        if column.blobs {
            cases.push_str(&format!(" WHEN 'blob' THEN {blob}"));
        }
        if column.reals {
            cases.push_str(&format!(
                " WHEN 'real' THEN CASE WHEN abs({value}) = 9e999 THEN iif({value} > 0, 'Inf', '-Inf') \
                 WHEN CAST(format('%!.15g', {value}) AS REAL) = {value} THEN {value} \
                 ELSE json(format('%!.17g', {value})) END"
            ));
        }
        if cases.is_empty() { value } else { format!("CASE typeof({value}){cases} ELSE {value} END") }
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
