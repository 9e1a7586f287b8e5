//! Binds named parameters to their positions in a statement. The statement's tables need not exist.

use std::collections::BTreeMap;

use rusqlite::ToSql;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::Error;
use super::parameters::{Parameters, places, value};
use super::round_trip::changed_fields;
use super::serialize::to_fields;
use super::value::Value;

/// Values for a statement's named parameters: `:name`, `@name` or `$name`. Names include the prefix character.
///
/// Closures can also use `rusqlite::named_params!`. Async handlers and hooks cannot, because it is not `Send`.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::{Database, Error, Named};
///
/// async fn add(database: &Database, name: &str, zone: i64) -> Result<u64, Error> {
///     let values = Named::new().bind(":name", name)?.bind(":zone", zone)?;
///     database.execute("INSERT INTO hosts (name, zone) VALUES (:name, :zone)", values).await
/// }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Named {
    /// The statement must use each of these.
    bound: BTreeMap<String, Value>,
    /// By name, without a prefix character.
    fields: BTreeMap<String, Value>,
    /// The fields that the statement must not use, because a query would not read them back.
    changed: Vec<String>,
}

impl Named {
    /// Creates an empty set of parameters.
    pub fn new() -> Named {
        Named::default()
    }

    /// Creates parameters from the fields of a struct or a map: the field `zone` supplies `:zone`. The statement need
    /// not use every field, and [`bind`](Named::bind) can add or replace values.
    ///
    /// The values are stored so that [`from_row`](crate::from_row) reads them back: `None` as NULL, a `bool` as 0 or 1,
    /// an enum as its variant's name, a `Vec<u8>` as a blob, and other sequences, maps and structs as JSON. A field
    /// that serde skips supplies no value.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// use microcluster::db::{Database, Error, Named};
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Host {
    ///     name: String,
    ///     labels: Vec<String>,
    /// }
    ///
    /// async fn add(database: &Database, host: &Host) -> Result<u64, Error> {
    ///     database.execute("INSERT INTO hosts (name, labels) VALUES (:name, :labels)", Named::of(host)?).await
    /// }
    /// ```
    ///
    /// A `[u8; N]` is stored as JSON; to match a blob, use a `Vec<u8>`. As in JSON, `Some(None)` is stored as NULL.
    ///
    /// A list is bound as JSON, so match its elements with `IN (SELECT value FROM json_each(:labels))`; `IN (:labels)`
    /// matches nothing.
    ///
    /// # Errors
    /// If `row` is no struct or map, or a field is a NaN, an integer beyond SQLite's range, or an enum variant with
    /// data.
    ///
    /// A column does not say whether its text is JSON or its integer a `bool`, so the field's type has to. A statement
    /// therefore fails if it uses a `bool`, sequence, map or struct inside a `serde_json::Value`, an untagged or
    /// internally tagged enum, or a `#[serde(flatten)]` field. Store such a value in a `String`.
    #[doc(alias("serde", "serialize"))]
    pub fn of<T: Serialize + DeserializeOwned>(row: &T) -> Result<Named, Error> {
        let fields = to_fields(row)?;
        let changed = changed_fields::<T>(&fields);
        let fields = fields.into_iter().map(|(name, field)| (name, field.value)).collect();
        Ok(Named { bound: BTreeMap::new(), fields, changed })
    }

    /// Binds a value to a parameter name.
    ///
    /// # Errors
    /// If the value cannot be converted to a SQLite type.
    pub fn bind(mut self, name: impl Into<String>, parameter: impl ToSql) -> Result<Named, Error> {
        self.bound.insert(name.into(), value(&parameter)?);
        Ok(self)
    }
}

impl Parameters for Named {
    fn into_values(mut self, sql: &str) -> Result<Vec<Value>, Error> {
        let wrong = |message| Error::Sql { message };
        let values = places(sql).into_iter().enumerate().map(|(index, name)| {
            let name =
                name.ok_or_else(|| wrong(format!("the parameter {} of the statement has no name", index + 1)))?;
            if let Some(value) = self.bound.remove(name) {
                return Ok(value);
            }
            let field = &name[1..];
            if self.changed.iter().any(|changed| changed == field) {
                return Err(wrong(format!(
                    "the field {field:?} cannot be bound: its type would not read the stored value back; store it in a \
                     String with serde_json::to_string, or move it out of a flattened struct"
                )));
            }
            self.fields.get(field).cloned().ok_or_else(|| wrong(format!("there is no value for the parameter {name}")))
        });
        let values = values.collect::<Result<_, _>>()?;
        match self.bound.into_keys().next() {
            None => Ok(values),
            Some(name) => Err(wrong(format!("the statement has no parameter {name}"))),
        }
    }
}

/// The output of `rusqlite::named_params!`.
impl Parameters for &[(&str, &dyn ToSql)] {
    fn into_values(self, sql: &str) -> Result<Vec<Value>, Error> {
        let named = self.iter().map(|(name, parameter)| Ok(((*name).to_owned(), value(parameter)?)));
        Named { bound: named.collect::<Result<_, Error>>()?, ..Named::default() }.into_values(sql)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rusqlite::Connection;

    use super::*;

    /// The parameters that SQLite finds; `None` if the statement does not compile.
    fn compiled(sql: &str) -> Option<Vec<Option<String>>> {
        let db = Connection::open_in_memory().unwrap();
        let statement = db.prepare(sql).ok()?;
        let name = |index| statement.parameter_name(index).filter(|name| !name.starts_with('?')).map(str::to_owned);
        Some((1..=statement.parameter_count()).map(name).collect())
    }

    fn found(sql: &str) -> Vec<Option<String>> {
        places(sql).into_iter().map(|name| name.map(str::to_owned)).collect()
    }

    #[test]
    fn finds_the_same_parameters_as_sqlite() {
        for sql in [
            "SELECT 1",
            "SELECT :a, @b, $c, :a, $c",
            "SELECT ?, :a, ?5, :b, ?",
            "SELECT ?3, ?1, :a",
            "SELECT ':a', \":b\", ':a'':b', :c AS \":d\"",
            "SELECT `:a`, [:b], :c FROM (SELECT 1 AS ':a', 2 AS ':b')",
            "SELECT 1 -- :a\n, :b /* :c ' */, :d /* :e",
            "SELECT :größe, $a::b, $c(d), :e(",
            "SELECT x'00', 1e5, :a2, a$b FROM (SELECT 1 AS a$b)",
            "SELECT :a FROM (SELECT 1) WHERE 1 <> :b AND 2-:c - -1",
        ] {
            if let Some(expected) = compiled(sql) {
                assert_eq!(found(sql), expected, "{sql}");
            }
        }
        assert_eq!(found("INSERT INTO nowhere VALUES (:a, :b)"), [Some(":a".into()), Some(":b".into())]);
    }

    /// The comparisons cannot be counted, but a search of all earlier names would make 10^11 of them.
    #[test]
    fn finding_the_names_takes_linear_time() {
        let sql: String = (0..450_000).map(|number| format!(":p{number},")).collect();
        let (done, found) = std::sync::mpsc::channel();
        std::thread::spawn(move || done.send(places(&sql).len()));
        assert_eq!(found.recv_timeout(std::time::Duration::from_secs(30)), Ok(450_000));
    }

    proptest! {
        /// Statements that do not compile must not cause a panic.
        #[test]
        fn finds_the_same_parameters_as_sqlite_in_any_statement(
            parts in proptest::collection::vec(
                prop_oneof![
                    Just(":a"), Just("$b"), Just("@c"), Just("?"), Just("?2"), Just("'"), Just("\""),
                    Just("':x'"), Just("[:y]"),
                    Just("/*"), Just("*/"), Just("--"), Just("\n"), Just(","), Just("1"), Just("("), Just(")"),
                    Just("::"), Just("ß"), Just(" "), Just("-"), Just("x"),
                ],
                0..12,
            ),
        ) {
            let sql = format!("SELECT {}", parts.concat());
            let found = found(&sql);
            if let Some(expected) = compiled(&sql) {
                prop_assert_eq!(found, expected, "{}", sql);
            }
        }
    }

    #[test]
    fn the_fields_of_a_struct_are_stored_as_queries_read_them() {
        #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
        enum Status {
            Up,
            Since(i64),
        }
        #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
        struct Host {
            cores: u64,
            status: Status,
            zone: Option<String>,
            is_virtual: bool,
            key: Vec<u8>,
            disks: Vec<u16>,
            labels: Option<BTreeMap<String, bool>>,
        }
        let labels = Some([("new".to_owned(), true)].into());
        let host =
            Host { cores: 8, status: Status::Up, zone: None, is_virtual: true, key: vec![], disks: vec![], labels };
        let names = ["cores", "status", "zone", "is_virtual", "key", "disks", "labels"].map(String::from);
        let values = Named::of(&host).unwrap().into_values(&format!("SELECT :{}", names.join(", :"))).unwrap();
        assert_eq!(values[..4], [8.into(), "Up".into(), Value::Null, 1.into()]);
        assert_eq!(values[4..], [Value::Blob(vec![]), "[]".into(), r#"{"new":true}"#.into()]);
        assert_eq!(crate::entry::deserialize::from_values::<Host>(&names, &values).unwrap(), host);

        let host = Host { key: vec![0, 255], ..host };
        let replaced = Named::of(&host).unwrap().bind(":cores", 9).unwrap().into_values("SELECT @key, :cores").unwrap();
        assert_eq!(replaced, [Value::Blob(vec![0, 255]), 9.into()]);
        let host = Host { cores: u64::MAX, ..host };
        assert!(Named::of(&host).unwrap_err().to_string().contains(r#"the field "cores" cannot be bound"#));
        let host = Host { cores: 1, status: Status::Since(7), ..host };
        assert!(Named::of(&host).unwrap_err().to_string().contains("Status::Since has data"));
        assert!(Named::of(&[1, 2]).unwrap_err().to_string().contains("a struct or a map"));
    }

    #[test]
    fn errors_name_missing_and_unknown_parameters() {
        let named = || Named::new().bind(":a", 1).unwrap().bind(":b", "x").unwrap();
        assert_eq!(named().into_values("SELECT :b, :a, :b").unwrap(), [Value::Text("x".into()), Value::Integer(1)]);
        for (sql, part) in [("SELECT :a", ":b"), ("SELECT :a, :b, :c", ":c"), ("SELECT :a, :b, ?", "3")] {
            let error = named().into_values(sql).unwrap_err().to_string();
            assert!(error.contains(part), "{sql}: {error}");
        }
        let zone = 7_i64;
        assert_eq!(rusqlite::named_params! {":zone": zone}.into_values("SELECT :zone").unwrap(), [Value::Integer(7)]);
    }
}
