//! Deterministic SQL math functions, based on the `libm` crate, which is bit-exact on all platforms. SQLite's built-in
//! versions are compiled out: they call the system C library, whose results vary in the last bits, so replicas would
//! diverge.

use std::f64::consts::PI;

use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Result};

type OfOne = fn(f64) -> f64;
type OfTwo = fn(f64, f64) -> f64;

/// Functions of one number.
const OF_ONE: &[(&str, OfOne)] = &[
    ("acos", libm::acos),
    ("acosh", libm::acosh),
    ("asin", libm::asin),
    ("asinh", libm::asinh),
    ("atan", libm::atan),
    ("atanh", libm::atanh),
    ("cos", libm::cos),
    ("cosh", libm::cosh),
    ("degrees", |x| x * (180.0 / PI)),
    ("exp", libm::exp),
    ("radians", |x| x * (PI / 180.0)),
    ("sin", libm::sin),
    ("sinh", libm::sinh),
    ("sqrt", f64::sqrt),
    ("tan", libm::tan),
    ("tanh", libm::tanh),
];
/// Functions of one number that leave an integer as it is.
const ROUNDING: &[(&str, OfOne)] =
    &[("ceil", f64::ceil), ("ceiling", f64::ceil), ("floor", f64::floor), ("trunc", f64::trunc)];
/// Logarithms, of numbers above zero.
const LOGARITHMS: &[(&str, OfOne)] =
    &[("ln", libm::log), ("log", libm::log10), ("log10", libm::log10), ("log2", libm::log2)];
/// Functions of two numbers.
const OF_TWO: &[(&str, OfTwo)] = &[
    ("atan2", libm::atan2),
    ("log", |base, x| if base > 1.0 && x > 0.0 { libm::log(x) / libm::log(base) } else { f64::NAN }),
    ("mod", |a, b| a % b),
    ("pow", libm::pow),
    ("power", libm::pow),
];

/// The results depend only on the arguments, so indexes and checks may use these functions.
const FLAGS: FunctionFlags =
    FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_INNOCUOUS).union(FunctionFlags::SQLITE_DETERMINISTIC);

/// Adds the functions to `connection`.
pub(crate) fn install(connection: &Connection) -> Result<()> {
    connection.create_scalar_function("pi", 0, FLAGS, |_| Ok(PI))?;
    for &(name, function) in OF_ONE {
        connection
            .create_scalar_function(name, 1, FLAGS, move |context| Ok(number(context, 0).map(real).map(function)))?;
    }
    for &(name, function) in LOGARITHMS {
        connection.create_scalar_function(name, 1, FLAGS, move |context| {
            Ok(number(context, 0).map(real).filter(|x| *x > 0.0).map(function))
        })?;
    }
    for &(name, function) in ROUNDING {
        connection.create_scalar_function(name, 1, FLAGS, move |context| {
            Ok(match number(context, 0) {
                Some(Value::Real(x)) => Value::Real(function(x)),
                integer => integer.unwrap_or(Value::Null),
            })
        })?;
    }
    for &(name, function) in OF_TWO {
        connection.create_scalar_function(name, 2, FLAGS, move |context| {
            let both = number(context, 0).zip(number(context, 1));
            Ok(both.map(|(a, b)| function(real(a), real(b))))
        })?;
    }
    Ok(())
}

/// Removes the functions from `connection`.
pub(crate) fn remove(connection: &Connection) -> Result<()> {
    signatures().try_for_each(|(name, arguments)| connection.remove_function(name, arguments))
}

/// The name and the number of arguments of each function.
pub(super) fn signatures() -> impl Iterator<Item = (&'static str, i32)> {
    let of_one = OF_ONE.iter().chain(ROUNDING).chain(LOGARITHMS).map(|(name, _)| (*name, 1));
    of_one.chain(OF_TWO.iter().map(|(name, _)| (*name, 2))).chain([("pi", 0)])
}

