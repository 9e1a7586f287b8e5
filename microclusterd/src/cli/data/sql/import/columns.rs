//! Maps the fields of a CSV file to the columns of an existing or a new table.

use anyhow::bail;
use serde_json::Value;

use super::records::{Cell, InputRecord};
use super::type_inference::{Profile, is_year};
use super::values::ColumnPurpose;
use crate::cli::data::sql::number::Number;

/// Selects the rows for [`TargetColumn::from_row`]. A `NOT NULL` column accepts NULL if it is the rowid, and may do so
/// if the table has a conflict clause or a trigger that skips rows.
pub(super) const COLUMNS: &str = r#"
    SELECT name, type, "notnull" OR pk, hidden, "notnull"
        AND (NOT pk OR EXISTS (SELECT 1 FROM pragma_index_list(?1) WHERE origin = 'pk'))
        AND NOT EXISTS (SELECT 1 FROM sqlite_schema WHERE tbl_name = ?1 COLLATE NOCASE AND (
            sql LIKE '%NULL%CONFLICT%IGNORE%' OR sql LIKE '%NULL%CONFLICT%REPLACE%' OR sql LIKE '%RAISE%IGNORE%'))
    FROM pragma_table_xinfo(?1) WHERE hidden != 1 ORDER BY cid"#;
/// The name that pandas gives its index in SQL.
const INDEX: &str = "index";
const OR_SKIP: &str = "or pass --skip-lines if this line is a title";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TargetColumn {
    pub name: String,
    pub declared_type: String,
    pub kind: ColumnPurpose,
    /// NOT NULL, or part of the primary key.
    pub is_required: bool,
    pub is_generated: bool,
    /// Whether inserting NULL certainly fails.
    pub rejects_null: bool,
}

impl TargetColumn {
    pub fn from_row(row: &[Value], is_strict: bool) -> TargetColumn {
        let text = |index: usize| {
            let value = row.get(index).map(|value| value.get("text").unwrap_or(value));
            value.and_then(Value::as_str).unwrap_or_default()
        };
        let flag = |index: usize| row.get(index).is_some_and(|value| *value != 0);
        let kind = ColumnPurpose::of(text(1), is_strict);
        TargetColumn {
            kind,
            is_required: flag(2),
            is_generated: flag(3),
            rejects_null: flag(4),
            ..TargetColumn::new(text(0), text(1))
        }
    }

    pub fn new(name: &str, declared_type: &str) -> TargetColumn {
        let (name, kind) = (name.to_owned(), ColumnPurpose::of(declared_type, false));
        TargetColumn {
            name,
            declared_type: declared_type.to_owned(),
            kind,
            is_required: false,
            is_generated: false,
            rejects_null: false,
        }
    }
}

/// The table that receives the rows.
#[derive(Debug, Clone, Copy)]
pub(super) struct TargetTable<'a> {
    pub name: &'a str,
    /// `None` if the import creates the table.
    pub columns: Option<&'a [TargetColumn]>,
}

impl TargetTable<'_> {
    /// The column for each field of the header; `None` for a field that is skipped. A new one has no type yet.
    pub fn map_header(
        &self,
        header: &InputRecord,
        profiles: &[Profile],
        notes: &mut Vec<String>,
    ) -> anyhow::Result<Vec<Option<TargetColumn>>> {
        let line = header.line;
        let has_index = name_of(&header.cells[0]).is_empty();
        let mut columns: Vec<Option<TargetColumn>> = Vec::new();
        for (position, (cell, profile)) in header.cells.iter().zip(profiles).enumerate() {
            let name = name_of(cell);
            let column = match (self.find(name), self.columns) {
                (Some(column), _) => Some(column),
                _ if name.is_empty() && profile.is_empty() => None,
                _ if name.is_empty() && position == 0 => self.index_column(profile, line, notes)?,
                _ if name.is_empty() => {
                    bail!("line {line}: field {} has values but no column name; add one, {OR_SKIP}", position + 1)
                }
                (None, Some(existing)) => {
                    let names: Vec<&str> = existing.iter().map(|column| column.name.as_str()).collect();
                    bail!(
                        "line {line}: the table {} has no column {name:?}, only {}; if this line is data, add \
                         --no-header, and if it is a title, --skip-lines",
                        self.name,
                        names.join(", ")
                    );
                }
                (None, None) if !has_index && is_data(cell, profile) => bail!(
                    "line {line}: {name:?} looks like data; quote it if it is a column name, pass --skip-lines if \
                     it is a title, or create the table {} and add --no-header",
                    self.name
                ),
                (None, None) => Some(TargetColumn::new(name, "")),
            };
            if let Some(column) = &column
                && columns.iter().flatten().any(|other| other.name.eq_ignore_ascii_case(&column.name))
            {
                bail!("line {line}: there are two columns named {:?}; rename one, {OR_SKIP}", column.name);
            }
            columns.push(column);
        }
        Ok(columns)
    }

    /// Whether the table has a column for this field of the header.
    pub fn has_column(&self, cell: &Cell) -> bool {
        self.find(name_of(cell)).is_some()
    }

    fn find(&self, name: &str) -> Option<TargetColumn> {
        let find = |name: &str| self.columns?.iter().find(|column| column.name.eq_ignore_ascii_case(name));
        find(name).or_else(|| find(name.trim())).cloned()
    }

    /// The column for an unnamed first field, in which pandas and R write the row labels.
    fn index_column(
        &self,
        profile: &Profile,
        line: usize,
        notes: &mut Vec<String>,
    ) -> anyhow::Result<Option<TargetColumn>> {
        let column = if self.columns.is_some() { self.find(INDEX) } else { Some(TargetColumn::new(INDEX, "")) };
        notes.push(match column {
            Some(_) => format!("Importing the unnamed first field into the column {INDEX}"),
            None if profile.has_only_digits() => "Skipping the row numbers in the unnamed first field".to_owned(),
            None => bail!("line {line}: field 1 has values but no column name; add one, {OR_SKIP}"),
        });
        Ok(column)
    }
}

fn name_of(cell: &Cell) -> &str {
    if cell.is_quoted { &cell.text } else { cell.text.trim() }
}

/// Whether a field of the first line suggests that the file has no header. A year is a name, unless years follow it.
fn is_data(cell: &Cell, profile: &Profile) -> bool {
    let name = name_of(cell);
    let is_number = Number::parse(name).is_some_and(|number| number.is_plain && !number.is_infinite());
    !cell.is_quoted && is_number && (!is_year(name) || profile.has_only_years())
}
