//! Validates the names, addresses and paths of an application's servers before the daemon opens a listener.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{Address, CertificateName, Name};

use super::server::{OwnListener, Server, ServerPlacement};
use crate::api::{AllowedOrigin, ForeignOrigins, OriginPolicy, Route};
use crate::certificates::tls::{PairFiles, TlsVersion};

/// Names that the daemon uses itself.
const RESERVED: [&str; 4] = ["cluster", "core", "server", "unix"];
/// The first segment of the daemon's own paths.
const CORE: &str = "core";

/// The checked servers of an application.
#[derive(Clone, Debug, Default)]
pub(crate) struct Described {
    /// Routes on the listeners of the Core API.
    pub core: Vec<Route>,
    /// The path prefixes of these routes.
    pub roots: BTreeSet<String>,
    /// Servers with a listener of their own.
    pub additional: Vec<Additional>,
    /// The mistakes with which a member still starts. See `Settings::rejected`.
    pub rejected: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Additional {
    pub name: Name,
    /// `None`: the server is closed until an operator gives it an address.
    pub address: Option<Address>,
    /// The application's own socket for `address`.
    pub socket: Option<Arc<TcpListener>>,
    pub min_tls_version: TlsVersion,
    pub without_client_certificates: bool,
    pub http2_streams_max: Option<u32>,
    pub dedicated: bool,
    /// The server speaks plain HTTP.
    pub without_tls: bool,
    pub pre_init: bool,
    pub drain_timeout: Option<Duration>,
    pub named: Vec<PairFiles>,
    pub advertised_name: Option<CertificateName>,
    pub origins: Arc<OriginPolicy>,
    pub routes: Vec<Route>,
}

/// Checks all servers of an application. None may overlap with the pre-init address.
pub(crate) fn check(servers: &[(String, Server)], pre_init: Option<Address>) -> Result<Described, String> {
    let mut described = Described::default();
    let mut names = BTreeSet::new();
    let mut core = Paths::default();
    for (name, server) in servers {
        let parsed = name.parse::<Name>();
        let name = parsed.map_err(|source| format!("{name:?} is not a valid server name: {source}"))?;
        if RESERVED.contains(&name.as_str()) {
            return Err(format!(
                "{name} is not a valid server name: {} are reserved for the daemon",
                RESERVED.join(", ")
            ));
        }
        if !names.insert(name.clone()) {
            return Err(format!("there are two servers named {name}"));
        }
        check_resources(&name, server)?;
        described.rejected.extend(server.resources.iter().flat_map(|resources| resources.ambiguities()));
        match &server.place {
            ServerPlacement::CoreApi { .. } => {
                for resources in &server.resources {
                    for path in resources.paths() {
                        check_alongside_core(&name, &path)?;
                        core.add(&name, path)?;
                    }
                    described.roots.insert(resources.root());
                }
                described.core.extend(server.routes().into_iter().map(|route| route.tag(name.as_ref())));
            }
            ServerPlacement::Own(own) => {
                let mut paths = Paths::default();
                for path in server.resources.iter().flat_map(|resources| resources.paths()) {
                    paths.add(&name, path)?;
                }
                let address = check_address(&name, own)?;
                address.map_or(Ok(()), |address| check_free(&name, address, pre_init, &described))?;
                if own.http2_streams_max == Some(0) {
                    return Err(format!("the server {name} must allow at least one HTTP/2 stream"));
                }
                if let Some(error) = own.named.iter().find_map(|files| files.load().err()) {
                    return Err(format!("an SNI certificate of the server {name} is unusable: {error}"));
                }
                let origins = Arc::new(origin_policy(&name, own)?);
                described.additional.push(Additional {
                    name,
                    address,
                    socket: own.socket.clone(),
                    min_tls_version: own.min_tls_version,
                    without_client_certificates: own.without_client_certificates,
                    http2_streams_max: own.http2_streams_max,
                    dedicated: own.dedicated,
                    without_tls: own.without_tls,
                    pre_init: server.pre_init,
                    drain_timeout: own.drain_timeout,
                    named: own.named.clone(),
                    advertised_name: own.advertised_name.clone(),
                    origins,
                    routes: server.routes(),
                });
            }
        }
    }
    Ok(described)
}

fn check_resources(name: &Name, server: &Server) -> Result<(), String> {
    if server.resources.iter().all(|resources| resources.is_empty()) {
        return Err(format!("the server {name} has no resources"));
    }
    for resources in &server.resources {
        if let Some(path) = resources.without_action() {
            return Err(format!(
                "the endpoint {path} of the server {name} has no action: give it one with get, post, put, patch or \
                 delete"
            ));
        }
        if let Some((path, reason)) = resources.tracking_mistake() {
            return Err(format!("the endpoint {path} of the server {name} cannot be tracked: {reason}"));
        }
        if let Some((group, source)) = resources.impossible_group() {
            return Err(format!(
                "the server {name} requires the group {group:?}, which is not a valid group name: {source}"
            ));
        }
        if let Some(path) = resources.mounted_at_variable() {
            let reason = "a service cannot be mounted at a path with variables";
            return Err(format!("the path {path} of the server {name} is invalid: {reason}"));
        }
        if let ServerPlacement::Own(own) = &server.place
            && (own.without_tls || own.without_client_certificates)
        {
            if own.without_tls && (own.dedicated || !own.named.is_empty()) {
                return Err(format!(
                    "the server {name} has a dedicated certificate, which it cannot use without TLS: remove one of the \
                     two options"
                ));
            }
            if let Some(path) = resources.for_members() {
                return Err(format!(
                    "the endpoint {path} of the server {name} is for members, which a server without TLS or client \
                     certificates cannot authenticate: give its action Access::Open or a check"
                ));
            }
        }
        if matches!(server.place, ServerPlacement::Own(_))
            && let Some(path) = resources.forwarded()
        {
            return Err(format!(
                "the endpoint {path} of the server {name} cannot be forwarded to another member: only servers that \
                 extend the Core API are reachable on the cluster address"
            ));
        }
    }
    Ok(())
}

fn check_alongside_core(name: &Name, path: &str) -> Result<(), String> {
    let first = path.split('/').find(|segment| !segment.is_empty()).unwrap_or_default();
    if first == CORE {
        return Err(format!(
            "the path {path} of the server {name} is reserved: everything below /core belongs to the daemon"
        ));
    }
    if first.is_empty() || first.contains('{') {
        return Err(format!(
            "the path {path} of the server {name} must begin with a fixed segment, because it shares a listener with \
             the Core API"
        ));
    }
    Ok(())
}

fn check_address(name: &Name, place: &OwnListener) -> Result<Option<Address>, String> {
    if place.address.is_empty() {
        return Ok(None);
    }
    let invalid = |source| format!("the server {name} cannot listen on {:?}: {source}", place.address);
    let address = place.address.parse::<Address>().map_err(invalid)?;
    if address.port() == 0 {
        return Err(format!("the server {name} needs a fixed port, not port 0"));
    }
    Ok(Some(address))
}

/// Checks that the address does not overlap with that of another listener.
fn check_free(name: &Name, address: Address, pre_init: Option<Address>, described: &Described) -> Result<(), String> {
    if let Some(pre_init) = pre_init.filter(|pre_init| pre_init.overlaps(address)) {
        return Err(format!("the server {name} cannot listen on {address}: the pre-init address is {pre_init}"));
    }
    let mut others = described.additional.iter().filter_map(|one| Some((&one.name, one.address?)));
    match others.find(|(_, one)| one.overlaps(address)) {
        None => Ok(()),
        Some((one, one_address)) => Err(format!(
            "the servers {one} on {one_address} and {name} on {address} cannot both listen, because their addresses \
             overlap"
        )),
    }
}

/// The paths of one listener with their servers. The router is the one that will look up the paths.
#[derive(Default)]
struct Paths {
    router: matchit::Router<()>,
    owners: BTreeMap<String, Name>,
}

impl Paths {
    fn add(&mut self, name: &Name, path: String) -> Result<(), String> {
        let wrong = |reason: String| format!("the path {path} of the server {name} is invalid: {reason}");
        if path.split('/').any(|segment| segment.starts_with(':') || segment.starts_with('*')) {
            return Err(wrong("a variable segment is written {name}, the rest of a path {*name}".into()));
        }
        match self.router.insert(&path, ()) {
            Ok(()) => {}
            Err(matchit::InsertError::Conflict { with }) => {
                let other = self.owners.get(&with).unwrap_or(name).clone();
                return Err(format!(
                    "the paths {path} of the server {name} and {with} of the server {other} are the same"
                ));
            }
            Err(e) => return Err(wrong(e.to_string())),
        }
        self.owners.insert(path, name.clone());
        Ok(())
    }
}

fn origin_policy(name: &Name, own: &OwnListener) -> Result<OriginPolicy, String> {
    let allowed: Result<Vec<_>, _> = own.origins.iter().map(|text| AllowedOrigin::parse(text)).collect();
    let allowed = allowed.map_err(|source| format!("the server {name} has an invalid CORS setting: {source}"))?;
    let foreign = if own.rejects_foreign_origins {
        ForeignOrigins::rejected(&own.hosts)
            .map_err(|source| format!("the server {name} has an invalid allowed host: {source}"))?
    } else if own.without_tls {
        ForeignOrigins::RejectWrites
    } else {
        ForeignOrigins::RejectCertifiedWrites
    };
    Ok(OriginPolicy { server: Some(name.clone()), allowed, foreign, ..OriginPolicy::default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::extension::{Endpoint, Resources, Response, action};

    async fn nothing() -> Response {
        Response::empty()
    }

    fn at(prefix: &str, path: &str) -> Resources {
        Resources::at(prefix).endpoint(Endpoint::new(path).get(nothing))
    }

    fn refused(servers: Vec<(&str, Server)>) -> String {
        let servers: Vec<_> = servers.into_iter().map(|(name, server)| (name.to_owned(), server)).collect();
        check(&servers, Some("127.0.0.1:8000".parse().unwrap())).map(|_| ()).unwrap_err().to_string()
    }

    fn alongside_core(resources: Resources) -> Server {
        Server::core_api().resources(resources).into()
    }

    fn own(address: &str) -> Server {
        Server::listen(address).resources(at("", "metrics")).into()
    }

    #[test]
    fn all_paths_of_the_daemon_are_below_core() {
        for route in crate::modules::route_table() {
            assert!(route.path == "/" || route.path.starts_with("/core/"), "{}", route.path);
        }
    }

    #[test]
    fn a_group_needs_a_valid_name() {
        let endpoint = Endpoint::new("kv").get(action(nothing).access(crate::Access::group("all users")));
        let message = refused(vec![("kv", alongside_core(Resources::at("1.0").endpoint(endpoint)))]);
        assert!(message.contains("all users") && message.contains("letters"), "{message}");
    }

    #[test]
    fn valid_servers_are_accepted() {
        let servers = vec![
            ("kv".to_owned(), alongside_core(at("1.0", "kv/{key}"))),
            ("files".to_owned(), alongside_core(at("1.0", "kv"))),
            ("metrics.internal".to_owned(), own("127.0.0.1:9443")),
            ("closed".to_owned(), own("")),
            ("closed-too".to_owned(), own("")),
        ];
        let described = check(&servers, None).unwrap();
        assert_eq!(described.core.len(), 2);
        assert_eq!(described.roots, ["/1.0".to_owned()].into());
        assert_eq!(described.additional[0].name, "metrics.internal");
        assert_eq!(described.additional[1].address, None);
    }

    #[test]
    fn errors_name_every_part_of_a_conflict() {
        type Case<'a> = (Vec<(&'a str, Server)>, &'a [&'a str]);
        let cases: Vec<Case<'_>> = vec![
            (vec![("a b", own("127.0.0.1:1"))], &["a b"]),
            (vec![("unix", own("127.0.0.1:1"))], &["unix", "core"]),
            (vec![("core", alongside_core(at("1.0", "x")))], &["core"]),
            (vec![("a", own("127.0.0.1:1")), ("a", own("127.0.0.1:2"))], &["two servers named a"]),
            (vec![("a", own("127.0.0.1:1")), ("b", own("127.0.0.1:1"))], &["a", "b", "127.0.0.1:1"]),
            (vec![("a", own("0.0.0.0:1")), ("b", own("127.0.0.1:1"))], &["a", "b", "0.0.0.0:1", "127.0.0.1:1"]),
            (vec![("a", own("10.0.0.1:1")), ("b", own("[::]:1"))], &["a", "b", "[::]:1", "10.0.0.1:1"]),
            (vec![("a", own("127.0.0.1:8000"))], &["a", "pre-init", "127.0.0.1:8000"]),
            (vec![("a", own("0.0.0.0:8000"))], &["a", "pre-init", "0.0.0.0:8000", "127.0.0.1:8000"]),
            (vec![("a", own("localhost:1"))], &["a", "localhost:1"]),
            (vec![("a", own("127.0.0.1:0"))], &["a", "port 0"]),
            (vec![("a", alongside_core(Resources::at("1.0")))], &["a", "no resources"]),
            (vec![("a", Server::core_api().into())], &["a", "no resources"]),
            (
                vec![("a", alongside_core(Resources::at("1.0").endpoint(Endpoint::new("x"))))],
                &["a", "/1.0/x", "no action"],
            ),
            (vec![("a", alongside_core(at("core/2.0", "x")))], &["a", "/core/2.0/x"]),
            (vec![("a", alongside_core(at("", "core")))], &["a", "/core"]),
            (vec![("a", alongside_core(at("", "{x}")))], &["a", "/{x}", "fixed"]),
            (vec![("a", alongside_core(at("", "")))], &["a", "fixed"]),
            (vec![("a", alongside_core(at("1.0", ":x")))], &["a", "/1.0/:x", "{name}"]),
            (vec![("a", alongside_core(at("1.0", "{x")))], &["a", "/1.0/{x"]),
            (
                vec![("a", alongside_core(at("1.0", "x/{y}"))), ("b", alongside_core(at("1.0", "x/{z}")))],
                &["server a", "server b", "/1.0/x/{y}", "/1.0/x/{z}"],
            ),
            (
                vec![(
                    "a",
                    Server::listen("127.0.0.1:1")
                        .resources(Resources::at("").endpoint(Endpoint::new("x").get(action(nothing).proxy_target())))
                        .into(),
                )],
                &["a", "/x", "forwarded"],
            ),
        ];
        let plain = || Server::listen("127.0.0.1:1").without_tls().resources(at("", "x"));
        let cases = cases.into_iter().chain([
            (vec![("a", plain().into())], &["a", "/x", "Access::Open"][..]),
            (vec![("a", plain().dedicated_certificate().into())], &["a", "certificate", "without TLS"]),
        ]);
        for (servers, named) in cases {
            let message = refused(servers);
            assert!(named.iter().all(|named| message.contains(named)), "{message} names {named:?}");
        }
    }
}