/// The argument, if it is a number or a text with a number.
fn number(context: &Context<'_>, index: usize) -> Option<Value> {
    match context.get_raw(index) {
        ValueRef::Integer(integer) => Some(Value::Integer(integer)),
        ValueRef::Real(real) => Some(Value::Real(real)),
        ValueRef::Text(text) => {
            let text = std::str::from_utf8(text).ok()?.trim_matches([' ', '\t', '\n', '\r', '\u{b}', '\u{c}']);
            // Rust also parses words such as `inf`.
            let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
            let parsed = text.parse().map(Value::Integer).or_else(|_| text.parse().map(Value::Real));
            parsed.ok().filter(|_| is_number)
        }
        ValueRef::Null | ValueRef::Blob(_) => None,
    }
}

#[allow(clippy::cast_precision_loss)] // As SQLite does it.
fn real(number: Value) -> f64 {
    match number {
        Value::Integer(integer) => integer as f64,
        Value::Real(real) => real,
        _ => f64::NAN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(connection: &Connection, sql: &str) -> Result<String> {
        connection.query_row(
            &format!("SELECT coalesce(group_concat(quote(x), ' '), '') FROM (SELECT {sql} AS x)"),
            [],
            |row| row.get(0),
        )
    }

    #[test]
    fn results_are_those_of_sqlite() {
        let connection = Connection::open_in_memory().unwrap();
        install(&connection).unwrap();
        for (sql, expected) in [
            ("sqrt(16)", "4.0"),
            ("pow(2, 10)", "1024.0"),
            ("ceil(1.2)", "2.0"),
            ("ceil(7)", "7"),
            ("floor('1.8')", "1.0"),
            ("mod(7, 3)", "1.0"),
            ("mod(-7.5, 2)", "-1.5"),
            ("log(100)", "2.0"),
            ("log(2, 8)", "3.0"),
            ("ln(0)", "NULL"),
            ("sqrt(-1)", "NULL"),
            ("sqrt('inf')", "NULL"),
            ("trunc(-1.7)", "-1.0"),
            ("round(pi(), 5)", "3.14159"),
            ("acos(2)", "NULL"),
            ("degrees(pi())", "180.0"),
        ] {
            assert_eq!(result(&connection, sql).unwrap(), expected, "{sql}");
        }
        connection.execute_batch("CREATE TABLE t(x, CHECK (sqrt(x) < 3)); CREATE INDEX i ON t(floor(x))").unwrap();
    }

    /// The rows and indexes of all members have these results, so no version may change a bit.
    #[test]
    fn results_have_the_same_bits_in_every_version() {
        let connection = Connection::open_in_memory().unwrap();
        install(&connection).unwrap();
        let expected = [
            ("exp(1)", 0x4005_BF0A_8B14_576A),
            ("ln(10)", 0x4002_6BB1_BBB5_5516),
            ("sin(1)", 0x3FEA_ED54_8F09_0CEE),
            ("tan(1e10)", 0xBFE1_DE00_0F44_3F50),
            ("pow(1.1, 99.9)", 0x40CA_A8F2_4E22_CFFC),
            ("atan2(1, 3)", 0x3FD4_978F_A326_9EE1),
            ("tanh(0.3)", 0x3FD2_A4DD_A7D9_14F9),
            ("log(3, 7)", 0x3FFC_5703_AF7E_48A6),
            ("acos(0.1)", 0x3FF7_87B2_2CE3_F590),
            ("asinh(1e-3)", 0x3F50_624D_A521_8B95),
            ("cos(1e300)", 0xBFE2_6990_22AD_C4C1),
        ];
        let bits =
            |sql| connection.query_row(&format!("SELECT {sql}"), [], |row| row.get(0).map(f64::to_bits)).unwrap();
        assert_eq!(expected.map(|(sql, _)| (sql, bits(sql))), expected);
    }

    #[test]
    fn removed_functions_are_unknown() {
        let connection = Connection::open_in_memory().unwrap();
        install(&connection).unwrap();
        remove(&connection).unwrap();
        for sql in ["sqrt(1)", "log(1, 2)", "log(1)", "pi()"] {
            assert!(result(&connection, sql).unwrap_err().to_string().starts_with("no such function"), "{sql}");
        }
    }
}
