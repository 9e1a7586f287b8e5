//! Batons, which name a stream from one HTTP request to the next.
//!
//! A baton is a random nonce, the place of its stream, and a checksum over both and the user. The checksum needs no
//! key: the nonce protects a held stream, and a forged portable baton opens a new stream, as any user can.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use microcluster::{Caller, Name};
use ring::digest::{Context, SHA256};

use crate::error::{Code, Error};

pub(crate) type Nonce = [u8; 16];

const CHECKSUM_BYTES: usize = 12;
const HELD: u8 = 0;
const PORTABLE: u8 = 1;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Baton {
    pub nonce: Nonce,
    pub place: StreamLocation,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StreamLocation {
    /// The stream is in this member's memory.
    Held(Name),
    /// The stream has no other state, so any member can resume it.
    Portable(Suspended),
}

/// What distinguishes a portable stream from a new one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Suspended {
    /// From [`Session::suspend`](microcluster::db::Session::suspend).
    pub counters: [i64; 3],
    /// The changed pragmas, one bit each.
    pub settings: u8,
}

/// Identifies the caller that a stream belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Owner(String);

impl Owner {
    pub fn of(caller: &Caller) -> Owner {
        Owner(match caller {
            Caller::User(user) => format!("user {}", user.full_name()),
            other => format!("{other:?}"),
        })
    }

    fn checksum(&self, content: &[u8]) -> [u8; CHECKSUM_BYTES] {
        let mut context = Context::new(&SHA256);
        for part in [self.0.as_bytes(), &[0], content] {
            context.update(part);
        }
        context.finish().as_ref().first_chunk().copied().unwrap_or_default()
    }
}

impl Baton {
    pub fn new(place: StreamLocation) -> Baton {
        Baton { nonce: rand::random(), place }
    }

    pub fn encode(&self, owner: &Owner) -> String {
        let mut bytes = self.nonce.to_vec();
        match &self.place {
            StreamLocation::Held(member) => {
                bytes.push(HELD);
                bytes.extend(member.as_str().as_bytes());
            }
            StreamLocation::Portable(Suspended { counters, settings }) => {
                bytes.push(PORTABLE);
                bytes.extend(counters.iter().flat_map(|counter| counter.to_be_bytes()));
                bytes.extend((*settings != 0).then_some(*settings));
            }
        }
        let checksum = owner.checksum(&bytes);
        bytes.extend(checksum);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    pub fn decode(text: &str, owner: &Owner) -> Result<Baton, Error> {
        let decoded = || {
            let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
            let (content, checksum) = bytes.split_last_chunk()?;
            let (nonce, place) = content.split_first_chunk().filter(|_| *checksum == owner.checksum(content))?;
            let place = match place.split_first()? {
                (&HELD, member) => StreamLocation::Held(str::from_utf8(member).ok()?.parse().ok()?),
                (&PORTABLE, state) => {
                    let (counters, rest) = state.as_chunks();
                    let counters = <[[u8; 8]; 3]>::try_from(counters).ok()?.map(i64::from_be_bytes);
                    StreamLocation::Portable(Suspended { counters, settings: rest.first().copied().unwrap_or(0) })
                }
                _ => return None,
            };
            Some(Baton { nonce: *nonce, place })
        };
        decoded().ok_or_else(Baton::invalid)
    }

    pub fn invalid() -> Error {
        Error::new(Code::BatonInvalid, "the baton is malformed or belongs to another user; open a new stream")
    }
}
