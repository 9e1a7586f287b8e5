//! Parses the environment variable of a flag that has no value.

use std::collections::BTreeMap;
use std::ffi::OsStr;

use clap::builder::{BoolValueParser, TypedValueParser};
use clap::{Arg, Command};
use parking_lot::Mutex;

use super::environment::without_comment;

/// The variables with an unknown value.
static UNKNOWN: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// The parser, by what an unknown value means.
#[derive(Clone, Copy)]
pub struct Switch {
    /// Otherwise an unknown value leaves the switch off, and is a rejected setting, with which a member still starts.
    pub rejects_unknown: bool,
}

pub const SWITCH: Switch = Switch { rejects_unknown: false };

impl TypedValueParser for Switch {
    type Value = bool;

    fn parse_ref(&self, command: &Command, flag: Option<&Arg>, value: &OsStr) -> Result<bool, clap::Error> {
        match value.to_str().map(meaning) {
            Some(Some(is_on)) => Ok(is_on),
            Some(None) if !self.rejects_unknown => {
                let variable = flag.and_then(Arg::get_env).unwrap_or_default();
                UNKNOWN.lock().insert(variable.display().to_string(), value.display().to_string());
                Ok(false)
            }
            _ => BoolValueParser::new().parse_ref(command, flag, value),
        }
    }
}

/// A switch that overrides the application's value, unless it is unset, empty or unknown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Choice(pub Option<bool>);

/// The parser of a [`Choice`].
#[derive(Clone, Copy)]
pub(crate) struct ChoiceParser;

pub(crate) const CHOICE: ChoiceParser = ChoiceParser;

impl TypedValueParser for ChoiceParser {
    type Value = Choice;

    fn parse_ref(&self, command: &Command, flag: Option<&Arg>, value: &OsStr) -> Result<Choice, clap::Error> {
        SWITCH.parse_ref(command, flag, value)?;
        Ok(Choice(value.to_str().filter(|value| !without_comment(value).is_empty()).and_then(meaning)))
    }
}

/// Whether a value turns a switch on; `None` if it is unknown.
pub fn meaning(value: &str) -> Option<bool> {
    match without_comment(value).to_ascii_lowercase().as_str() {
        "1" | "t" | "true" | "y" | "yes" | "on" | "enabled" => Some(true),
        "" | "0" | "f" | "false" | "n" | "no" | "off" | "disabled" => Some(false),
        _ => None,
    }
}

/// The reasons to reject the variables with an unknown value.
pub(super) fn rejected() -> Vec<String> {
    let reason = |(variable, value)| format!("{variable} is {value:?}, so it is ignored; use true or false");
    UNKNOWN.lock().iter().map(reason).collect()
}
