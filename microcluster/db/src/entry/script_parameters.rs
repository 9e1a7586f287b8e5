//! Splits a script into statements, and distributes a list of values among them.

use microcluster_client::sql::statements;

use super::error::Error;
use super::parameters::places;
use super::statement::Statement;
use super::value::Value;
use crate::sql::tokens;

impl Statement {
    /// Splits a script into its statements, and binds `values` as sqlx does: `?3` and `$3` take the third value of the
    /// list, and every other parameter takes the next one. Surplus values are ignored.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// use microcluster::db::Statement;
    ///
    /// let statements = Statement::split("DELETE FROM a WHERE id = ?; SELECT ?", vec![1.into(), 2.into()])?;
    /// assert_eq!(statements[1], Statement::new("SELECT ?").bind(2));
    /// # Ok::<(), microcluster::db::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Sql`] if a parameter has no value.
    pub fn split(script: &str, values: Vec<Value>) -> Result<Vec<Statement>, Error> {
        let mut used = 0;
        let texts: Vec<_> = statements(script).map(|found| (found.text, numbers(found.text, &mut used))).collect();
        if let [(sql, numbers)] = &texts[..]
            && numbers.iter().copied().eq(1..=values.len())
        {
            return Ok(vec![Statement { sql: (*sql).to_owned(), parameters: values }]);
        }
        let value = |number: usize| {
            number.checked_sub(1).and_then(|index| values.get(index)).cloned().ok_or_else(|| Error::Sql {
                message: format!("there is no value for parameter {number}: {} values were given", values.len()),
            })
        };
        let statement = |(sql, numbers): (&str, Vec<usize>)| {
            Ok(Statement { sql: sql.to_owned(), parameters: numbers.into_iter().map(value).collect::<Result<_, _>>()? })
        };
        texts.into_iter().map(statement).collect()
    }

    /// The parameters of one statement, in the order in which values are bound. Each is the name with its prefix, such
    /// as `:id`, or `None` for `?` and `?3`.
    pub fn parameter_names(sql: &str) -> Vec<Option<&str>> {
        places(sql)
    }
}

/// The number of the value for each parameter of a statement. `used` counts the parameters without a number.
fn numbers(sql: &str, used: &mut usize) -> Vec<usize> {
    let marks: Vec<&str> = tokens(sql).filter_map(|(_, token)| token.strip_prefix('?')).collect();
    let mut numbered: Vec<usize> = marks.iter().filter_map(|number| number.parse().ok()).collect();
    numbered.sort_unstable();
    let has_unnumbered = numbered.len() < marks.len();
    let number = |(place, name): (usize, Option<&str>)| {
        let own = match name {
            Some(name) => name.strip_prefix('$').and_then(|number| number.parse().ok()),
            None => (!has_unnumbered || numbered.binary_search(&place).is_ok()).then_some(place),
        };
        own.unwrap_or_else(|| {
            *used += 1;
            *used
        })
    };
    (1..).zip(places(sql)).map(number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbered_parameters_share_values_and_others_take_the_next() {
        let trigger = "CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT 1; END";
        let script = format!("SELECT ?, :a; {trigger}; SELECT $3, $1; SELECT ?2; SELECT ?; -- end");
        let bound = Statement::split(&script, (1..=4).map(Value::Integer).collect()).unwrap();
        let expected: [&[i64]; 5] = [&[1, 2], &[], &[3, 1], &[1, 2], &[3]];
        let expected = expected.map(|values| values.iter().copied().map(Value::Integer).collect::<Vec<_>>());
        assert_eq!(bound.into_iter().map(|statement| statement.parameters).collect::<Vec<_>>(), expected);
        let error = Statement::split("SELECT ?; SELECT ?", vec![Value::Null]).unwrap_err().to_string();
        assert!(error.contains("parameter 2"), "{error}");
    }
}
