//! Authenticates callers, decides what they may do, and stops their requests when their access is revoked.

pub(crate) mod access_checks;
pub(crate) mod application_check;
pub(crate) mod custom_authenticator;
pub(crate) mod doubt;
pub(crate) mod member_authentication;
pub(crate) mod next_node;
pub(crate) mod revocation;
pub(crate) mod session_cookies;
pub(crate) mod sql_access;
pub(crate) mod user_authentication;
