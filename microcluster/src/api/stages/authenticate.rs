//! Finds out who sends a request. The caller is known, rejected or unknown, and no later stage changes who it is.
//!
//! Members and users are found in memory. Only other clients need a read of the cluster's newest state, which
//! concurrent requests share. While the daemon starts, they wait up to 5 s. The access rule sees a rejected credential
//! as an anonymous client or a bare certificate.
//!
//! Only a Raft connection from an unknown certificate gets 403 without that read. A member that does not know its
//! leader can never catch up, and that leader has to learn why.

use std::sync::Arc;

use axum::extract::Request;
use microcluster_client::internal::key_headers;
use microcluster_client::{CredentialKind, Fingerprint};

use super::exchange::Exchange;
use crate::api::auth::access_checks::is_on_socket;
use crate::api::auth::application_check::PassedCheck;
use crate::api::auth::custom_authenticator::Authenticator;
use crate::api::auth::doubt::{Doubt, is_rejection};
use crate::api::auth::member_authentication::{CLIENT_TIMEOUT, MEMBER_TIMEOUT, forwarded_caller};
use crate::api::auth::user_authentication::{Shown, has_deciding_token, note_user};
use crate::api::caller::{Caller, PASSED_ON, is_forwarded};
use crate::api::connection_user::Acceptance;
use crate::api::context::RequestContext;
use crate::api::forwarding::origin;
use crate::api::lifecycle_checks::wait_for_start;
use crate::api::route::{Head, Route, RouteAccess};
use crate::db::AsInternal;
use crate::error::Error;
use crate::membership::trust_store::TrustedAs;
use crate::node::Node;
use crate::state::{Lifecycle, LifecycleError, Need};

const FORMER_MEMBER: &str =
    "the member that has forwarded this request is no longer in the cluster; try again, or use another member";

/// What `authorize` needs in addition to the caller, which is in the request's context.
#[derive(Default)]
pub(super) struct Authenticated {
    /// The response, because this member cannot tell who has sent the request, or rejects its credential. A credential
    /// that belongs to nobody is left to the route's rule.
    pub failure: Option<Error>,
    /// Repeats the application's own authentication.
    pub recheck: Option<PassedCheck>,
    pub acceptance: Option<Acceptance>,
}

/// The client of a request, while it is authenticated.
struct Client<'a> {
    route: &'a Route,
    context: &'a mut RequestContext,
    request: &'a mut Request,
    shown: Shown,
    /// Whether the client claims to forward the request for another caller.
    is_forwarding: bool,
}

pub(super) async fn authenticate(Exchange { route, context, request, .. }: &mut Exchange<'_>) -> Authenticated {
    let names_caller = is_forwarded(request);
    let mut authenticated = Authenticated::default();
    if is_on_socket(context) && has_deciding_token(route, &context.state, request.headers()) {
        context.disregard_connection();
    }
    if !is_on_socket(context) {
        let shown = Shown::of(context, request);
        let is_forwarding = names_caller && context.connection.certificate.is_some();
        let mut client = Client { route, context, request, shown, is_forwarding };
        if !client.recognise() {
            authenticated = Box::pin(client.investigate()).await;
        }
    } else if route.is_core()
        && let Some(state) = context.state.during_init_hook()
    {
        context.state = state;
    }
    if names_caller {
        context.caller = forwarded_caller(context, request.headers_mut());
        origin::restore(context, request);
    }
    if context.caller.is_none() && (route.check.is_some() || route.placement.may_forward()) {
        context.caller = Some(context.connected());
    }
    authenticated
}

