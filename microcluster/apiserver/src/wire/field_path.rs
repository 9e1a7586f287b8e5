//! Paths to fields in an object or a schema.

use std::fmt::{self, Write};

use crate::{Cause, FieldError};

/// The longest path that is shown, in bytes. Names of fields can have megabytes, and many fields can be below one.
const SHOWN_MAX: usize = 500;

/// A path that grows on the stack while code walks down: it costs nothing until an error prints it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Path<'p> {
    Root,
    /// `parent.name`
    Field(&'p Path<'p>, &'p str),
    /// `parent[key]`
    Key(&'p Path<'p>, &'p str),
    /// `parent[0]`
    Index(&'p Path<'p>, usize),
}

impl Path<'_> {
    pub fn error(&self, cause: Cause, message: impl Into<String>) -> FieldError {
        FieldError { field: self.shown(), cause, message: message.into() }
    }

    /// The path as text. The end of a very long one is left out.
    pub fn shown(&self) -> String {
        shorten(self)
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Field(Self::Root, name) => f.write_str(name),
            Self::Field(parent, name) => write!(f, "{parent}.{name}"),
            Self::Key(parent, key) => write!(f, "{parent}[{key}]"),
            Self::Index(parent, index) => write!(f, "{parent}[{index}]"),
        }
    }
}

/// A path or a value as text, without its end if it is very long.
pub(crate) fn shorten(text: &(impl fmt::Display + ?Sized)) -> String {
    let mut shown = Shown(String::new());
    if write!(shown, "{text}").is_err() {
        shown.0.push('…');
    }
    shown.0
}

/// A text that takes no more than the longest path.
struct Shown(String);

impl Write for Shown {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let space = SHOWN_MAX - self.0.len();
        if text.len() <= space {
            self.0.push_str(text);
            return Ok(());
        }
        self.0.push_str(&text[..text.floor_char_boundary(space)]);
        Err(fmt::Error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_paths_are_cut() {
        let (root, long) = (Path::Root, "ü".repeat(1000));
        let (spec, list) = (Path::Field(&root, "spec"), Path::Field(&root, &long));
        assert_eq!(Path::Key(&Path::Index(&spec, 0), "a").shown(), "spec[0][a]");
        let shown = Path::Index(&list, 7).shown();
        assert!(shown.len() < 510 && shown.ends_with("ü…"), "{shown}");
    }
}
