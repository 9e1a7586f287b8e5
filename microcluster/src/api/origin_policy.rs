//! Which web pages may use a listener. A browser lets every page send requests to a loopback address, or with the
//! user's client certificate: under the page's own origin (cross-site request forgery), or under a name that resolves
//! to that address (DNS rebinding).

use std::net::IpAddr;

use axum::extract::Request;
use axum::response::Response;
use http::header::{ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST, ORIGIN, REFERER, UPGRADE};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, StatusCode};
use microcluster_client::Name;

use super::caller::is_forwarded;
use super::cors::{self, AllowedOrigin};
use super::route::Connection;
use crate::error::Error;

const SEC_FETCH_SITE: &str = "sec-fetch-site";

/// The default is the policy of the Core API's listeners.
#[derive(Debug, Default)]
pub(crate) struct OriginPolicy {
    /// The name of an additional server.
    pub server: Option<Name>,
    /// Without any, responses have no CORS headers.
    pub allowed: Vec<AllowedOrigin>,
    pub foreign: ForeignOrigins,
}

/// Which requests of other pages a listener rejects.
#[derive(Debug, Default)]
pub(crate) enum ForeignOrigins {
    /// Over TLS: the writes and WebSockets that carry a client certificate, which a browser adds by itself.
    #[default]
    RejectCertifiedWrites,
    /// All writes and WebSockets.
    RejectWrites,
    /// All of them, and those for other hosts than these DNS names.
    Reject(Vec<Authority>),
}

/// The CORS headers for the response to a request.
pub(super) struct CrossOrigin(HeaderMap);

impl ForeignOrigins {
    pub fn rejected(hosts: &[String]) -> Result<ForeignOrigins, String> {
        let parse = |host: &String| {
            let is_plain = |parsed: &Authority| parsed.host() == host || parsed.port().is_some();
            let parsed = host.parse().ok().filter(is_plain).filter(|_| !host.contains(['*', '@']));
            parsed.ok_or_else(|| {
                format!("{host:?} is not a valid host: use NAME or NAME:PORT, without a scheme, a wildcard or a path")
            })
        };
        hosts.iter().map(parse).collect::<Result<_, _>>().map(ForeignOrigins::Reject)
    }
}

impl OriginPolicy {
    pub(super) fn check(&self, request: &Request, connection: &Connection) -> Result<(), Error> {
        // A browser names the origin of every request that may write.
        let may_be_write_of_page = || {
            request.headers().contains_key(ORIGIN)
                && (!request.method().is_safe() || request.headers().contains_key(UPGRADE))
        };
        // The certificate of a forwarded request is a member's, which has already checked that of its client.
        let is_certified = || connection.certificate.is_some() && !is_forwarded(request);
        let hosts: &[Authority] = match &self.foreign {
            ForeignOrigins::RejectCertifiedWrites if may_be_write_of_page() && is_certified() => &[],
            ForeignOrigins::RejectWrites if may_be_write_of_page() => &[],
            ForeignOrigins::RejectCertifiedWrites | ForeignOrigins::RejectWrites => return Ok(()),
            ForeignOrigins::Reject(hosts) => match host(request).filter(|host| !is_expected(host, hosts)) {
                None => hosts,
                Some(host) => {
                    return Err(self.rejection(&format!(
                        "does not serve the host {host:?}; use its IP address, or add the name to its allowed hosts"
                    )));
                }
            },
        };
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
        let advice = match (page, &self.server) {
            (None, _) => "this page hides its origin, so give it another referrer policy, such as strict-origin",
            (Some(_), Some(_)) => "to serve this page, add it to the server's allowed hosts or CORS origins",
            (Some(_), None) => "send a token, and no client certificate",
        };
        Err(self.rejection(&format!("rejects requests from the pages of other sites; {advice}")))
    }

    pub(super) fn begin(&self, request: &Request) -> Option<Box<CrossOrigin>> {
        let headers = || cors::response_headers(&self.allowed, request.method(), request.headers());
        (!self.allowed.is_empty()).then(|| Box::new(CrossOrigin(headers())))
    }

    fn rejection(&self, reason: &str) -> Error {
        Error::forbidden(match &self.server {
            Some(server) => format!("the server {server} {reason}"),
            None => format!("this address {reason}"),
        })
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

impl CrossOrigin {
    pub fn end(&self, response: &mut Response) {
        // The application's own CORS layer has responded. A browser rejects two such headers.
        if response.headers().contains_key(ACCESS_CONTROL_ALLOW_ORIGIN) {
            return;
        }
        // A mounted router without such a layer has no route for a preflight.
        if self.0.contains_key(ACCESS_CONTROL_ALLOW_METHODS) && response.status() == StatusCode::METHOD_NOT_ALLOWED {
            *response.status_mut() = StatusCode::NO_CONTENT;
        }
        for (name, value) in &self.0 {
            response.headers_mut().append(name, value.clone());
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
