//! The writes of a transaction, in a form that takes about as much memory as it does of the log.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use super::statement::Statement;
use super::value::Value;

/// What a write counts beyond its values: the numbers of its text and its random stream, and its receipt.
const WRITE_BYTES: usize = 16;
/// What a text counts beyond its characters.
const TEXT_BYTES: usize = 16;

/// Statements that run in order. Each distinct text is stored once, and the values stay encoded until they are used.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Recording {
    pub texts: Vec<String>,
    /// For each write, the position of its text.
    order: Vec<u32>,
    /// For each write, its [`EncodedValues`].
    #[serde(with = "serde_bytes")]
    values: Vec<u8>,
    /// A write uses `last_insert_rowid()` or `changes()`, which return the same values as in the transaction.
    pub has_counters: bool,
}

/// The parameters of one write.
pub(crate) struct EncodedValues(Box<[u8]>);

/// No member encodes such a recording.
#[derive(Debug, thiserror::Error)]
#[error("the request is malformed")]
pub(crate) struct Malformed;

impl Recording {
    pub fn new<'a>(
        writes: impl Iterator<Item = (&'a str, &'a EncodedValues)> + Clone,
        has_counters: bool,
    ) -> Recording {
        let values = Vec::with_capacity(writes.clone().map(|(_, values)| values.0.len()).sum());
        let (mut recording, mut positions) =
            (Recording { values, has_counters, ..Recording::default() }, HashMap::new());
        for (sql, values) in writes {
            let position = *positions.entry(sql).or_insert_with(|| {
                recording.texts.push(sql.to_owned());
                // The size limit of a request bounds their number.
                recording.texts.len() as u32 - 1
            });
            recording.order.push(position);
            recording.values.extend_from_slice(&values.0);
        }
        recording
    }

    /// What a write adds to the [size](Recording::size), with its text if that is new.
    pub fn growth(new_text: Option<&str>, values: &EncodedValues) -> usize {
        new_text.map_or(0, |text| TEXT_BYTES + text.len()) + WRITE_BYTES + values.0.len()
    }

    pub fn size(&self) -> usize {
        let texts: usize = self.texts.iter().map(|text| TEXT_BYTES + text.len()).sum();
        texts + self.order.len() * WRITE_BYTES + self.values.len()
    }

    /// Decodes one statement at a time.
    pub fn statements(&self) -> impl Iterator<Item = Result<Statement, Malformed>> {
        let mut rest = &self.values[..];
        self.order.iter().map(move |position| {
            let sql = self.texts.get(*position as usize).ok_or(Malformed)?.clone();
            let parameters;
            (parameters, rest) = postcard::take_from_bytes(rest).map_err(|_| Malformed)?;
            Ok(Statement { sql, parameters })
        })
    }
}

impl EncodedValues {
    pub fn of(parameters: &[Value]) -> Result<EncodedValues, Malformed> {
        postcard::to_vec(parameters).map(|bytes| EncodedValues(bytes.into())).map_err(|_| Malformed)
    }

    pub fn decode(&self) -> Result<Vec<Value>, Malformed> {
        postcard::from_bytes(&self.0).map_err(|_| Malformed)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_text_is_stored_once_and_the_size_covers_the_encoding() {
        let (insert, delete) = ("INSERT INTO t VALUES (?, ?)", "DELETE FROM t");
        let mut statements: Vec<_> = (0..300_i64).map(|n| Statement::new(insert).bind(n).bind("text")).collect();
        statements.insert(7, Statement::new(delete));
        let values: Vec<_> = statements.iter().map(|it| EncodedValues::of(&it.parameters).unwrap()).collect();
        let recording = Recording::new(statements.iter().map(|it| it.sql.as_str()).zip(&values), false);
        assert_eq!(recording.texts, [insert, delete]);

        let encoded = postcard::to_vec(&recording).unwrap();
        let decoded: Recording = postcard::from_bytes(&encoded).unwrap();
        assert_eq!(decoded.statements().collect::<Result<Vec<_>, _>>().unwrap(), statements);
        let growth =
            |(at, values): (usize, _)| Recording::growth([0, 7].contains(&at).then(|| &*statements[at].sql), values);
        assert_eq!(values.iter().enumerate().map(growth).sum::<usize>(), recording.size());
        assert!(encoded.len() < recording.size());
    }

    #[test]
    fn a_missing_text_or_value_is_an_error() {
        for (position, values) in [(1, vec![0]), (0, vec![1])] {
            let recording =
                Recording { texts: vec![String::new()], order: vec![position], values, has_counters: false };
            assert_matches!(recording.statements().collect::<Vec<_>>()[..], [Err(Malformed)]);
        }
    }
}
