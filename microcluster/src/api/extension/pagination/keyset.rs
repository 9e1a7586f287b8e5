//! Keyset pagination: reads the rows of a `SELECT` that follow a key.

use rusqlite::{Connection, Result, Row, params_from_iter};

use super::cursor::Cursor;
use crate::db::{Value, identifier};

/// A filtered `SELECT` in the order of its key.
pub(super) struct Keyset<'a> {
    pub connection: &'a Connection,
    pub select: &'a str,
    pub conditions: Vec<String>,
    /// Those of `select` and of `conditions`.
    pub parameters: Vec<Value>,
    /// The index and the quoted name of each column. There is at least one.
    pub key_columns: Vec<(usize, String)>,
    pub is_descending: bool,
}

/// The columns that `key` names; `None` if one is missing.
pub(super) fn key_columns(connection: &Connection, select: &str, key: &str) -> Result<Option<Vec<(usize, String)>>> {
    let statement = connection.prepare_cached(&format!("SELECT * FROM ({select}\n)"))?;
    let find = |name: &str| Some((statement.column_index(name).ok()?, identifier(name)));
    // The name of a single column can contain a comma.
    Ok(find(key).map(|column| vec![column]).or_else(|| key.split(',').map(str::trim).map(find).collect()))
}

impl Keyset<'_> {
    /// Passes at most `count` rows to `each`, and returns their keys. `after` has a value for each key column.
    pub fn scan(
        &self,
        after: Option<&[Value]>,
        count: usize,
        each: &mut dyn FnMut(&Row<'_>) -> Result<()>,
    ) -> Result<Vec<Vec<Value>>> {
        let direction = if self.is_descending { "DESC" } else { "ASC" };
        let order: Vec<_> = self.key_columns.iter().map(|(_, name)| format!("{name} {direction}")).collect();
        let mut keys = Vec::new();
        for (range, bounds) in after.map_or_else(|| vec![("1".to_owned(), &[][..])], |key| self.ranges_after(key)) {
            let sql = format!("{} ORDER BY {} LIMIT {}", self.rows_where(&range), order.join(", "), count - keys.len());
            let mut statement = self.connection.prepare(&sql)?;
            let mut rows = statement.query(params_from_iter(self.parameters.iter().chain(bounds)))?;
            while let Some(row) = rows.next()? {
                each(row)?;
                let key = self.key_columns.iter().map(|(index, _)| row.get_ref(*index).map(Value::from));
                keys.push(key.collect::<Result<_>>()?);
            }
            if keys.len() == count {
                break;
            }
        }
        Ok(keys)
    }

    /// A cursor that leads from the row `last` to the next one; `None` if their keys are equal.
    ///
    /// Each form is tried out, because only SQLite knows the affinity and the collation of a column.
    pub fn cursor_between(&self, last: &[Value], following: &[Value]) -> Result<Option<Cursor>> {
        let continues = |key: &[Value]| self.scan(Some(key), 1, &mut |_| Ok(())).map(|keys| keys == [following]);
        let text = match last {
            _ if last == following => return Ok(None),
            [Value::Integer(number)] => Some(number.to_string()),
            [Value::Real(number)] => Some(number.to_string()),
            [Value::Text(text)] => Some(text.clone()),
            _ => None,
        };
        // As text, because 0.1.14 compares `after` that way.
        if let Some(text) = text
            && continues(&[Value::from(&text)])?
        {
            return Ok(Some(Cursor::Text(text)));
        }
        Ok(continues(last)?.then(|| Cursor::Typed(last.to_vec())))
    }

    /// The key that a cursor stands for.
    pub fn resolve(&self, cursor: &Cursor) -> Result<Vec<Value>> {
        let text = match cursor {
            Cursor::Typed(key) => return Ok(key.clone()),
            Cursor::Text(text) => text,
        };
        // SQLite converts text to a number for a table's column, but not for an expression.
        let real = || text.parse().ok().filter(|number: &f64| !number.is_nan()).map(Value::Real);
        Ok(vec![match text.parse().ok().map(Value::Integer).or_else(real) {
            Some(number) if self.is_numeric()? => number,
            _ => Value::from(text),
        }])
    }

    /// Whether no key is text or a blob. Those sort after all numbers.
    fn is_numeric(&self) -> Result<bool> {
        let sql = self.rows_where(&format!("{} >= ''", self.key_columns[0].1));
        Ok(!self.connection.prepare(&sql)?.exists(params_from_iter(&self.parameters))?)
    }

    /// The conditions for the rows after `key` in their order, each with its parameters.
    ///
    /// A comparison of row values would skip NULL, which sorts first. With `OR`, SQLite would not seek in an index.
    fn ranges_after<'k>(&self, key: &'k [Value]) -> Vec<(String, &'k [Value])> {
        let (mut ranges, mut prefix) = (Vec::new(), String::new());
        for (index, ((_, name), value)) in self.key_columns.iter().zip(key).enumerate() {
            let place = self.parameters.len() + index + 1;
            match (value, self.is_descending) {
                (Value::Null, false) => ranges.push((format!("{prefix}{name} IS NOT NULL"), &key[..index])),
                (Value::Null, true) => {}
                (_, false) => ranges.push((format!("{prefix}{name} > ?{place}"), &key[..=index])),
                (_, true) => {
                    ranges.push((format!("{prefix}{name} IS NULL"), &key[..index]));
                    ranges.push((format!("{prefix}{name} < ?{place}"), &key[..=index]));
                }
            }
            prefix += &format!("{name} IS ?{place} AND ");
        }
        ranges.reverse();
        ranges
    }

    fn rows_where(&self, range: &str) -> String {
        let conditions: Vec<&str> = self.conditions.iter().map(String::as_str).chain([range]).collect();
        format!("SELECT * FROM ({}\n) WHERE {}", self.select, conditions.join(" AND "))
    }
}
