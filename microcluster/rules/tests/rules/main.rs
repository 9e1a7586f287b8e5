//! Rules with recorded results, and arbitrary text as a rule.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod any_text;
mod recorded;
