//! Invitations, which an admin issues to new users.

use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Address, Fingerprint, HostAddress, Name, Secret};

/// Longest text that is parsed. Hundreds of addresses fit.
const LENGTH_MAX: usize = 64 << 10;
const BEARER_TOKEN_PREFIX: &str = "mcu_";

/// An invitation to a cluster, as printed by `microctl users add`. A client redeems it once, with its
/// own certificate, through [`Client::accept_invitation`](crate::Client::accept_invitation).
///
/// ```no_run
/// use microcluster_client::{Client, Identity, Invitation, ServerTrust};
///
/// # async fn example(text: &str, identity: Identity) -> Result<(), Box<dyn std::error::Error>> {
/// let invitation: Invitation = text.parse()?;
/// let trust = ServerTrust::Pinned(invitation.fingerprint);
/// let client = Client::any_as(&invitation.addresses, &identity, &trust)?;
/// println!("{}", client.accept_invitation(&invitation.secret).await?.name);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Invitation {
    /// The name of the user.
    pub user: Name,
    /// Proves to the cluster that the client was invited.
    pub secret: Secret,
    /// The fingerprint of the cluster certificate.
    pub fingerprint: Fingerprint,
    /// The addresses of the members.
    pub addresses: Vec<Address>,
    /// The DNS names of the members that have one. They stay valid when `addresses` change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<HostAddress>,
    /// Load balancers or other stable addresses of the cluster, which a client tries before the members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub load_balancers: Vec<HostAddress>,
}

/// An error from parsing an [`Invitation`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvitationError {
    /// The input is corrupt or is not an invitation.
    #[error("the invitation is corrupt: copy the complete output of `microctl users add` again, without line breaks")]
    Damaged,
    /// The input is a join token.
    #[error("this is a join token for a machine, not an invitation for a user; pass it to `microctl init`")]
    JoinToken,
    /// The input is a user's bearer token.
    #[error(
        "this is a bearer token for a service, not an invitation; ask an admin for the output of `microctl users add`"
    )]
    BearerToken,
}

impl Invitation {
    /// Creates an invitation.
    #[must_use]
    pub fn new(user: Name, secret: Secret, fingerprint: Fingerprint, addresses: Vec<Address>) -> Self {
        Invitation { user, secret, fingerprint, addresses, hosts: Vec::new(), load_balancers: Vec::new() }
    }

    /// Encodes the invitation as the string to give to the new user.
    #[must_use]
    pub fn encode(&self) -> Secret {
        // Names, digits and addresses can always be written as JSON.
        Secret::new(STANDARD.encode(serde_json::to_vec(self).unwrap_or_default()))
    }
}

impl FromStr for Invitation {
    type Err = InvitationError;

    fn from_str(text: &str) -> Result<Self, InvitationError> {
        if text.trim().starts_with(BEARER_TOKEN_PREFIX) {
            return Err(InvitationError::BearerToken);
        }
        let is_complete = |invitation: &Invitation| !invitation.addresses.is_empty();
        decode(text.trim(), is_complete, InvitationError::Damaged, InvitationError::JoinToken)
    }
}

/// Decodes an invitation or a ticket from JSON in Base64, or fails with the error `corrupt` or `join_token`.
pub(crate) fn decode<T: DeserializeOwned, E>(
    text: &str,
    is_complete: fn(&T) -> bool,
    corrupt: E,
    join_token: E,
) -> Result<T, E> {
    if text.len() > LENGTH_MAX {
        return Err(corrupt);
    }
    let json = STANDARD.decode(text).or_else(|_| STANDARD_NO_PAD.decode(text)).unwrap_or_default();
    // Without the text of the JSON parser, which may quote the secret.
    match serde_json::from_slice::<T>(&json) {
        Ok(decoded) if is_complete(&decoded) => Ok(decoded),
        _ if json.windows(JOIN_TOKEN.len()).any(|part| part == JOIN_TOKEN) => Err(join_token),
        _ => Err(corrupt),
    }
}

/// A field that only join tokens have.
const JOIN_TOKEN: &[u8] = br#""join_addresses""#;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn invitation() -> Invitation {
        let addresses = vec!["10.0.0.1:9000".parse().unwrap(), "[::1]:9001".parse().unwrap()];
        Invitation::new("alice".parse().unwrap(), "ab12".into(), Fingerprint::of_der(b"x"), addresses)
    }

    #[test]
    fn an_invitation_round_trips() {
        let text = invitation().encode().into_string();
        assert_eq!(text.parse::<Invitation>().unwrap(), invitation());
        assert_eq!(format!(" {text}\n").parse::<Invitation>().unwrap(), invitation());
    }

    #[test]
    fn errors_tell_a_join_token_from_a_damaged_text() {
        let rejected = |text: &str| text.parse::<Invitation>().unwrap_err();
        assert_eq!(rejected(""), InvitationError::Damaged);
        assert_eq!(rejected(&invitation().encode().expose()[..40]), InvitationError::Damaged);
        let token = STANDARD.encode(r#"{"secret":"ab","fingerprint":"cd","join_addresses":["10.0.0.1:9000"]}"#);
        assert_eq!(rejected(&token), InvitationError::JoinToken);
        assert_eq!(rejected(" mcu_ab12\n"), InvitationError::BearerToken);
    }

    proptest! {
        #[test]
        fn any_text_is_an_invitation_or_an_error(
            text in ".{0,300}",
            bytes in proptest::collection::vec(any::<u8>(), 0..300),
        ) {
            let _ = text.parse::<Invitation>();
            let _ = STANDARD.encode(bytes).parse::<Invitation>();
        }
    }
}
