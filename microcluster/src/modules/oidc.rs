//! Single sign-on (SSO) with OpenID Connect (OIDC): trusted issuers and token verification.
//!
//! A member verifies a token locally with the issuer's public keys. The cluster stores nothing about
//! these users.

mod claim_mapping;
#[cfg(feature = "oidc")]
mod discovery;
mod entries;
mod issuers_file;
mod jwks;
#[cfg(feature = "oidc")]
mod key_refresh;
#[cfg(not(feature = "oidc"))]
mod key_refresh_disabled;
mod routes;
mod token_validation;

use std::collections::BTreeMap;
#[cfg(feature = "oidc")]
use std::path::Path;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use microcluster_client::{Name, Timestamp};

use crate::error::Error;
use crate::membership::upgrade::Replica;
use crate::module::{Module, NodeContext};
use crate::state::Need;
use crate::supervisor::Task;
#[cfg(feature = "oidc")]
use crate::support::http_client::Web;
use crate::support::metrics::{Metrics, number};
use crate::tasks::join_all;
use crate::users::credential_cache::{TokenVerifier, Verified};
use issuers_file::IssuerSettings;
#[cfg(feature = "oidc")]
use key_refresh::KeyRefresher;
#[cfg(not(feature = "oidc"))]
use key_refresh_disabled::KeyRefresher;
use token_validation::Token;

#[cfg(feature = "oidc")]
pub use discovery::{Discovery, DiscoveryError};
pub use issuers_file::IssuersError;

pub(super) fn module(issuers: Option<Arc<Issuers>>) -> Module {
    let mut module = Module::built_in().core_routes_with(issuers.clone(), routes::routes).node_task_with(
        issuers.clone(),
        "issuers",
        Need::Node(Replica::Open),
        refresh_keys,
    );
    let Some(issuers) = issuers else { return module };
    module.rejected_settings.clone_from(&issuers.mistakes);
    module.system.token_verifier = Some(issuers.clone());
    module.core_metrics(move |_, into| issuers.measure(into))
}

/// Keeps the keys of all issuers current, with a copy in the state directory. Returns only if there are no issuers.
async fn refresh_keys(issuers: Option<Arc<Issuers>>, NodeContext { state, .. }: NodeContext, task: Arc<Task>) {
    let Some(issuers) = issuers else { return };
    join_all(issuers.issuers.iter().map(|issuer| issuer.keys.refresh_periodically(state.state_dir(), &task))).await;
}

/// The OpenID Connect (OIDC) issuers whose users may authenticate. The handbook's `doc/users.md`
/// describes the file format.
///
/// ```no_run
/// use microcluster::{Daemon, Issuers};
///
/// let daemon = Daemon::builder("/var/lib/product").issuers(Issuers::read("/etc/product/issuers.yaml")?);
/// # let _ = daemon;
/// # Ok::<(), microcluster::IssuersError>(())
/// ```
#[derive(Debug)]
#[doc(alias("OIDC", "SSO"))]
pub struct Issuers {
    issuers: Vec<Issuer>,
    /// The mistakes in the file that do not keep a member from starting.
    mistakes: Vec<String>,
}

#[derive(Debug)]
struct Issuer {
    settings: IssuerSettings,
    keys: KeyRefresher,
}

impl Issuers {
    /// Reads the issuers from a YAML file. No issuer is contacted yet, so a daemon can start while an
    /// issuer is down.
    ///
    /// A file that leaves in doubt who is admitted, for example with a repeated key, keeps only a daemon without a
    /// cluster from starting. A member denies the doubtful access, and fails `microctl status --check`.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    #[cfg(feature = "oidc")]
    pub fn read(path: impl AsRef<Path>) -> Result<Issuers, IssuersError> {
        let path = path.as_ref();
        let issuer = |settings: IssuerSettings| {
            let ca_file = settings.ca_file.value().map(AsRef::<Path>::as_ref);
            let web = Web::with_proxies(ca_file).map_err(|error| IssuersError::new(path, error))?;
            Ok(Issuer { keys: KeyRefresher::new(settings.name.clone(), settings.url.clone(), web), settings })
        };
        let file = issuers_file::read(path)?;
        let issuers = file.issuers.into_iter().map(issuer).collect::<Result<_, IssuersError>>()?;
        Ok(Issuers { issuers, mistakes: file.mistakes })
    }

    /// What a client needs to get a token.
    pub(crate) fn public(&self) -> Vec<microcluster_client::Issuer> {
        self.issuers.iter().map(|issuer| issuer.settings.public()).collect()
    }

    /// The issuers' names, each with a digest of its rules. Equal on members that admit the same users.
    pub(crate) fn summary(&self) -> String {
        let mut issuers: Vec<String> = self.issuers.iter().map(|issuer| issuer.settings.summary()).collect();
        issuers.sort();
        issuers.join(" ")
    }

    /// The names of the issuers whose every account is a user. The [summary](Issuers::summary) omits this.
    pub(crate) fn open_to_all(&self) -> String {
        let open = self.issuers.iter().filter(|issuer| issuer.settings.admits_all());
        let mut names: Vec<&str> = open.map(|issuer| issuer.settings.name.as_str()).collect();
        names.sort_unstable();
        if names.is_empty() { "none".to_owned() } else { names.join(" ") }
    }

    /// Why the last attempt to read the keys has failed, by the name of the issuer.
    pub(crate) fn failures(&self) -> BTreeMap<Name, String> {
        self.issuers.iter().filter_map(|issuer| Some((issuer.settings.name.clone(), issuer.keys.failure()?))).collect()
    }

    pub(crate) fn measure(&self, into: &Metrics) {
        for Issuer { settings, keys } in &self.issuers {
            let failed =
                into.gauge("microcluster_issuer_failed", "1 if this member cannot fetch the keys of an OIDC issuer");
            failed.with("issuer", &settings.name).set(number(keys.failure().is_some().into()));
        }
    }
}

impl TokenVerifier for Issuers {
    fn verify<'a>(&'a self, token: &'a str, now: Timestamp) -> BoxFuture<'a, Result<Option<Verified>, Error>> {
        Box::pin(async move {
            let Some(token) = Token::parse(token) else { return Ok(None) };
            let Some(issuer) = self.issuers.iter().find(|issuer| token.issuer() == Some(&issuer.settings.url)) else {
                return Ok(None);
            };
            issuer.keys.check_signature(&token).await?;
            Ok(Some(claim_mapping::user(&token, &issuer.settings, now)?))
        })
    }
}
