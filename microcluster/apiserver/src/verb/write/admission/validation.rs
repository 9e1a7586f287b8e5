//! The validations and audit annotations of a `ValidatingAdmissionPolicy`.

use microcluster_rules::{Environment, Type};
use serde_json::Value;

use super::errors::Errors;
use super::expression::{Expression, Scope};
use crate::Cause;
use crate::wire::api_error::Result;
use crate::wire::object::text;

const REASONS: [&str; 5] = ["", "Forbidden", "Invalid", "RequestEntityTooLarge", "Unauthorized"];
const MESSAGE_BYTES_MAX: usize = 5 << 10;

#[derive(Debug)]
pub(super) struct Validation {
    pub condition: Expression,
    message: String,
    message_expression: Option<Expression>,
    pub reason: String,
}

/// An entry of `auditAnnotations`.
#[derive(Debug)]
pub(super) struct Annotation {
    pub key: String,
    pub value: Expression,
}

impl Validation {
    pub fn parse(source: &Value, names: &Environment, errors: &mut Errors) -> Validation {
        let condition = Expression::parse(source, "expression", names, &Type::bool(), errors);
        let message_expression = source.get("messageExpression");
        let message_expression =
            message_expression.map(|_| Expression::parse(source, "messageExpression", names, &Type::string(), errors));
        let message = source["message"].as_str().map(|message| message.trim().to_owned());
        let message = message.unwrap_or_else(|| format!("failed expression: {}", condition.text));
        let reason = text(source, "/reason");
        if !REASONS.contains(&reason) {
            errors.add("reason", Cause::NotSupported, format!("must be one of {}", REASONS[1..].join(", ")));
        }
        Validation { condition, message, message_expression, reason: reason.into() }
    }

    /// The result of `messageExpression` if that is one line of text, and else the fixed message.
    pub async fn message(&self, scope: &mut Scope<'_>) -> Result<String> {
        let Some(expression) = &self.message_expression else { return Ok(self.message.clone()) };
        let result = scope.evaluate(expression).await?.unwrap_or_default();
        let is_line = |text: &&str| !text.is_empty() && !text.contains('\n') && text.len() <= MESSAGE_BYTES_MAX;
        Ok(result.as_str().map(str::trim).filter(is_line).unwrap_or(&self.message).to_owned())
    }
}

impl Annotation {
    pub fn parse(source: &Value, names: &Environment, errors: &mut Errors) -> Annotation {
        let value = Expression::parse(source, "valueExpression", names, &Type::any(), errors);
        Annotation { key: text(source, "/key").into(), value }
    }
}
