//! Users authenticated by an OpenID Connect (OIDC) issuer.

use std::sync::Arc;

use super::State;
use crate::cluster::Credential;
use crate::error::Error;
use crate::oidc::Issuers;

impl State {
    /// Whether this daemon trusts any issuer.
    pub(crate) fn has_issuers(&self) -> bool {
        self.shared::<Issuers>().is_some()
    }

    /// The credential that a token of an issuer is. `None` for a token that names no issuer of this daemon.
    pub(crate) async fn issued_credential(&self, token: &str) -> Result<Option<Arc<Credential>>, Error> {
        let Some(issuers) = self.shared::<Issuers>() else { return Ok(None) };
        let node = self.joined_node()?;
        let user = issuers.verify(token, node.now()).await?;
        Ok(user.map(|user| Arc::new(Credential::issued(user, token, node.now()))))
    }
}
