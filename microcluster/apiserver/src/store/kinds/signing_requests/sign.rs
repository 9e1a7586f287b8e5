//! Signs approved CSRs for client certificates.
//!
//! The server identifies a certificate by its fingerprint, as the cluster does for its users. A valid signature alone
//! grants no access.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use microcluster::client::{Fingerprint, pem};
use rcgen::{CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use ring::hmac;
use rustls::pki_types::CertificateSigningRequestDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use time::{Duration, OffsetDateTime};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer as _;

use crate::auth::requester::Requester;
use crate::store::objects::{Freshness, Store};
use crate::wire::api_error::Result;
use crate::wire::object::{items, text, timestamp};

const SIGNER: &str = "kubernetes.io/kube-apiserver-client";
const USAGES: [&str; 3] = ["client auth", "digital signature", "key encipherment"];
const LIFETIME_MIN: Duration = Duration::minutes(10);
const LIFETIME_MAX: Duration = Duration::days(365);
/// A certificate begins earlier by this, because the clock of its client may be behind.
const BACKDATED: Duration = Duration::minutes(5);
/// What PKCS #8 has before the 32 bytes of an Ed25519 key (RFC 8410).
const KEY_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The status of a request with its certificate, or with the reason why it gets none. `None` if the request does not
/// wait for this signer.
pub(crate) async fn decide(store: &Store, request: &Value) -> Result<Option<Value>> {
    let mut status = request["status"].clone();
    let conditions = items(&request["status"]["conditions"]);
    let has =
        |name: &str| conditions.iter().any(|condition| condition["type"] == name && condition["status"] != "False");
    let is_due = has("Approved") && !has("Denied") && !has("Failed") && status["certificate"].is_null();
    if !is_due || request["spec"]["signerName"] != SIGNER {
        return Ok(None);
    }
    store.add_key(rand::random()).await?;
    let secret = store.account_state(Freshness::Newest, "", "", "").await?.key;
    let lifetime = request["spec"]["expirationSeconds"].as_i64().map_or(LIFETIME_MAX, Duration::seconds);
    let (now, lifetime) = (store.now(), lifetime.clamp(LIFETIME_MIN, LIFETIME_MAX));
    match sign(&request["spec"], &secret, now - BACKDATED, now + lifetime) {
        Ok((certificate, user)) => {
            let fingerprint = Fingerprint::of_der(certificate.der());
            store.add_certificate(fingerprint, &user, (now + lifetime).unix_timestamp()).await?;
            tracing::info!(user = user.name, groups = ?user.groups, %fingerprint, "signed a client certificate");
            status["certificate"] = STANDARD.encode(certificate.pem()).into();
        }
        Err(message) => {
            let failed = json!({
                "type": "Failed", "status": "True", "reason": "SignerValidationFailure", "message": message,
                "lastUpdateTime": timestamp(now), "lastTransitionTime": timestamp(now),
            });
            status["conditions"] = conditions.iter().cloned().chain([failed]).collect();
        }
    }
    Ok(Some(status))
}

fn sign(
    spec: &Value,
    secret: &[u8],
    from: OffsetDateTime,
    until: OffsetDateTime,
) -> Result<(rcgen::Certificate, Requester), String> {
    let usages = items(&spec["usages"]);
    if !usages.contains(&USAGES[0].into()) || !usages.iter().all(|usage| USAGES.iter().any(|known| usage == known)) {
        return Err(format!("spec.usages must include client auth, and may only include {}", USAGES.join(", ")));
    }
    let unreadable = |error: &dyn std::fmt::Display| format!("spec.request is not a PEM-encoded CSR: {error}");
    let request = STANDARD.decode(text(spec, "/request")).map_err(|error| unreadable(&error))?;
    let der =
        CertificateSigningRequestDer::from_pem_slice(pem::normalise(&String::from_utf8_lossy(&request)).as_bytes())
            .map_err(|_| {
                unreadable(&"it has no complete section that begins with -----BEGIN CERTIFICATE REQUEST-----")
            })?;
    // This also checks that the requester has the key.
    let request = CertificateSigningRequestParams::from_der(&der).map_err(|error| unreadable(&error))?;
    let user = subject(&der).ok_or("the subject of the request needs a common name, which becomes the user name")?;
    if user.may_everything() {
        return Err("this signer cannot create admins: bind a role to the user, or use `microctl users add`".into());
    }
    // Nothing but the subject comes from the request.
    let mut params = CertificateParams::default();
    params.distinguished_name = request.params.distinguished_name;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.serial_number = Some(rand::random::<u64>().into());
    (params.not_before, params.not_after) = (from, until);
    let certificate = authority(secret).and_then(|authority| params.signed_by(&request.public_key, &authority));
    Ok((certificate.map_err(|error| format!("cannot sign the request: {error}"))?, user))
}

/// The common name is the user, and the organisations are the groups.
fn subject(der: &[u8]) -> Option<Requester> {
    let (_, request) = X509CertificationRequest::from_der(der).ok()?;
    Requester::of_subject(&request.certification_request_info.subject)
}

/// The key comes from the secret of the cluster, so each member has the same one.
fn authority(secret: &[u8]) -> Result<Issuer<'static, KeyPair>, rcgen::Error> {
    let seed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"authority for client certificates");
    let key = KeyPair::try_from([KEY_PREFIX, seed.as_ref()].concat())?;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "microcluster users");
    Ok(Issuer::new(params, key))
}
