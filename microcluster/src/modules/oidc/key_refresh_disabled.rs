//! Replaces `key_refresh` in a build without the `oidc` feature.

use std::path::Path;

use super::token_validation::{Token, TokenError};
use crate::supervisor::Task;

/// Has no values, so the member behaves like any other that was started without issuers.
#[derive(Debug)]
pub(super) enum KeyRefresher {}

impl KeyRefresher {
    pub fn failure(&self) -> Option<String> {
        match *self {}
    }

    pub async fn check_signature(&self, _: &Token<'_>) -> Result<(), TokenError> {
        match *self {}
    }

    pub async fn refresh_periodically(&self, _: &Path, _: &Task) {
        match *self {}
    }
}
