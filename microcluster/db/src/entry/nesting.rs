//! The encoding of a [`Write`], in the log and between members.
//!
//! Each optional part is a variant that wraps the rest, so a write without that part has the bytes that it had before
//! the part existed. From the outside in: the randomness, the epilogue, the client's parts, and the body.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::failure::Failure;
use super::permissions::Permissions;
use super::recording::Recording;
use super::statement::Statement;
use super::write::{Body, IdempotencyKey, Randomness, RestoreParameters, Write};

/// The variants of [`Body`] and the wrappers, in the order of their introduction.
#[derive(Deserialize)]
enum Nested {
    Statements(Arc<[Statement]>),
    Script(String),
    Mark,
    WithCounters(Vec<Statement>),
    Parts(Vec<Statement>, bool),
    Restore(RestoreParameters),
    Rejected(Failure),
    Client(Option<Arc<Permissions>>, Option<Box<IdempotencyKey>>, Box<Nested>),
    Seeded(Box<Randomness>, Box<Nested>),
    WithEpilogue(Box<Nested>, Box<Statement>),
    Recorded(Arc<Recording>),
}

/// The parts of a write from a wrapper inwards.
#[derive(Clone, Copy)]
enum Layer<'a> {
    Seeded(&'a Write),
    WithEpilogue(&'a Write),
    Client(&'a Write),
    Body(&'a Body),
}

impl<'de> Deserialize<'de> for Write {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Write, D::Error> {
        Nested::deserialize(from).map(Nested::flatten)
    }
}

impl Nested {
    fn flatten(self) -> Write {
        match self {
            Nested::Statements(statements) => Body::Statements(statements).into(),
            Nested::Script(script) => Body::Script(script).into(),
            Nested::Mark => Body::Mark.into(),
            Nested::WithCounters(statements) => Body::WithCounters(statements).into(),
            Nested::Parts(parts, is_piece) => Body::Parts { parts, is_piece }.into(),
            Nested::Restore(restore_parameters) => Body::Restore(restore_parameters).into(),
            Nested::Recorded(recording) => Body::Recorded(recording).into(),
            Nested::Rejected(failure) => failure.into(),
            Nested::Client(permissions, key, inner) => Write { permissions, key, ..inner.flatten() },
            Nested::Seeded(random, inner) => Write { random: Some(random), ..inner.flatten() },
            Nested::WithEpilogue(inner, epilogue) => Write { epilogue: Some(epilogue), ..inner.flatten() },
        }
    }
}

impl Serialize for Write {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Layer::Seeded(self).serialize(to)
    }
}

impl Serialize for Layer<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match *self {
            Layer::Seeded(write @ Write { random: Some(random), .. }) => {
                to.serialize_newtype_variant("Nested", 8, "Seeded", &(random, Layer::WithEpilogue(write)))
            }
            Layer::Seeded(write) => Layer::WithEpilogue(write).serialize(to),
            Layer::WithEpilogue(write @ Write { epilogue: Some(epilogue), .. }) => {
                to.serialize_newtype_variant("Nested", 9, "WithEpilogue", &(Layer::Client(write), epilogue))
            }
            Layer::WithEpilogue(write) => Layer::Client(write).serialize(to),
            Layer::Client(Write { permissions: None, key: None, body, .. }) => Layer::Body(body).serialize(to),
            Layer::Client(Write { permissions, key, body, .. }) => {
                to.serialize_newtype_variant("Nested", 7, "Client", &(permissions, key, Layer::Body(body)))
            }
            Layer::Body(Body::Recorded(recording)) => to.serialize_newtype_variant("Nested", 10, "Recorded", recording),
            Layer::Body(body) => body.serialize(to),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{EncodedValues, RandomKey};

    #[track_caller]
    fn assert_encoding(write: &Write, expected: &[&[u8]]) {
        let bytes = postcard::to_vec(write).unwrap();
        assert_eq!(bytes, expected.concat());
        assert_eq!(postcard::from_bytes::<Write>(&bytes).unwrap(), *write);
    }

    #[test]
    fn each_body_keeps_its_released_encoding() {
        let (one, encoded) = (|| vec![Statement::new("a").bind(1)], b"\x01\x01a\x01\x01\x02");
        let restore = RestoreParameters { file: 9, schema: Vec::new(), counters: Vec::new(), then: one() };
        assert_encoding(&Body::Statements(one().into()).into(), &[&[0], encoded]);
        assert_encoding(&Body::Script("a".to_owned()).into(), &[b"\x01\x01a"]);
        assert_encoding(&Body::Mark.into(), &[&[2]]);
        assert_encoding(&Body::WithCounters(one()).into(), &[&[3], encoded]);
        assert_encoding(&Body::Parts { parts: one(), is_piece: true }.into(), &[&[4], encoded, &[1]]);
        assert_encoding(&Body::Restore(restore).into(), &[&[5, 9, 0, 0], encoded]);
        assert_encoding(&Failure::Conflict.into(), &[&[6, 5]]);
        let values = EncodedValues::of(&[1.into()]).unwrap();
        let recording = Recording::new([("a", &values); 2].into_iter(), true);
        assert_encoding(
            &Body::Recorded(recording.into()).into(),
            &[b"\x0a\x01\x01a", &[2, 0, 0], &[6], &[1, 1, 2, 1, 1, 2], &[1]],
        );
    }

    #[test]
    fn each_combination_of_parts_keeps_its_released_nesting() {
        let key = IdempotencyKey { name: [3; 16], number: None, statements: 1, shared_id: None };
        let client = [&[7, 0, 1][..], &[3; 16], &[0, 2, 0]].concat();
        let seeded = [&[8][..], &[4; 32], &[1, 6]].concat();
        for parts in 0..8 {
            let [has_key, has_epilogue, is_seeded] = [1, 2, 4].map(|part| parts & part != 0);
            let write = Write {
                key: has_key.then(|| Box::new(key)),
                epilogue: has_epilogue.then(|| Box::new(Statement::new("e"))),
                random: is_seeded.then(|| Box::new(Randomness { key: RandomKey([4; 32]), streams: vec![6] })),
                ..Body::Script("a".to_owned()).into()
            };
            let expected: [(bool, &[u8]); 5] = [
                (is_seeded, &seeded),
                (has_epilogue, &[9]),
                (has_key, &client),
                (true, b"\x01\x01a"),
                (has_epilogue, b"\x01e\x00"),
            ];
            assert_encoding(&write, &expected.map(|(is_present, bytes)| if is_present { bytes } else { &[] }));
        }
    }
}
