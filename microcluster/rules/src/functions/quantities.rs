//! Functions on Kubernetes quantities, such as `1.5Gi`.

use super::{Arguments, Row};
use crate::EvaluationError;
use crate::cost::Cost::*;
use crate::value::Value;
use crate::value::quantity::Quantity;

pub(super) const QUANTITIES: &[Row] = &[
    ("isQuantity(string) -> bool", Read, |a| Ok(Value::Bool(Quantity::parse(a.text(0)?).is_some()))),
    ("quantity(string) -> quantity", Read, |a| {
        let invalid = || EvaluationError::invalid(format!("'{:.40}' is not a quantity", a.text(0).unwrap_or_default()));
        Quantity::parse(a.text(0)?).map(Value::Quantity).ok_or_else(invalid)
    }),
    ("sign(quantity) -> int", Fixed, |a| Ok(Value::Int(a.quantity(0)?.sign()))),
    ("(quantity).isInteger() -> bool", Fixed, |a| Ok(Value::Bool(a.quantity(0)?.to_int().is_some()))),
    ("(quantity).asInteger() -> int", Fixed, |a| a.quantity(0)?.to_int().map(Value::Int).ok_or(a.overflow())),
    ("(quantity).asApproximateFloat() -> double", Fixed, |a| Ok(Value::Double(a.quantity(0)?.to_double()))),
    ("(quantity).add(quantity) -> quantity", Fixed, |a| Ok(Value::Quantity(a.quantity(0)?.add(a.quantity(1)?)))),
    ("(quantity).add(int) -> quantity", Fixed, |a| Ok(Value::Quantity(a.quantity(0)?.add(int(a)?)))),
    ("(quantity).sub(quantity) -> quantity", Fixed, |a| Ok(Value::Quantity(a.quantity(0)?.subtract(a.quantity(1)?)))),
    ("(quantity).sub(int) -> quantity", Fixed, |a| Ok(Value::Quantity(a.quantity(0)?.subtract(int(a)?)))),
    ("(quantity).isGreaterThan(quantity) -> bool", Fixed, |a| Ok(Value::Bool(a.quantity(0)? > a.quantity(1)?))),
    ("(quantity).isLessThan(quantity) -> bool", Fixed, |a| Ok(Value::Bool(a.quantity(0)? < a.quantity(1)?))),
    ("(quantity).compareTo(quantity) -> int", Fixed, |a| Ok(Value::Int(a.quantity(0)?.cmp(&a.quantity(1)?) as i64))),
];

fn int(a: &Arguments<'_, '_>) -> Result<Quantity, EvaluationError> {
    a.int(1).map(Quantity::from_int)
}
