//! Regular expressions in Go's syntax, which the Kubernetes API server uses.
//!
//! The `regex` crate has the same operators and also guarantees linear time. This module translates the differences:
//! `\w`, `\d`, `\s` and `\b` are ASCII-only, and some characters are special in one syntax but literal in the other.

use std::iter::Peekable;
use std::str::{Chars, FromStr};

use regex::{Regex, RegexBuilder};

/// The largest number of repetitions of one part.
const REPETITIONS_MAX: u32 = 1000;
/// What a compiled pattern may use of memory, in bytes.
const SIZE_MAX: usize = 4 << 20;

/// A compiled regular expression.
#[doc(alias = "Regex")]
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

/// The error returned for an invalid regular expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid regular expression: {0}")]
pub struct PatternError(String);

impl Pattern {
    /// Returns whether the pattern matches anywhere in `text`.
    pub fn is_match(&self, text: &str) -> bool {
        self.0.is_match(text)
    }

    /// The parts of the text that match, from the left.
    pub(crate) fn find_all<'t>(&self, text: &'t str) -> impl Iterator<Item = &'t str> {
        self.0.find_iter(text).map(|matched| matched.as_str())
    }
}

impl FromStr for Pattern {
    type Err = PatternError;

    fn from_str(pattern: &str) -> Result<Self, PatternError> {
        let mut translation =
            Translation { rest: pattern.chars().peekable(), written: String::with_capacity(pattern.len()) };
        translation.run()?;
        let regex = RegexBuilder::new(&translation.written).size_limit(SIZE_MAX).build();
        regex.map(Self).map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => PatternError("too large".into()),
            // The last line says what is wrong. Those before it show the translated pattern.
            error => PatternError(error.to_string().lines().last().unwrap_or_default().replace("error: ", "")),
        })
    }
}

struct Translation<'p> {
    rest: Peekable<Chars<'p>>,
    written: String,
}

