//! Helpers for errors of any type.

use std::error::Error as StdError;
use std::{fmt, io};

/// An error and all its causes in one line, for the log.
pub struct Chain<'a>(pub &'a dyn StdError);

impl fmt::Display for Chain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)?;
        let mut source = self.0.source();
        while let Some(cause) = source {
            write!(f, ": {cause}")?;
            source = cause.source();
        }
        Ok(())
    }
}

/// An error with its causes, on one line.
pub fn chain(error: &dyn StdError) -> String {
    Chain(error).to_string()
}

/// Treats a missing file as success.
pub fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
