//! The CAs and header names that the host publishes for its extension servers.

use std::collections::BTreeMap;
use std::sync::Arc;

use microcluster::ClientCertificates;
use microcluster::axum::http::HeaderMap;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::auth::client_ca::ClientCa;
use crate::auth::requester::Requester;

pub(super) const CONFIG_MAP: &str = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
const NAME: &str = "the host cluster's ConfigMap kube-system/extension-apiserver-authentication";
/// The header that nearly all hosts use for the user name.
const USUAL_USER_HEADER: &str = "x-remote-user";

/// The contents of the ConfigMap.
#[derive(Debug)]
pub(super) struct Authentication {
    data: Value,
    /// An unusable CA trusts nothing: keeping the previous one would trust a CA that the host has removed.
    clients: Result<ClientCa, String>,
    front_proxy: Result<FrontProxy, String>,
}

/// How the host's API server identifies itself and its users. Header names are in lower case.
#[derive(Debug)]
pub(super) struct FrontProxy {
    authority: ClientCa,
    /// The common names that its certificate may have. An empty list allows all.
    allowed_names: Vec<String>,
    user_headers: Vec<String>,
    uid_headers: Vec<String>,
    group_headers: Vec<String>,
    extra_prefixes: Vec<String>,
}

impl Authentication {
    /// The settings in a ConfigMap. `known` is reused, with its caches, if nothing has changed.
    pub fn update(known: Option<&Arc<Authentication>>, map: Option<&Value>) -> Result<Arc<Authentication>, String> {
        let data = &map.ok_or_else(|| format!("{NAME} does not exist"))?["data"];
        if let Some(known) = known.filter(|known| known.data == *data) {
            return Ok(known.clone());
        }
        let front_proxy = FrontProxy::parse(data);
        match &front_proxy {
            Ok(_) => tracing::info!("loaded the host cluster's authentication settings"),
            Err(error) => tracing::error!(error, "cannot accept requests from the host cluster's API server"),
        }
        Ok(Arc::new(Authentication { data: data.clone(), clients: authority(data, "client-ca-file"), front_proxy }))
    }

    pub fn front_proxy(&self) -> Result<&FrontProxy, String> {
        self.front_proxy.as_ref().map_err(Clone::clone)
    }

    pub fn certified_user(&self, chain: &ClientCertificates) -> Result<Requester, String> {
        let user = self.clients.as_ref().map_err(Clone::clone)?.verify(chain)?;
        Ok(user.ok_or("the certificate has no common name")?.in_host())
    }
}

/// Whether a request claims to come from a front proxy.
pub(super) fn names_user(known: Option<&Authentication>, headers: &HeaderMap) -> bool {
    let configured = known.and_then(|known| known.front_proxy.as_ref().ok()).map(|proxy| &proxy.user_headers);
    headers.contains_key(USUAL_USER_HEADER)
        || configured.into_iter().flatten().any(|name| headers.contains_key(name.as_str()))
}

impl FrontProxy {
    fn parse(data: &Value) -> Result<FrontProxy, String> {
        let list = |name: &str| match data[format!("requestheader-{name}")].as_str().unwrap_or_default() {
            "" => Ok(Vec::new()),
            text => serde_json::from_str::<Option<Vec<String>>>(text)
                .map(Option::unwrap_or_default)
                .map_err(|_| format!("requestheader-{name} in {NAME} is not a JSON list of strings")),
        };
        let headers = |name: &str| -> Result<Vec<String>, String> {
            let names = list(name)?.into_iter().map(|name| name.trim().to_ascii_lowercase());
            Ok(names.filter(|name| !name.is_empty()).collect())
        };
        Ok(FrontProxy {
            authority: authority(data, "requestheader-client-ca-file")?,
            allowed_names: list("allowed-names")?,
            user_headers: headers("username-headers")?,
            uid_headers: headers("uid-headers")?,
            group_headers: headers("group-headers")?,
            extra_prefixes: headers("extra-headers-prefix")?,
        })
    }

    /// The user in the headers, if the certificate is the proxy's.
    pub fn user(&self, chain: &ClientCertificates, headers: &HeaderMap) -> Result<Requester, String> {
        let proxy = self.authority.verify(chain).map_err(|reason| format!("the certificate is invalid: {reason}"))?;
        let common_name = proxy.map(|proxy| proxy.name).unwrap_or_default();
        if !self.allowed_names.is_empty() && !self.allowed_names.contains(&common_name) {
            return Err(format!("the certificate's name {common_name:?} is not in requestheader-allowed-names"));
        }
        let values = |name: &str| -> Vec<String> {
            let texts = headers.get_all(name).iter().filter_map(|value| str::from_utf8(value.as_bytes()).ok());
            texts.filter(|text| !text.is_empty()).map(Into::into).collect()
        };
        let all = |names: &[String]| -> Vec<String> { names.iter().flat_map(|name| values(name)).collect() };
        let name = all(&self.user_headers).into_iter().next();
        let name = name.ok_or("no header in requestheader-username-headers has a user name")?;
        let mut extra: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for header in headers.keys().map(|header| header.as_str()) {
            if let Some(key) = self.extra_prefixes.iter().find_map(|prefix| header.strip_prefix(prefix.as_str())) {
                extra.entry(percent_decode_str(key).decode_utf8_lossy().into()).or_default().extend(values(header));
            }
        }
        let uid = all(&self.uid_headers).into_iter().next().unwrap_or_default();
        Ok(Requester { name, uid, groups: all(&self.group_headers), extra, ..Requester::default() }.in_host())
    }
}

fn authority(data: &Value, key: &str) -> Result<ClientCa, String> {
    let pem = data[key].as_str().filter(|pem| !pem.trim().is_empty());
    let pem = pem.ok_or_else(|| format!("{NAME} has no {key}; start the host's kube-apiserver with --{key}"))?;
    ClientCa::parse(pem).map_err(|reason| format!("{key} in {NAME} is unusable: {reason}"))
}
