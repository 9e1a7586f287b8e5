//! Converts the caller's values to the parameters of a statement.

use std::collections::HashSet;
use std::num::TryFromIntError;

use rusqlite::{Connection, ParamsFromIter, Row, Statement, ToSql};

use super::error::Error;
use super::value::Value;
use crate::sql::tokens;

/// Values for `?1`, `?2`, …: `()`, an array, a tuple of up to eight values, or a vector of [`Value`]s. Each element
/// must implement rusqlite's [`ToSql`]. For more values, use [`params!`](crate::params) or
/// [`params_from_iter`](rusqlite::params_from_iter). For named parameters, use [`Named`](crate::Named), or
/// `rusqlite::named_params!` in a closure.
///
/// A `u64` or `usize` above `i64::MAX` fails with [`Error::Sql`], because SQLite's integers are signed. So does `$2`
/// before `$1`, because SQLite would bind them in that order.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as the parameters of an SQL statement",
    label = "pass a tuple such as `(name,)`, an array, or `()` for no parameters",
    note = "a tuple holds at most eight values; for more, pass a `Vec<db::Value>`, such as `vec![a.into(), b.into()]`",
    note = "each value must be a number, a string, a `Name`, a blob, an `Option` of one, or another \
            `rusqlite::ToSql` type"
)]
pub trait Parameters {
    /// Returns the values in the order of the parameters in `sql`.
    ///
    /// # Errors
    /// If a value cannot be converted to a SQLite type, or the names do not match the statement's parameters.
    fn into_values(self, sql: &str) -> Result<Vec<Value>, Error>;
}

pub(super) fn value(value: &dyn ToSql) -> Result<Value, Error> {
    with_echo("SELECT ?", |echo| echo.query_row([value], first_column))
}

