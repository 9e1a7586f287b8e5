//! Maps the claims of a valid token to a user's name and groups.

use std::borrow::Cow;
use std::collections::BTreeSet;

use microcluster_client::{Name, Timestamp};
use serde_json::Value;

use super::issuers_file::IssuerSettings;
use super::token_validation::{Token, TokenError, items, scalar_text};
use crate::users::credential_cache::Verified;

const NAME_BYTES_MAX: usize = 255;
const GROUPS_OMITTED: &str = "the issuer has omitted this user's groups from the token, because there are too many; \
    configure it to send only the groups that are assigned to this application";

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
    let mut claimed = group_names(token.claim(&issuer.groups_claim));
    claimed.retain(|group| is_usable(&&**group));
    let warning = omits(token, &issuer.groups_claim).then_some(GROUPS_OMITTED);
    let of_groups = claimed.iter().filter_map(|group| issuer.groups.get(&**group));
    let given: Vec<_> = of_groups.chain(issuer.users.get(name)).collect();
    if given.is_empty() && issuer.require.is_none() {
        return Err(warning.map_or_else(|| TokenError::Unlisted { issuer: issuer.name.clone() }, TokenError::Omitted));
    }
    let groups: BTreeSet<&Name> = given.into_iter().flat_map(|groups| &groups.0).collect();
    let qualified = |name: &str| format!("{}:{name}", issuer.name);
    Ok(Verified {
        name: qualified(name),
        claimed_groups: claimed.iter().map(|group| qualified(group)).collect(),
        groups: groups.into_iter().cloned().collect(),
        ends_at,
        warning,
    })
}

/// The groups in a claim: a name, a list of names, or an object with the names as its keys, as ZITADEL sends roles.
fn group_names(claim: &Value) -> BTreeSet<Cow<'_, str>> {
    match claim.as_object() {
        Some(groups) => {
            let held = groups.iter().filter(|(_, value)| value.is_object() || **value == true);
            held.map(|(name, _)| Cow::from(name.as_str())).collect()
        }
        None => items(claim).iter().filter(|group| !group.is_boolean()).filter_map(scalar_text).collect(),
    }
}

/// Whether the token only points to a claim (OpenID Connect Core, section 5.6.2), as Entra ID's do for a user in
/// more than 200 groups.
fn omits(token: &Token<'_>, claim: &str) -> bool {
    let is_announced = !token.claim("_claim_names")[claim].is_null() || *token.claim("hasgroups") == true;
    is_announced && token.claim(claim).is_null()
}
