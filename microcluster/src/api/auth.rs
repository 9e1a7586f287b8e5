//! Authenticates callers, decides what they may do, and stops their requests when their access is revoked.

pub(super) mod access_checks;
pub(super) mod application_check;
pub(super) mod custom_authenticator;
pub(super) mod doubt;
pub(super) mod member_authentication;
pub(super) mod next_node;
pub(super) mod revocation;
pub(super) mod session_cookies;
pub(super) mod sql_access;
pub(super) mod user_authentication;
