//! Which web pages may use a listener. A browser lets every page send requests to a loopback address, or with the
//! user's client certificate: under the page's own origin (cross-site request forgery), or under a name that resolves
//! to that address (DNS rebinding).
//!
//! A page is the server's own if the browser says so in `Sec-Fetch-Site`, if its origin matches `Host` or a proxy's
//! `X-Forwarded-Host`, or if the application or the operator has named it.

use std::net::IpAddr;

use axum::extract::Request;
use axum::response::Response;
use http::header::{
    ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_REQUEST_HEADERS, HOST, ORIGIN, REFERER,
    UPGRADE,
};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, StatusCode};
use microcluster_client::Name;

use super::caller::is_forwarded;
use super::cors::{self, AllowedOrigin};
use super::route::Connection;
use super::warning_limit::WarningLimit;
use crate::error::Error;

const SEC_FETCH_SITE: &str = "sec-fetch-site";
const FORWARDED_HOST: &str = "x-forwarded-host";

/// The default is the policy of the Core API's listeners.
#[derive(Debug, Default)]
pub(crate) struct OriginPolicy {
    /// The name of an additional server.
    pub server: Option<Name>,
    /// Without any, responses have no CORS headers.
    pub allowed: Vec<AllowedOrigin>,
    pub foreign: ForeignOrigins,
    pub warnings: WarningLimit,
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
            // The application's own CORS layer could otherwise let a page pose as a proxy.
            ForeignOrigins::RejectCertifiedWrites | ForeignOrigins::RejectWrites if asks_to_pose(request) => &[],
            ForeignOrigins::RejectCertifiedWrites | ForeignOrigins::RejectWrites => return Ok(()),
            ForeignOrigins::Reject(hosts) => match host(request).filter(|host| !self.is_expected(host, hosts)) {
                None => hosts,
                Some(host) => {
                    return Err(self.rejection(&format!(
                        "does not serve the host {}; use its IP address, add the name to its allowed hosts, or {}",
                        shown(host),
                        self.advice()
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
        let reason = match page {
            None => "this page hides its origin, so give it another referrer policy, such as strict-origin".to_owned(),
            Some(page) => format!(
                "the Origin {} differs from the Host {}. If a proxy is in front, make it pass the browser's Host with \
                 its port (in nginx: proxy_set_header Host $http_host){}. Otherwise {}",
                shown(page),
                shown(host(request).unwrap_or_default()),
                if self.believes_proxies() { ", or send that in X-Forwarded-Host" } else { "" },
                self.advice()
            ),
        };
        Err(self.rejection(&format!("rejects requests from the pages of other sites; {reason}")))
    }

    pub(super) fn begin(&self, request: &Request) -> Option<Box<CrossOrigin>> {
        let headers = || cors::response_headers(&self.allowed, request.method(), request.headers());
        (!self.allowed.is_empty()).then(|| Box::new(CrossOrigin(headers())))
    }

    /// Also logs the reason, because the page's user is rarely the one who can fix it.
    fn rejection(&self, reason: &str) -> Error {
        let message = match &self.server {
            Some(server) => format!("the server {server} {reason}"),
            None => format!("this address {reason}"),
        };
        if self.warnings.allows() {
            tracing::warn!("{message}");
        }
        Error::forbidden(message)
    }

    fn advice(&self) -> String {
        match &self.server {
            Some(server) => {
                format!("allow the page with --server-origin {server}=ORIGIN, or with `cors_origin` in Rust")
            }
            None => "send a token, and no client certificate".to_owned(),
        }
    }

    /// After DNS rebinding, a page can set any header. Only the strictest policy claims to stop such a page.
    fn believes_proxies(&self) -> bool {
        !matches!(self.foreign, ForeignOrigins::Reject(_))
    }

    fn foreign_origin<'a>(&self, request: &'a Request, hosts: &[Authority]) -> Option<&'a HeaderValue> {
        let header = request.headers().get(ORIGIN)?;
        let is_served = is_same_origin(request) || self.is_served(header.to_str().unwrap_or_default(), request, hosts);
        (!is_served).then_some(header)
    }

    /// Whether the pages of this origin are the server's own, or allowed ones.
    fn is_served(&self, origin: &str, request: &Request, hosts: &[Authority]) -> bool {
        let forwarded = forwarded_host(request).filter(|_| self.believes_proxies());
        let mut own = hosts.iter().map(Authority::as_str).chain(host(request)).chain(forwarded);
        own.any(|host| is_origin_of(host, origin))
            || self.allowed.iter().any(|allowed| *allowed == AllowedOrigin::Any || allowed.names(origin))
    }

    /// No DNS server decides where an IP address or `localhost` leads, and an allowed page gains nothing by rebinding.
    fn is_expected(&self, host: &str, hosts: &[Authority]) -> bool {
        let is_allowed = |scheme| self.allowed.iter().any(|allowed| allowed.names(&format!("{scheme}://{host}")));
        host.parse::<Authority>().is_ok_and(|host| {
            let mut names = hosts.iter().map(Authority::host).chain(["localhost"]);
            host.host().trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
                || names.any(|name| name.eq_ignore_ascii_case(host.host()))
                || ["https", "http"].into_iter().any(is_allowed)
        })
    }
}

/// Whether a request comes from no page, or from one that this server has sent over HTTPS. Browsers send cookies also
/// for the pages of other ports. They name the origin in every request that changes something or opens a WebSocket.
pub(crate) fn may_use_cookie(request: &Request) -> bool {
    let Some(origin) = request.headers().get(ORIGIN) else { return true };
    let origin = origin.to_str().unwrap_or_default();
    let mut own = host(request).into_iter().chain(forwarded_host(request));
    is_same_origin(request) || origin.starts_with("https://") && own.any(|host| is_origin_of(host, origin))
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

/// The `Host` that the first proxy has received. A browser that classifies the request itself knows better.
fn forwarded_host(request: &Request) -> Option<&str> {
    let hosts = request.headers().get(FORWARDED_HOST).filter(|_| !request.headers().contains_key(SEC_FETCH_SITE))?;
    hosts.to_str().ok()?.split(',').next().map(str::trim)
}

/// This also recognises the server's own form, whose origin is `null` under the referrer policy `no-referrer`.
fn is_same_origin(request: &Request) -> bool {
    request.headers().get(SEC_FETCH_SITE).is_some_and(|site| site == "same-origin")
}

/// Whether a preflight asks for the permission to send `X-Forwarded-Host`.
fn asks_to_pose(request: &Request) -> bool {
    let lists = || request.headers().get_all(ACCESS_CONTROL_REQUEST_HEADERS).into_iter().flat_map(HeaderValue::to_str);
    cors::is_preflight(request)
        && lists().flat_map(|list| list.split(',')).any(|name| name.trim().eq_ignore_ascii_case(FORWARDED_HOST))
}

/// A header's value, for an error and the log.
fn shown(value: &str) -> String {
    format!("{:?}", &value[..value.floor_char_boundary(256)])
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

/// Whether another site loads the URL as an image, a script or a frame. Such a request has no `Origin`.
fn is_embedded_elsewhere(headers: &HeaderMap) -> bool {
    headers.get(SEC_FETCH_SITE).is_some_and(|site| site == "cross-site" || site == "same-site")
        && headers.get("sec-fetch-dest").is_none_or(|destination| destination != "document")
        && !headers.contains_key(ORIGIN)
}
