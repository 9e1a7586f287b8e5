//! Tells `microctl` how clients reach and verify this member's API server, and which groups a host can register.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::Path;

use microcluster::client::text;
use microcluster::{Error, Json, Result, Shared, State};
use serde::Serialize;
use x509_parser::extensions::GeneralName;

use crate::auth::client_ca::parse_certificates;
use crate::server::auth_filter::AuthFilter;
use crate::server::settings::SERVER;
use crate::store::objects::Store;

#[derive(Serialize)]
pub(crate) struct Description {
    advertised_address: Option<String>,
    /// For clients that ask for no name of an SNI certificate.
    certificate: Certificate,
    sni_certificates: Vec<Certificate>,
    is_aggregated: bool,
    /// The versions of each custom group, the preferred one first.
    delegated_groups: BTreeMap<String, Vec<String>>,
}

#[derive(Serialize)]
struct Certificate {
    /// DNS names and IP addresses.
    names: Vec<String>,
    /// What a client has to trust, in PEM: the CA if it is known, or else the certificate with its chain.
    trust: String,
}

/// GET /apiserver/1.0/endpoint
pub(crate) async fn endpoint_show(state: State, Shared(auth_filter): Shared<AuthFilter>) -> Result<Json<Description>> {
    let (service, dir) = (&auth_filter.service, state.state_dir());
    let own = dir.join("certificates").join(SERVER);
    let certificate = match read(&own.with_extension("crt")).await? {
        Some(_) => Certificate::with_ca(&own).await?,
        None => Certificate::of_cluster(&state).await?,
    };
    let mut sni_certificates = Vec::new();
    for (path, _) in &service.settings.sni_certificates {
        sni_certificates.push(Certificate::read(path).await?);
    }
    auth_filter.kinds(&state);
    let kinds = service.exposure.view(true, service.registry.all(&Store::new(state.database()?)).await?);
    let versions = |group: &str| kinds.versions(group).into_iter().map(str::to_owned).collect();
    Ok(Json(Description {
        advertised_address: service.settings.advertised_address.clone(),
        certificate,
        sni_certificates,
        is_aggregated: service.settings.host.is_some(),
        delegated_groups: kinds.groups().map(|group| (group.to_owned(), versions(group))).collect(),
    }))
}

/// What clients need to verify the server: the cluster certificate with the built-in CA, and the CA or the certificate
/// of `certificates set apiserver`. `None` before initialisation.
pub(crate) async fn root_certificates(state: &State) -> Option<String> {
    // The error needs no log line here, because the daemon itself reports a CA that it cannot derive.
    let cluster = state.cluster_certificate_with_ca().ok()?;
    let stem = state.state_dir().join("certificates").join(SERVER);
    let own = Certificate::with_ca(&stem).await.map(|own| format!("{}\n{}", cluster.trim_end(), own.trust));
    // Most servers have no certificate of their own, and the daemon logs one that is unusable.
    Some(own.unwrap_or(cluster))
}

impl Certificate {
    /// The cluster certificate, together with the one that this server has from the built-in CA.
    async fn of_cluster(state: &State) -> Result<Certificate> {
        let mut names = Certificate::read(&state.state_dir().join("cluster.crt")).await?.names;
        names.extend(state.issued_names(SERVER).iter().map(ToString::to_string));
        let own_ca = read(&state.state_dir().join("cluster.ca")).await?;
        Ok(Certificate { names, trust: own_ca.map_or_else(|| state.cluster_certificate_with_ca(), Ok)? })
    }

    async fn with_ca(stem: &Path) -> Result<Certificate> {
        let Certificate { names, trust } = Certificate::read(&stem.with_extension("crt")).await?;
        Ok(Certificate { names, trust: read(&stem.with_extension("ca")).await?.unwrap_or(trust) })
    }

    async fn read(path: &Path) -> Result<Certificate> {
        let unusable = |reason: &str| Error::unavailable(format!("cannot use {}: {reason}", path.display()));
        let trust = read(path).await?.ok_or_else(|| unusable("it does not exist"))?;
        let chain = parse_certificates(&trust).map_err(|reason| unusable(&reason))?;
        let (_, parsed) = x509_parser::parse_x509_certificate(&chain[0]).map_err(|e| unusable(&e.to_string()))?;
        let alternatives = parsed.subject_alternative_name().map_err(|e| unusable(&e.to_string()))?;
        let names = alternatives.iter().flat_map(|names| &names.value.general_names).filter_map(name).collect();
        Ok(Certificate { names, trust })
    }
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            Some(v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}

async fn read(path: &Path) -> Result<Option<String>> {
    let owned = path.to_owned();
    let read = tokio::task::spawn_blocking(move || text::read_file(owned)).await;
    match read.unwrap_or_else(|lost| Err(io::Error::other(lost))) {
        Ok(pem) if pem.contains("PRIVATE KEY") => {
            Err(Error::unavailable(format!("cannot use {}: it contains a private key", path.display())))
        }
        Ok(pem) => Ok(Some(pem)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::unavailable(format!("cannot read {}: {error}", path.display()))),
    }
}
