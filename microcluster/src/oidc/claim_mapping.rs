//! Maps the claims of a valid token to a user's name and groups.

use std::collections::BTreeSet;

use microcluster_client::{Name, Timestamp};

use super::issuers_file::IssuerSettings;
use super::token_validation::{Token, TokenError, texts};

const NAME_BYTES_MAX: usize = 255;
const GROUPS_OMITTED: &str = "the issuer has omitted this user's groups from the token, because there are too many; \
    configure it to send only the groups that are assigned to this application";

/// The user of a valid token.
pub(crate) struct Verified {
    /// `ISSUER:NAME`.
    pub name: String,
    /// The groups at the issuer, each as `ISSUER:GROUP`.
    pub claimed_groups: Vec<String>,
    /// The groups of the cluster that the operator gives this user.
    pub groups: Vec<Name>,
    /// When the token counts no longer.
    pub ends_at: Timestamp,
    /// Why the user may have fewer permissions than expected.
    pub warning: Option<&'static str>,
}

/// Checks the claims of a token whose signature is right, and returns its user.
pub(super) fn user(token: &Token<'_>, issuer: &IssuerSettings, now: Timestamp) -> Result<Verified, TokenError> {
    let ends_at = token.check_claims(issuer, now)?;
    let is_usable = |name: &&str| (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    let name = token.claim(&issuer.name_claim).as_str().filter(is_usable);
    let name = name.ok_or_else(|| TokenError::Claim { claim: issuer.name_claim.clone() })?;
    // Some issuers leave the claim out, and some write it as a text.
    let verified = token.claim("email_verified");
    if issuer.name_claim == "email" && !(verified.is_null() || *verified == true || *verified == "true") {
        return Err(TokenError::Unverified);
    }
    let claimed: BTreeSet<&str> = texts(token.claim(&issuer.groups_claim)).filter(is_usable).collect();
    let given = claimed.iter().filter_map(|group| issuer.groups.get(*group)).chain(issuer.users.get(name));
    let groups: BTreeSet<&Name> = given.flat_map(|groups| &groups.0).collect();
    let qualified = |name: &str| format!("{}:{name}", issuer.name);
    Ok(Verified {
        name: qualified(name),
        claimed_groups: claimed.into_iter().map(qualified).collect(),
        groups: groups.into_iter().cloned().collect(),
        ends_at,
        warning: omits(token, &issuer.groups_claim).then_some(GROUPS_OMITTED),
    })
}

/// Whether the token only points to a claim (OpenID Connect Core, section 5.6.2), as Entra ID's do for a user in
/// more than 200 groups.
fn omits(token: &Token<'_>, claim: &str) -> bool {
    let is_announced = !token.claim("_claim_names")[claim].is_null() || *token.claim("hasgroups") == true;
    is_announced && token.claim(claim).is_null()
}
