//! Binds named parameters to their positions in a statement. The statement's tables need not exist.

use std::collections::BTreeMap;

use rusqlite::ToSql;
use serde::Serialize;

use super::error::Error;
use super::parameters::{Parameters, places, value};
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
    /// that serde skips supplies no value. A few types [are exceptions](#types-that-do-not-return-as-they-were-stored).
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// use microcluster::db::{Database, Error, Named};
    ///
    /// #[derive(serde::Serialize)]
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
    /// # Types that do not return as they were stored
    /// A column does not say whether its text is JSON, so only a field's type can. These types give no such hint, or
    /// lose a distinction in the column:
    ///
    /// | type | is read back as |
    /// |---|---|
    /// | `serde_json::Value` | a string for an object or an array, and a number for a `bool` |
    /// | an untagged enum | the first variant that accepts a string or number, which may be another one |
    /// | an internally or adjacently tagged enum | an error |
    /// | a `bool`, sequence, map or struct inside a `#[serde(flatten)]` field | an error |
    /// | `Some(None)`, `Some(())`, a NaN | NULL, which only an `Option` accepts |
    ///
    /// Store the first three in a `String` with `serde_json::to_string`, and move the fields of a flattened struct into
    /// its parent. A `[u8; N]` returns unchanged, but is stored as JSON. To match a blob, use a `Vec<u8>`.
    ///
    /// # Errors
    /// If `row` is no struct or map, if an integer exceeds SQLite's range, or if a field is an enum variant with data.
    #[doc(alias("serde", "serialize"))]
    pub fn of(row: &(impl Serialize + ?Sized)) -> Result<Named, Error> {
        Ok(Named { bound: BTreeMap::new(), fields: to_fields(row)? })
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
            let value = self.bound.remove(name).or_else(|| self.fields.get(&name[1..]).cloned());
            value.ok_or_else(|| wrong(format!("there is no value for the parameter {name}")))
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
        Named { bound: named.collect::<Result<_, Error>>()?, fields: BTreeMap::new() }.into_values(sql)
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
    fn the_documented_exceptions_do_not_return_as_they_were_stored() {
        use serde::Deserialize;
        use serde_json::json;

        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Cell<T> {
            value: T,
        }
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        #[serde(untagged)]
        enum Untagged {
            One(String),
            Many(Vec<u16>),
        }
        #[derive(Debug, Serialize, Deserialize)]
        #[serde(tag = "type")]
        enum Tagged {
            Email { to: String },
        }
        #[derive(Debug, Serialize, Deserialize)]
        struct Flattened {
            #[serde(flatten)]
            cell: Cell<bool>,
        }
        fn read_back<T: Serialize + serde::de::DeserializeOwned>(row: T) -> Option<T> {
            let values = Named::of(&row).unwrap().into_values("SELECT :value").unwrap();
            crate::entry::deserialize::from_values(&["value".to_owned()], &values).ok()
        }
        assert_eq!(read_back(Cell { value: json!([1]) }).unwrap().value, json!("[1]"));
        assert_eq!(read_back(Cell { value: json!(true) }).unwrap().value, json!(1));
        assert_eq!(read_back(Cell { value: Untagged::Many(vec![1]) }).unwrap().value, Untagged::One("[1]".into()));
        assert!(read_back(Cell { value: Tagged::Email { to: String::new() } }).is_none());
        assert!(read_back(Flattened { cell: Cell { value: true } }).is_none());
        assert_eq!(read_back(Cell { value: Some(None::<i64>) }).unwrap().value, None);
        assert_eq!(read_back(Cell { value: [1_u8, 2] }).unwrap().value, [1, 2]);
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
