//! Names the migration in an error.

use std::any::Any;
use std::io;

use super::{SchemaUpdate, UPDATE_END};
use crate::entry::Error;
use crate::support::internal_handle::AsInternal;
use crate::support::tasks::panic_message;

pub(super) fn panicked(panic: &(dyn Any + Send)) -> Error {
    Error::other(io::Error::other(format!("the function panicked: {}", panic_message(panic))))
}

/// Names the step of a script that has failed, and the line within it. The first step starts on line `first_line`.
pub(super) fn in_script(mut error: Error, steps: &[SchemaUpdate], first_line: usize) -> Error {
    let Some(message) = message_of(&mut error) else { return error };
    // The outcome in the log has the position only in its message.
    let Some((line, reason)) = split_position(message) else { return in_any(error, steps) };
    let mut start = first_line;
    for step in steps {
        let end =
            start + step.internal().text().unwrap_or_default().matches('\n').count() + UPDATE_END.matches('\n').count();
        if let Some(name) = step.name.as_ref().filter(|_| (start..end).contains(&line)) {
            *message = format!("migration {name}, line {}: {reason}", line - start + 1);
            return error;
        }
        start = end;
    }
    // One of the cluster's own statements has failed, whose position means nothing to the application.
    *message = reason.to_owned();
    error
}

/// Names the steps that can have caused an error without a position, such as that of the final check of foreign keys.
pub(super) fn in_any(mut error: Error, steps: &[SchemaUpdate]) -> Error {
    let mut names = steps.iter().filter_map(|step| step.name.as_deref());
    if let (Some(message), Some(first)) = (message_of(&mut error), names.next()) {
        *message = match names.next_back() {
            Some(last) => format!("migrations {first} to {last}: {message}"),
            None => format!("migration {first}: {message}"),
        };
    }
    error
}

fn message_of(error: &mut Error) -> Option<&mut String> {
    match error {
        Error::Constraint { message, .. }
        | Error::Sql { message }
        | Error::Refused { message }
        | Error::Other { message, .. } => Some(message),
        _ => None,
    }
}

fn split_position(message: &str) -> Option<(usize, &str)> {
    let (position, reason) = message.strip_prefix("statement ")?.split_once(": ")?;
    Some((position.split_once(", line ")?.1.parse().ok()?, reason))
}
