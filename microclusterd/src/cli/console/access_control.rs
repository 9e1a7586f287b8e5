//! Access control for the console: only the browser that opened the link is admitted.
//!
//! - **The link** works once and sets a session cookie.
//! - **Other sites** cannot use the cookie. It is `SameSite=Strict`, and each request's `Origin` is checked (against
//!   CSRF), as is its `Host` (against DNS rebinding).
//! - **Other local users** can run servers on other loopback ports, and browsers send cookies regardless of the port.
//!   The console is therefore served under a secret path, and the cookie is scoped to that path.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use data_encoding::HEXLOWER;
use microcluster::axum::extract::{ConnectInfo, Path, Request, State};
use microcluster::axum::http::header::{COOKIE, HOST, ORIGIN, SET_COOKIE};
use microcluster::axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use microcluster::axum::middleware::Next;
use microcluster::axum::response::{Html, IntoResponse, Response};
use microcluster_client::Secret;
use parking_lot::Mutex;

use crate::cli::terminal::program_name::named;

const COOKIE_NAME: &str = "console";

/// The secrets of one console.
pub(super) struct AccessControl {
    address: SocketAddr,
    /// The path below which everything is, such as `/4f…`.
    folder: String,
    cookie: Secret,
    keys: Mutex<Vec<LinkKey>>,
}

/// What a link has in it, until it is used.
struct LinkKey {
    text: Secret,
    /// The only user whose processes may use it; `None` for all who know it.
    user: Option<u32>,
}

impl AccessControl {
    pub fn new(address: SocketAddr) -> AccessControl {
        AccessControl { address, folder: format!("/{}", secret()), cookie: secret().into(), keys: Mutex::default() }
    }

    /// A new link for whoever reads the terminal.
    pub fn link(&self) -> String {
        self.link_for(None)
    }

    /// A new link for browsers of this user; `None` where the system does not report a connection's owner.
    pub fn link_for_this_user(&self) -> Option<String> {
        can_identify_peers().then(|| self.link_for(Some(this_user())))
    }

    pub fn folder(&self) -> &str {
        &self.folder
    }

    fn link_for(&self, user: Option<u32>) -> String {
        let text = secret();
        let link = format!("http://{}/open/{text}", self.address);
        self.keys.lock().push(LinkKey { text: text.into(), user });
        link
    }

    /// Whether the key of a link is valid. This uses it up.
    fn take(&self, text: &str, client: SocketAddr) -> bool {
        let text = Secret::from(text);
        let mut keys = self.keys.lock();
        let is_for = |key: &LinkKey| key.user.is_none_or(|user| user_of(client, self.address) == Some(user));
        let position = keys.iter().position(|key| key.text == text && is_for(key));
        position.map(|index| keys.swap_remove(index)).is_some()
    }

    fn knows(&self, headers: &HeaderMap) -> bool {
        let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
        let mut pairs = cookies.flat_map(|value| value.split(';')).filter_map(|pair| pair.trim().split_once('='));
        pairs.any(|(name, value)| name == COOKIE_NAME && Secret::from(value) == self.cookie)
    }
}

/// 256 random bits, as text for an address.
fn secret() -> String {
    HEXLOWER.encode(&rand::random::<[u8; 32]>())
}

/// GET `/open/{key}`: trades the key of a link for a cookie.
pub(super) async fn open(
    State(access): State<Arc<AccessControl>>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    Path(key): Path<String>,
) -> Response {
    if !access.take(&key, client) {
        return refuse("This link was already used, or belongs to another user.");
    }
    let folder = access.folder();
    // The browser continues by a page, not by a redirect: after a click on another site it would not send the cookie.
    let page = Html(format!("<!doctype html><meta http-equiv=\"refresh\" content=\"0; url={folder}/\">"));
    let cookie = format!("{COOKIE_NAME}={}; Path={folder}/; HttpOnly; SameSite=Strict", access.cookie.expose());
    ([(SET_COOKIE, cookie)], page).into_response()
}

/// Lets a request into the folder if it has the cookie and comes from the page itself.
pub(super) async fn check(State(access): State<Arc<AccessControl>>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    if !access.knows(headers) {
        return refuse("This browser is not signed in.");
    }
    if !is_from_page(request.method(), headers) {
        return refuse("Cross-origin requests are not allowed.");
    }
    next.run(request).await
}