impl Translation<'_> {
    fn run(&mut self) -> Result<(), PatternError> {
        let mut repeated = false;
        while let Some(next) = self.rest.next() {
            let mut repeats = matches!(next, '*' | '+' | '?');
            match next {
                '\\' => self.escape(false)?,
                '[' => self.class()?,
                '{' => repeats = self.repetition()?,
                '(' => self.group()?,
                next => self.written.push(next),
            }
            // `a*?` is a lazy repetition. `a**` and `a???` are none.
            if repeats && repeated {
                return Err(PatternError("nested repetition operator".into()));
            }
            if repeats && self.rest.next_if_eq(&'?').is_some() {
                self.written.push('?');
            }
            repeated = repeats;
        }
        Ok(())
    }

    /// What follows a backslash, within brackets or not.
    fn escape(&mut self, in_class: bool) -> Result<(), PatternError> {
        let Some(next) = self.rest.next() else { return Err(PatternError("trailing backslash".into())) };
        match next {
            'd' => self.written.push_str("[0-9]"),
            'D' => self.written.push_str("[^0-9]"),
            'w' => self.written.push_str("[0-9A-Za-z_]"),
            'W' => self.written.push_str("[^0-9A-Za-z_]"),
            's' => self.written.push_str(r"[\t\n\x0c\r ]"),
            'S' => self.written.push_str(r"[^\t\n\x0c\r ]"),
            'b' if !in_class => self.written.push_str(r"(?-u:\b)"),
            'Q' if !in_class => self.quoted(),
            // Go has no backreferences, so these are octal numbers.
            '0'..='7' if next == '0' || self.rest.peek().is_some_and(|digit| digit.is_digit(8)) => {
                let more = [(); 2].map(|()| self.rest.next_if(|digit| digit.is_digit(8)));
                let digits = [next].into_iter().chain(more.into_iter().flatten()).filter_map(|digit| digit.to_digit(8));
                self.written.push_str(&format!("\\x{{{:x}}}", digits.fold(0, |code, digit| code * 8 + digit)));
            }
            '<' | '>' => self.written.push(next),
            next => self.written.extend(['\\', next]),
        }
        Ok(())
    }

    /// `\Q...\E`: the text between stands for itself.
    fn quoted(&mut self) {
        let mut text = String::new();
        while let Some(next) = self.rest.next() {
            if next == '\\' && self.rest.next_if_eq(&'E').is_some() {
                break;
            }
            text.push(next);
        }
        self.written.push_str(&regex::escape(&text));
    }

    /// `[a-z]`: other brackets and `&`, `~` within stand for themselves.
    fn class(&mut self) -> Result<(), PatternError> {
        self.written.push('[');
        self.written.extend(self.rest.next_if_eq(&'^'));
        if self.rest.next_if_eq(&']').is_some() {
            self.written.push_str("\\]");
        }
        let mut after_hyphen = false;
        while let Some(next) = self.rest.next() {
            match next {
                ']' => {
                    self.written.push(']');
                    return Ok(());
                }
                '\\' => self.escape(true)?,
                '[' if self.rest.peek() == Some(&':') => {
                    self.written.push('[');
                    for next in self.rest.by_ref() {
                        self.written.push(next);
                        if next == ']' {
                            break;
                        }
                    }
                }
                '[' | '&' | '~' => self.written.extend(['\\', next]),
                '-' if after_hyphen => self.written.push_str("\\-"),
                next => self.written.push(next),
            }
            after_hyphen = next == '-' && !after_hyphen;
        }
        Err(PatternError("unclosed bracket".into()))
    }

    /// `{2,5}` repeats. Braces with anything else stand for themselves.
    fn repetition(&mut self) -> Result<bool, PatternError> {
        let inside: String = self.rest.clone().take_while(|next| *next != '}').take(20).collect();
        let numbers: Vec<_> = inside.splitn(2, ',').collect();
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|digit| digit.is_ascii_digit());
        let closed = self.rest.clone().nth(inside.chars().count()) == Some('}');
        if !closed || !is_number(numbers[0]) || numbers.get(1).is_some_and(|most| !most.is_empty() && !is_number(most))
        {
            self.written.push_str("\\{");
            return Ok(false);
        }
        let too_many =
            |number: &&str| !number.is_empty() && number.parse().map_or(true, |number: u32| number > REPETITIONS_MAX);
        if numbers.iter().any(too_many) {
            return Err(PatternError(format!("more than {REPETITIONS_MAX} repetitions")));
        }
        self.written.push('{');
        self.written.extend(self.rest.by_ref().take(inside.len() + 1));
        Ok(true)
    }

    /// `(`, or `(?i)` with its flags. The flag `x` belongs to the crate alone.
    fn group(&mut self) -> Result<(), PatternError> {
        self.written.push('(');
        if self.rest.next_if_eq(&'?').is_none() {
            return Ok(());
        }
        self.written.push('?');
        while let Some(flag) = self.rest.next_if(|next| next.is_ascii_lowercase() || matches!(next, 'U' | '-')) {
            if !matches!(flag, 'i' | 'm' | 's' | 'U' | '-') {
                return Err(PatternError(format!("unknown flag '{flag}'")));
            }
            self.written.push(flag);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_patterns_as_go_does() {
        let cases = [
            (r"^\w+$", "abc", true),
            (r"^\w+$", "größe", false),
            (r"^\d$", "٣", false),
            (r"^[\w-]+$", "a-b", true),
            (r"^[^\s]$", "é", true),
            (r"\bfoo\b", "a foo b", true),
            (r"a\Bb", "ab", true),
            (r"^[^\0]+$", "a\0", false),
            (r"^\101\0128$", "A\n8", true),
            ("[[x]", "[", true),
            ("^[a&&b]$", "&", true),
            ("^[+--]$", ",", true),
            ("^[]a]$", "]", true),
            ("^a{,2}$", "a{,2}", true),
            ("^a{2}$", "aa", true),
            ("(?i)É", "é", true),
            (r"^\Qa.b\E$", "a.b", true),
            (r"^\<\/$", "</", true),
            ("^(?P<name>a)$", "a", true),
            ("^[[:alpha:]]+?$", "ab", true),
        ];
        for (pattern, text, expected) in cases {
            let compiled = pattern.parse::<Pattern>().unwrap_or_else(|error| panic!("{pattern}: {error}"));
            assert_eq!(compiled.is_match(text), expected, "{pattern} in {text}");
        }
        for bad in ["(", r"(a)\1", "a(?=b)", "x{1001}", "x**", "(?x)x", "[a", "\\", "a{3,2}", "(a{1000}){1000}"] {
            assert!(bad.parse::<Pattern>().is_err(), "{bad}");
        }
    }
}
