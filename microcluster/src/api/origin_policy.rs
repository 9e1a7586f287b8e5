//! Which web pages may use an additional server. A browser lets every page send requests to a loopback address: under
//! the page's own origin (cross-site request forgery), or under a name that resolves to that address (DNS rebinding).

use std::net::IpAddr;
use std::sync::Once;

use axum::extract::Request;
use axum::response::Response;
use http::header::{HOST, ORIGIN, REFERER, UPGRADE};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, StatusCode};
use microcluster_client::Name;

use super::cors::{self, AllowedOrigin};
use crate::error::Error;

const SEC_FETCH_SITE: &str = "sec-fetch-site";

#[derive(Debug)]
pub(crate) struct OriginPolicy {
    pub server: Name,
    /// Without any, responses have no CORS headers.
    pub allowed: Vec<AllowedOrigin>,
    pub foreign: ForeignOrigins,
}

/// What a server does with the requests of other pages.
#[derive(Debug)]
pub(crate) enum ForeignOrigins {
    Serve,
    Warn(Once),
    /// With the server's DNS names.
    Reject(Vec<Authority>),
}

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a valid host: use NAME or NAME:PORT, without a scheme, a wildcard or a path")]
pub(crate) struct HostError(String);

/// What remains to be done for a request once it has a response.
pub(super) struct CrossOrigin<'a> {
    policy: &'a OriginPolicy,
    headers: Option<HeaderMap>,
    /// The foreign origin of a mutating request.
    suspect: Option<HeaderValue>,
}

impl ForeignOrigins {
    pub fn rejected(hosts: &[String]) -> Result<ForeignOrigins, HostError> {
        let parse = |host: &String| {
            let is_plain = |parsed: &Authority| parsed.host() == host || parsed.port().is_some();
            let parsed = host.parse().ok().filter(is_plain).filter(|_| !host.contains(['*', '@']));
            parsed.ok_or_else(|| HostError(host.clone()))
        };
        hosts.iter().map(parse).collect::<Result<_, _>>().map(ForeignOrigins::Reject)
    }
}

impl OriginPolicy {
    pub(super) fn check(&self, request: &Request) -> Result<(), Error> {
        let ForeignOrigins::Reject(hosts) = &self.foreign else { return Ok(()) };
        let server = &self.server;
        if let Some(host) = host(request).filter(|host| !is_expected(host, hosts)) {
            return Err(Error::forbidden(format!(
                "the server {server} does not serve the host {host:?}; use its IP address, or add the name to its \
                 allowed hosts"
            )));
        }
        let page = match self.foreign_origin(request, hosts) {
            Some(origin) => origin.to_str().ok().filter(|origin| *origin != "null"),
            None if is_embedded_elsewhere(request.headers()) => {
                let page = referring_origin(request.headers());
                if self.is_served(page.unwrap_or_default(), request, hosts) {
                    return Ok(());
                }
                page
            }
            None => return Ok(()),
        };
        let advice = match page {
            Some(_) => "to serve this page, add it to the server's allowed hosts or CORS origins",
            None => "this page hides its origin, so give it another referrer policy, such as strict-origin",
        };
        Err(Error::forbidden(format!("the server {server} rejects requests from the pages of other sites; {advice}")))
    }

    pub(super) fn begin(&self, request: &Request) -> Option<Box<CrossOrigin<'_>>> {
        let headers = (!self.allowed.is_empty())
            .then(|| cors::response_headers(&self.allowed, request.method(), request.headers()));
        let may_mutate = || !request.method().is_safe() || request.headers().contains_key(UPGRADE);
        let suspect = match self.foreign {
            ForeignOrigins::Warn(_) => self.foreign_origin(request, &[]).filter(|_| may_mutate()).cloned(),
            _ => None,
        };
        (headers.is_some() || suspect.is_some()).then(|| Box::new(CrossOrigin { policy: self, headers, suspect }))
    }

    fn foreign_origin<'a>(&self, request: &'a Request, hosts: &[Authority]) -> Option<&'a HeaderValue> {
        let header = request.headers().get(ORIGIN)?;
        // The server's own form sends the origin `null` if its page has the referrer policy `no-referrer`.
        let is_same_origin = request.headers().get(SEC_FETCH_SITE).is_some_and(|site| site == "same-origin");
        (!is_same_origin && !self.is_served(header.to_str().unwrap_or_default(), request, hosts)).then_some(header)
    }

    /// Whether the pages of this origin are the server's own, or allowed ones.
    fn is_served(&self, origin: &str, request: &Request, hosts: &[Authority]) -> bool {
        // A proxy may terminate TLS, and replace the `Host` header.
        let mut own = hosts.iter().map(Authority::as_str).chain(host(request));
        own.any(|host| is_origin_of(host, origin))
            || self.allowed.iter().any(|allowed| *allowed == AllowedOrigin::Any || allowed.names(origin))
    }
}

impl CrossOrigin<'_> {
    pub fn end(&self, response: &mut Response) {
        for (name, value) in self.headers.iter().flatten() {
            response.headers_mut().append(name, value.clone());
        }
        if let (Some(origin), ForeignOrigins::Warn(once)) = (&self.suspect, &self.policy.foreign)
            && response.status() < StatusCode::BAD_REQUEST
        {
            once.call_once(|| {
                tracing::warn!(
                    server = %self.policy.server,
                    ?origin,
                    "a server without TLS has accepted a mutating request from a page of another site; unless its \
                     handlers authenticate their callers, add `reject_foreign_origins` to the server"
                );
            });
        }
    }
}

fn host(request: &Request) -> Option<&str> {
    let header = || request.headers().get(HOST).map(|host| host.to_str().unwrap_or_default());
    request.uri().authority().map(Authority::as_str).or_else(header)
}

fn is_origin_of(host: &str, origin: &str) -> bool {
    // Browsers omit the default port.
    let (page, default_port) = match origin.split_once("://") {
        Some(("http", page)) => (page, ":80"),
        Some(("https", page)) => (page, ":443"),
        _ => return false,
    };
    [Some(host), host.strip_suffix(default_port)].into_iter().flatten().any(|host| host.eq_ignore_ascii_case(page))
}

/// The origin in `Referer`. A page can omit that header, but cannot name another site in it.
fn referring_origin(headers: &HeaderMap) -> Option<&str> {
    let url = headers.get(REFERER)?.to_str().ok()?;
    Some(url.match_indices('/').nth(2).map_or(url, |(path_start, _)| &url[..path_start]))
}

/// No DNS server decides where an IP address or `localhost` leads.
fn is_expected(host: &str, hosts: &[Authority]) -> bool {
    host.parse::<Authority>().is_ok_and(|host| {
        host.host().trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || hosts.iter().map(Authority::host).chain(["localhost"]).any(|name| name.eq_ignore_ascii_case(host.host()))
    })
}

/// Whether another site loads the URL as an image, a script or a frame. Such a request has no `Origin`.
fn is_embedded_elsewhere(headers: &HeaderMap) -> bool {
    headers.get(SEC_FETCH_SITE).is_some_and(|site| site == "cross-site" || site == "same-site")
        && headers.get("sec-fetch-dest").is_none_or(|destination| destination != "document")
        && !headers.contains_key(ORIGIN)
}