/// rusqlite releases a value only to a statement, so values are bound to one that returns them as rows.
fn with_echo<T>(sql: &str, run: impl FnOnce(&mut Statement<'_>) -> rusqlite::Result<T>) -> Result<T, Error> {
    thread_local! {
        static SQLITE: rusqlite::Result<Connection> = Connection::open_in_memory();
    }
    SQLITE.with(|connection| {
        let connection = connection.as_ref().map_err(|error| Error::Fatal(error.to_string()))?;
        run(&mut *connection.prepare_cached(sql)?).map_err(|error| match error {
            rusqlite::Error::ToSqlConversionFailure(cause) if cause.is::<TryFromIntError>() => Error::Sql {
                message: format!("a parameter exceeds SQLite's largest integer, {}; store it as text", i64::MAX),
            },
            error => error.into(),
        })
    })
}

/// To SQLite, `$2` is a name, which takes the next free position.
pub(crate) fn check_dollar_order(sql: &str) -> Result<(), Error> {
    if !sql.contains('$') {
        return Ok(());
    }
    let mut highest = 0;
    for number in tokens(sql).filter_map(|(_, token)| token.strip_prefix('$')?.parse::<usize>().ok()) {
        if number > highest + 1 {
            let message = format!(
                "${number} appears before ${}, and SQLite binds such parameters in their order of appearance; write ?1, \
                 ?2, … instead",
                highest + 1
            );
            return Err(Error::Sql { message });
        }
        highest = highest.max(number);
    }
    Ok(())
}

fn first_column(row: &Row<'_>) -> rusqlite::Result<Value> {
    row.get_ref(0).map(Value::from)
}

impl Parameters for () {
    fn into_values(self, _sql: &str) -> Result<Vec<Value>, Error> {
        Ok(Vec::new())
    }
}

impl Parameters for Vec<Value> {
    fn into_values(self, sql: &str) -> Result<Vec<Value>, Error> {
        if !self.is_empty() {
            check_dollar_order(sql)?;
        }
        Ok(self)
    }
}

/// Values that a driver has put in the order of [`Statement::parameter_names`](crate::Statement::parameter_names).
#[derive(Debug)]
pub struct InPlaceOrder(pub Vec<Value>);

impl Parameters for InPlaceOrder {
    fn into_values(self, _sql: &str) -> Result<Vec<Value>, Error> {
        Ok(self.0)
    }
}

impl<T: ToSql, const N: usize> Parameters for [T; N] {
    fn into_values(self, sql: &str) -> Result<Vec<Value>, Error> {
        check_dollar_order(sql)?;
        self.iter().map(|each| value(each)).collect()
    }
}

/// The output of `rusqlite::params!`. Async handlers and hooks cannot use it, because it is not `Send`.
impl Parameters for &[&dyn ToSql] {
    fn into_values(self, sql: &str) -> Result<Vec<Value>, Error> {
        check_dollar_order(sql)?;
        self.iter().map(|each| value(each)).collect()
    }
}

impl<I: IntoIterator<Item: ToSql>> Parameters for ParamsFromIter<I> {
    fn into_values(self, sql: &str) -> Result<Vec<Value>, Error> {
        check_dollar_order(sql)?;
        let echo = match places(sql).len() {
            0 => "SELECT NULL WHERE false".to_owned(),
            count => format!("VALUES (?){}", ", (?)".repeat(count - 1)),
        };
        with_echo(&echo, |echo| echo.query_map(self, first_column)?.collect())
    }
}

/// Owned parameter values, created by [`params!`](crate::params).
#[derive(Debug)]
pub struct Params(Result<Vec<Value>, Error>);

impl Params {
    /// Copies the values.
    pub fn new(values: &[&dyn ToSql]) -> Params {
        Params(values.into_values(""))
    }
}

impl Parameters for Params {
    fn into_values(self, sql: &str) -> Result<Vec<Value>, Error> {
        check_dollar_order(sql)?;
        self.0
    }
}

/// Like `rusqlite::params!`, but copies the values, so that it also works across an `.await` in a handler.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::{Database, Error, params};
///
/// async fn add(database: Database, name: String, zone: Option<i64>) -> Result<u64, Error> {
///     database.execute("INSERT INTO hosts (name, zone) VALUES (?1, ?2)", params![name, zone]).await
/// }
/// # fn is_send(database: Database) -> impl Send { add(database, String::new(), None) }
/// ```
#[macro_export]
#[doc(hidden)]
macro_rules! __params {
    ($($value:expr),* $(,)?) => {{
        // The statement drops the references, which are not `Send`, before the caller awaits.
        let params = $crate::Params::new(&[$(&$value as &dyn $crate::rusqlite::ToSql),*]);
        params
    }};
}

macro_rules! tuple {
    ($($name:ident),+) => {
        // Otherwise the compiler speaks of the value alone, and hides the notes of the trait.
        #[diagnostic::do_not_recommend]
        impl<$($name: ToSql),+> Parameters for ($($name,)+) {
            #[allow(non_snake_case)]
            fn into_values(self, sql: &str) -> Result<Vec<Value>, Error> {
                check_dollar_order(sql)?;
                let ($($name,)+) = self;
                Ok(vec![$(value(&$name)?),+])
            }
        }
    };
}
tuple!(A);
tuple!(A, B);
tuple!(A, B, C);
tuple!(A, B, C, D);
tuple!(A, B, C, D, E);
tuple!(A, B, C, D, E, F);
tuple!(A, B, C, D, E, F, G);
tuple!(A, B, C, D, E, F, G, H);

/// The name of each parameter of a statement, in SQLite's order; `None` for a parameter without a name.
pub(crate) fn places(sql: &str) -> Vec<Option<&str>> {
    spellings(sql).into_iter().map(|spelling| spelling.filter(|name| !name.starts_with('?'))).collect()
}

/// Like [`places`], but as in SQLite, `?3` is also a name.
pub(super) fn spellings(sql: &str) -> Vec<Option<&str>> {
    let mut places: Vec<Option<&str>> = Vec::new();
    let mut names = HashSet::new();
    for (_, token) in tokens(sql) {
        match token.as_bytes() {
            [b'?', ..] => match token[1..].parse::<usize>() {
                Ok(number @ 1..=PARAMETERS_MAX) => {
                    places.resize(number.max(places.len()), None);
                    places[number - 1].get_or_insert(token);
                }
                // SQLite rejects the number.
                Ok(_) => {}
                Err(_) => places.push(None),
            },
            [b':' | b'@' | b'$', _, ..] if names.insert(token) => places.push(Some(token)),
            _ => {}
        }
    }
    places
}

/// SQLite's default limit for the number of a parameter.
const PARAMETERS_MAX: usize = 32_766;
