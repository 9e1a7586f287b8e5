//! Binds a statement's positional and named arguments to its parameters.

use std::collections::{HashMap, HashSet};

use microcluster::client::sql::tokens::begins_with;
use microcluster::db::{Parameters, Statement, Value};

use crate::error::{Code, Error};
use crate::request::Stmt;

/// Returns one value for each parameter of `sql`. A name may omit its prefix, and takes precedence over a position.
pub(super) fn bind(sql: &str, Stmt { positional, named, .. }: &Stmt) -> Result<Vec<Value>, Error> {
    // Go's driver sends no arguments for `EXPLAIN`.
    if named.is_empty() && positional.is_empty() && begins_with(sql, &["EXPLAIN"]) {
        return Ok(vec![Value::Null; Statement::parameter_names(sql).len()]);
    }
    if named.is_empty() {
        // The session checks their number.
        return positional.clone().into_values(sql).map_err(|error| Error::new(Code::ArgsInvalid, error.to_string()));
    }
    let invalid = |message| Error::new(Code::ArgsInvalid, message);
    let parameters = Statement::parameter_names(sql);
    if positional.len() > parameters.len() {
        let (parameters, arguments) = (parameters.len(), positional.len());
        return Err(invalid(format!("the statement has {parameters} parameters, but got {arguments} arguments")));
    }
    let by_name: HashMap<&str, &Value> = named.iter().map(|(name, value)| (name.as_str(), value)).collect();
    let mut used = HashSet::new();
    let mut values = Vec::with_capacity(parameters.len());
    for (index, name) in parameters.into_iter().enumerate() {
        let name = name.map_or_else(|| format!("?{}", index + 1), str::to_owned);
        let found = by_name.get_key_value(name.as_str()).or_else(|| by_name.get_key_value(name.get(1..)?));
        used.extend(found.map(|(key, _)| *key));
        let value = found.map(|(_, value)| *value).or(positional.get(index));
        values.push(value.ok_or_else(|| invalid(format!("there is no argument for the parameter {name}")))?.clone());
    }
    match named.iter().find(|(name, _)| !used.contains(name.as_str())) {
        Some((name, _)) => Err(invalid(format!("the statement has no parameter named {name}"))),
        None => Ok(values),
    }
}
