//! How many users, credentials and groups there can be.

use super::UserError;
use crate::db;

/// Most users, and most credentials of all users and of one.
pub(super) const USERS_MAX: i64 = 10_000;
pub(super) const CREDENTIALS_MAX: i64 = 20_000;
/// Of the expired credentials of a user, as many stay as there can be valid ones. So a wrong clock, by which all have
/// expired, deletes no valid one.
pub(super) const OWN_CREDENTIALS_MAX: i64 = 32;
/// Most groups of one user.
pub(super) const GROUPS_MAX: usize = 32;

pub(super) fn check_count(count: i64, max: i64, what: &'static str) -> Result<(), db::Error> {
    if count < max { Ok(()) } else { Err(db::Error::other(UserError::TooMany { what, max })) }
}