impl Client<'_> {
    /// Authenticates the client from memory. Returns whether that is final.
    fn recognise(&mut self) -> bool {
        let has_token = self.shown.issued.is_some() || self.shown.secret.is_some();
        if !has_token && self.context.connection.certificate.is_none() {
            return Authenticator::of(self.route, &self.context.state).is_none();
        }
        let needs_more = self.is_forwarding || self.shown.issued.is_some();
        if let Ok(node) = self.context.state.joined_node() {
            match self.note_member(&node) {
                Some(TrustedAs::Member) => return true,
                Some(TrustedAs::Joiner) if self.route.access == RouteAccess::Joiner => return !self.is_forwarding,
                None if !needs_more && note_user(self.context, self.shown.find_cached(&node)) => return true,
                Some(TrustedAs::Joiner) | None => {}
            }
        }
        self.route.ignores_callers() && !needs_more
    }

    /// Authenticates the client by all other means.
    async fn investigate(mut self) -> Authenticated {
        let error = match self.evaluate().await {
            Ok(recheck) => {
                let acceptance = recheck.as_ref().map(|_| self.context.connection.user.accept());
                return Authenticated { failure: None, recheck, acceptance };
            }
            Err(error) => error,
        };
        if !is_rejection(error.status()) && (self.is_forwarding || !self.route.ignores_callers()) {
            self.context.doubt = Some(Doubt::Unknown(error.message().into()));
        }
        let has_waited_in_vain =
            self.route.need != Need::Nothing && self.context.state.lifecycle() == Lifecycle::Starting;
        // An open route runs until something asks for the caller.
        let may_run = !self.needs_caller() && !self.is_forwarding && !has_waited_in_vain;
        Authenticated { failure: (!may_run).then_some(error), ..Authenticated::default() }
    }

    /// Returns the application's check if that has authenticated the client.
    async fn evaluate(&mut self) -> Result<Option<PassedCheck>, Error> {
        let waits = self.route.need != Need::Nothing || !self.route.is_core() && self.needs_caller();
        if waits && self.context.state.lifecycle() == Lifecycle::Starting {
            wait_for_start(&self.context.state).await;
        }
        let node = match self.context.state.joined_node() {
            Ok(node) => node,
            // Without a cluster there are no members and no users.
            Err(LifecycleError::Uninitialised) if self.shown.issued.is_none() => return Ok(None),
            Err(not_now) => return Err(not_now.into()),
        };
        if self.find_member(&node).await? {
            return Ok(None);
        }
        // The new database has a quorum before it has the backup's users.
        if self.context.state.lifecycle() == Lifecycle::Restoring {
            return Err(LifecycleError::Initialising.into());
        }
        let mut verdict = self.find_user(&node).await;
        if self.context.user.is_some() {
            return Ok(None);
        }
        if self.is_forwarding && self.forwards_for_client() {
            let is_user = self.find_certificate_user(&node).await?;
            return if is_user { Ok(None) } else { Err(Error::unavailable(FORMER_MEMBER).retry_after(1)) };
        }
        // Before the quorum read for a certificate, so that the application's own clients need none.
        if let Some(authenticator) = Authenticator::of(self.route, &self.context.state) {
            let connection = Arc::clone(&self.context.connection);
            match authenticator.sign_in(self.context, Head::of(self.request, &connection)).await {
                Ok(Some(recheck)) => return Ok(Some(recheck)),
                Ok(None) => {}
                Err(error) => verdict = verdict.and(Err(error)),
            }
        }
        if let Some(certificate) = self.context.connection.certificate.filter(|_| !self.route.ignores_callers()) {
            if !self.route.is_guarded() {
                // A token replaces the certificate as the client's credential, so its owner does not matter.
                self.context.doubt = self.shown.certificate.map(|_| Doubt::Certificate);
            } else if self.find_owner(&node, certificate).await? {
                return Ok(None);
            }
        }
        verdict.map(|()| None)
    }

    /// Whether the client is a member or a joiner. Reads the newest state where it may have just become a member.
    async fn find_member(&mut self, node: &Node) -> Result<bool, Error> {
        let trusted_as = self.note_member(node);
        let Some(certificate) = self.context.connection.certificate else { return Ok(false) };
        let is_user = || node.users.cache.find(CredentialKind::Certificate, &certificate, node.now()).is_some();
        let needs_member = self.route.access != RouteAccess::Joiner && !self.route.ignores_callers();
        match trusted_as {
            Some(TrustedAs::Member) => {}
            _ if self.is_forwarding && !is_user() => node.trust_refresher.confirm(&certificate, MEMBER_TIMEOUT).await?,
            Some(TrustedAs::Joiner) if needs_member => {
                node.trust_refresher.confirm(&certificate, MEMBER_TIMEOUT).await?;
            }
            // The trust store follows the replica with a delay.
            None if self.route.check.is_some() || self.route.is_raft_transport() => {
                node.trust_refresher.refresh().await?;
            }
            Some(TrustedAs::Joiner) | None => {}
        }
        Ok(self.note_member(node).is_some())
    }

    /// Whether the sender, which is no member, passes on a client's request as a member would. Its certificate would
    /// then replace that client.
    fn forwards_for_client(&self) -> bool {
        let is_client = |value| !matches!(Caller::from_header(value), Caller::Socket | Caller::Member(_));
        let headers = self.request.headers();
        headers.contains_key(key_headers::RECOVERY) && headers.get(PASSED_ON).is_some_and(is_client)
    }

    /// Finds the user of a token, a session or a cached certificate.
    async fn find_user(&mut self, node: &Node) -> Result<(), Error> {
        // A token that names no issuer of this daemon may be the application's own.
        if let Some(token) = &self.shown.issued {
            let verified = self.context.state.issued_credential(token.expose()).await;
            // The client means to be the token's user, so its certificate must not make it another one.
            let credential = verified.inspect_err(|_| self.shown.certificate = None)?;
            if note_user(self.context, credential) {
                return Ok(());
            }
        }
        if !note_user(self.context, self.shown.find_cached(node))
            && let Some((kind, fingerprint)) = self.shown.secret
            && (self.route.is_for_users() || !self.route.is_core())
        {
            let credential = node.users.look_up(kind, fingerprint).await?;
            note_user(self.context, credential);
        }
        Ok(())
    }

    /// Whether a member, a joiner or a user has the certificate, in the replica or else in the newest state.
    async fn find_owner(&mut self, node: &Node, certificate: Fingerprint) -> Result<bool, Error> {
        // A member that does not know its leader can never catch up. Its 403 tells that leader so.
        if self.route.is_raft_transport() {
            node.trust_refresher.unknown_certificate_seen();
            return Ok(false);
        }
        if self.find_certificate_user(node).await? {
            return Ok(true);
        }
        let timeout = if self.route.is_between_members() { MEMBER_TIMEOUT } else { CLIENT_TIMEOUT };
        node.trust_refresher.confirm(&certificate, timeout).await?;
        Ok(self.note_member(node).is_some() || self.find_certificate_user(node).await?)
    }

    async fn find_certificate_user(&mut self, node: &Node) -> Result<bool, Error> {
        let Some(certificate) = self.shown.certificate else { return Ok(false) };
        let credential = node.users.find_stored(CredentialKind::Certificate, certificate).await?;
        Ok(note_user(self.context, credential))
    }

    /// Notes the node that decides, and the member or joiner that has the client's certificate, unless a token takes
    /// its place.
    fn note_member(&mut self, node: &Node) -> Option<TrustedAs> {
        self.context.node = node.system_db.internal().serial();
        self.context.member = self.context.connection.certificate.and_then(|it| node.trust.owner(&it));
        if self.context.member.is_some()
            && !self.is_forwarding
            && has_deciding_token(self.route, &self.context.state, self.request.headers())
        {
            self.context.disregard_connection();
            self.shown.certificate = None;
        }
        self.context.member.as_ref().map(|(_, trusted_as)| *trusted_as)
    }

    /// Whether the route's rule depends on the caller.
    fn needs_caller(&self) -> bool {
        self.route.is_guarded() || self.route.check.is_some()
    }
}