/// Whether the browser says that the page itself sends a request, or its user, by hand. A change needs an origin.
fn is_from_page(method: &Method, headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let expected = text(HOST.as_str()).map(|host| format!("http://{host}"));
    let origin = match headers.get(ORIGIN) {
        Some(_) => text(ORIGIN.as_str()) == expected.as_deref(),
        None => *method == Method::GET,
    };
    origin && text("sec-fetch-site").is_none_or(|site| matches!(site, "same-origin" | "none"))
}

/// Rejects requests for other names than those of loopback.
pub(super) async fn check_host(request: Request, next: Next) -> Response {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    match host {
        Some(host) if is_loopback(host) => next.run(request).await,
        _ => refuse("The console accepts only loopback host names."),
    }
}

/// Any port, because the port may be forwarded.
fn is_loopback(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let name = name.trim_start_matches('[').trim_end_matches(']');
    name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Every other path.
pub(super) async fn closed() -> Response {
    refuse("Page not found.")
}

fn refuse(reason: &str) -> Response {
    let text = format!("{reason}\nRun `microctl console` to get a new single-use link.\n");
    (StatusCode::FORBIDDEN, named(&text)).into_response()
}

const SOCKET_TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];

/// Whether the system reports which user owns a connection.
fn can_identify_peers() -> bool {
    fs::exists(SOCKET_TABLES[0]).unwrap_or_default()
}

fn this_user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// The user of the process at `client` that is connected to `server`; `None` if there is no such connection.
fn user_of(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let (client, server) = (hexadecimal(client), hexadecimal(server));
    SOCKET_TABLES
        .iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .find_map(|table| find_socket_owner(&table, &client, &server))
}

/// The fields of a line are: number, local address, remote address, state, queues, timer, retransmits, user, ….
fn find_socket_owner(table: &str, local: &str, remote: &str) -> Option<u32> {
    table.lines().find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let is_it = fields.next() == Some(local) && fields.next() == Some(remote);
        if is_it { fields.nth(4)?.parse().ok() } else { None }
    })
}

/// An address as these tables have it: words of 32 bits in the order of the machine, and the port.
fn hexadecimal(address: SocketAddr) -> String {
    let words = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let word = |bytes: &[u8]| format!("{:08X}", bytes.try_into().map_or(0, u32::from_ne_bytes));
    format!("{}:{:04X}", words.chunks(4).map(word).collect::<String>(), address.port())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_names_of_loopback_are_hosts() {
        for host in ["127.0.0.1:8000", "localhost:1", "localhost", "[::1]:8000", "[::1]"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["example.com", "localhost.example.com:80", "10.0.0.1:8000", "", "127.0.0.1.example.com", "a:b"] {
            assert!(!is_loopback(host), "{host}");
        }
    }

    #[test]
    fn other_sites_and_other_ports_are_not_the_page() {
        let is_own = |method: &Method, more: &[(&'static str, &str)]| {
            let all = [("host", "127.0.0.1:8000")].iter().chain(more);
            let headers = all.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            is_from_page(method, &headers.collect())
        };
        assert!(is_own(&Method::GET, &[]));
        assert!(is_own(&Method::POST, &[("origin", "http://127.0.0.1:8000"), ("sec-fetch-site", "same-origin")]));
        assert!(!is_own(&Method::POST, &[]));
        assert!(!is_own(&Method::DELETE, &[("origin", "http://127.0.0.1:9000")]));
        assert!(!is_own(&Method::GET, &[("origin", "null")]));
        assert!(!is_own(&Method::GET, &[("sec-fetch-site", "same-site")]));
    }

    #[test]
    fn a_connection_of_this_process_is_found() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            // A machine may have no IPv6.
            let Ok(listener) = TcpListener::bind(address) else { continue };
            let server = listener.local_addr().unwrap();
            let client = TcpStream::connect(server).unwrap();
            assert_eq!(
                user_of(client.local_addr().unwrap(), server),
                can_identify_peers().then(this_user),
                "{address}"
            );
            assert_eq!(user_of(server, server), None);
        }
    }
}
