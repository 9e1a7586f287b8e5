//! Validates an operator's key pair: the certificate and key are readable and match, and the
//! certificate is currently valid and signed by the given CA.

use std::fmt::Display;

use microcluster_client::{Secret, Timestamp, pem, verify_server_certificate};
use rustls::RootCertStore;
use rustls::pki_types::UnixTime;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::key_pair::{CertificateError, DateError, KeyPair, SharedPair, only_certificates};
use crate::error::Error;

/// Reads a key pair and checks it for the time `now`. An empty `authority` means that there is none.
pub(crate) fn check(certificate: &str, key: &Secret, authority: &str, now: Timestamp) -> Result<SharedPair, Error> {
    for (what, text) in [("certificate", certificate), ("private key", key.expose())] {
        if text.trim().is_empty() {
            return Err(missing(what));
        }
    }
    // Other programs read the stored texts too.
    let (certificate, authority) = (pem::normalise(certificate), pem::normalise(authority));
    let key = &Secret::new(pem::normalise(key.expose()).into_owned());
    let pair = KeyPair::parse(&certificate, key).map_err(invalid)?;
    check_complete(&certificate).map_err(invalid)?;
    pair.certificate.check_dates(now).map_err(invalid)?;
    let authority = authority.trim();
    if authority.is_empty() {
        return Ok(SharedPair { pair, authority: String::new() });
    }
    check_complete(authority).map_err(unusable_ca)?;
    verify(&pair, authority, now)?;
    let pair = match missing_intermediates(&pair, authority).join("\n") {
        missing if missing.is_empty() => pair,
        missing => KeyPair::parse(&format!("{}\n{missing}\n", certificate.trim_end()), key).map_err(invalid)?,
    };
    Ok(SharedPair { pair, authority: format!("{authority}\n") })
}

/// Rejects a text with a truncated certificate, which [`KeyPair::parse`] tolerates in stored chains.
fn check_complete(text: &str) -> Result<(), CertificateError> {
    only_certificates(text)?;
    for (index, der) in pem::certificates(text).map_err(CertificateError::Pem)?.iter().enumerate() {
        let corrupt = |_| CertificateError::X509(format!("section {} is corrupt; copy it again", index + 1));
        X509Certificate::from_der(der).map_err(corrupt)?;
    }
    Ok(())
}

/// Why a server's certificate cannot be used.
pub(crate) struct Rejection {
    pub reason: String,
    /// Whether the certificate or one of its CAs is not valid yet, which a wrong clock can cause.
    pub is_premature: bool,
}

impl From<String> for Rejection {
    fn from(reason: String) -> Rejection {
        Rejection { reason, is_premature: false }
    }
}

/// Why a client would reject a server that presents this pair, apart from the certificate's names and its own expiry.
/// An empty `authority` means that the CA is unknown.
pub(crate) fn client_rejection(pair: &KeyPair, authority: &str, now: Timestamp) -> Option<Rejection> {
    match pair.certificate.check_dates(now) {
        Err(DateError::Expired { .. }) => return None,
        Err(early) => return Some(Rejection { reason: early.to_string(), is_premature: true }),
        Ok(()) => {}
    }
    let trusted = pem::stored_certificates(authority).unwrap_or_default();
    let parsed = pair.chain().iter().chain(&trusted).filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1));
    let parsed: Vec<_> = parsed.collect();
    let (mut current, candidates) = parsed.split_first()?;
    if matches!(current.extended_key_usage(), Ok(Some(usage)) if !usage.value.server_auth) {
        return Some("its extended key usage lacks serverAuth".to_owned().into());
    }
    // Without the CA only the direct issuer is certain: clients may not need a cross-signed certificate above it.
    for _ in 0..if trusted.is_empty() { 1 } else { candidates.len() } {
        let name = current.issuer();
        let mut issuers = candidates.iter().filter(|candidate| candidate.subject() == name).peekable();
        if issuers.peek().is_none() || name == current.subject() {
            break;
        }
        let period =
            |it: &X509Certificate<'_>| it.validity().not_before.timestamp()..it.validity().not_after.timestamp();
        let is_premature = issuers.clone().any(|issuer| period(issuer).start > now.unix_seconds());
        match issuers.rfind(|issuer| period(issuer).contains(&now.unix_seconds())) {
            Some(issuer) => current = issuer,
            None => {
                let fault = if is_premature { "is not valid yet" } else { "has expired" };
                return Some(Rejection { reason: format!("the certificate of its CA, {name}, {fault}"), is_premature });
            }
        }
    }
    if trusted.is_empty() { None } else { verify(pair, authority, now).err().map(|error| error.to_string().into()) }
}

/// The certificates of `authority` that continue the pair's chain, without the root. Clients that trust only the root
/// need them.
fn missing_intermediates<'a>(pair: &KeyPair, authority: &'a str) -> Vec<&'a str> {
    let names = |der: &[u8]| {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        parsed.validity().is_valid().then_some((parsed.subject().to_string(), parsed.issuer().to_string()))
    };
    let intermediate = |pem: &'a str| {
        let der = pem::first_certificate(pem).ok().filter(|der| !pair.chain().contains(der))?;
        let (subject, issuer) = names(&der)?;
        (subject != issuer).then_some((subject, issuer, pem.trim()))
    };
    let mut unused: Vec<_> = authority.split_inclusive("-----END CERTIFICATE-----").filter_map(intermediate).collect();
    let mut issuers: Vec<String> = pair.chain().iter().filter_map(|der| Some(names(der)?.1)).collect();
    let next = || {
        let (_, issuer, pem) = unused.remove(unused.iter().position(|(subject, ..)| issuers.contains(subject))?);
        issuers.push(issuer);
        Some(pem)
    };
    std::iter::from_fn(next).collect()
}

/// Verifies the certificate as a client does that trusts the authority.
fn verify(pair: &KeyPair, authority: &str, now: Timestamp) -> Result<(), Error> {
    only_certificates(authority).map_err(unusable_ca)?;
    let mut roots = RootCertStore::empty();
    for certificate in pem::stored_certificates(authority).map_err(unusable_ca)? {
        roots.add(certificate).map_err(unusable_ca)?;
    }
    let seconds = u64::try_from(now.unix_seconds()).unwrap_or_default();
    let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds));
    let Some((own, intermediates)) = pair.chain().split_first() else {
        return Err(missing("certificate"));
    };
    // One name by which clients can verify it is enough.
    let mut rejected = Error::bad_request(
        "the certificate carries neither a DNS name nor an IP address in its subject alternative name: clients that \
         verify it against its CA need one",
    );
    for name in pair.certificate.server_names() {
        match verify_server_certificate(own, intermediates, &roots, &name, now) {
            Ok(()) => return Ok(()),
            Err(e) => {
                rejected = Error::bad_request(format!("the certificate cannot be verified against the given CA: {e}"))
            }
        }
    }
    Err(rejected)
}

fn missing(what: &str) -> Error {
    Error::bad_request(format!("the {what} is missing; give both certificate and private key, PEM"))
}

fn invalid(error: impl Display) -> Error {
    Error::bad_request(error.to_string())
}

fn unusable_ca(reason: impl Display) -> Error {
    Error::bad_request(format!("the CA certificate cannot be used: {reason}"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer};
    use time::OffsetDateTime;

    use super::*;
    use crate::error::assert_fails;
    use crate::fuzz::{PAIR, almost, cases};

    struct Made {
        certificate: String,
        key: Secret,
    }

    fn authority() -> (Issuer<'static, rcgen::KeyPair>, String) {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        (Issuer::new(params, key), certificate.pem())
    }

    fn signed(issuer: &Issuer<'_, rcgen::KeyPair>, names: &[&str], days: (i64, i64)) -> Made {
        let mut params = CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        params.not_before = OffsetDateTime::now_utc() + time::Duration::days(days.0);
        params.not_after = OffsetDateTime::now_utc() + time::Duration::days(days.1);
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, issuer).unwrap();
        Made { certificate: certificate.pem(), key: Secret::new(key.serialize_pem()) }
    }

    #[test]
    fn a_good_pair_is_taken_with_and_without_its_authority() {
        let (issuer, ca) = authority();
        let made = signed(&issuer, &["cluster.example"], (-1, 30));
        let now = Timestamp::now();
        assert_eq!(check(&made.certificate, &made.key, " \n", now).unwrap().authority, "");
        assert_eq!(check(&made.certificate, &made.key, &ca, now).unwrap().authority.trim(), ca.trim());
    }

    #[test]
    fn one_name_of_any_kind_is_enough() {
        let (issuer, ca) = authority();
        for names in
            [&["*.cluster.example"][..], &["*.db.internal"], &["10.0.0.1"], &["fd00::1"], &["*", "cluster.example"]]
        {
            let made = signed(&issuer, names, (-1, 30));
            check(&made.certificate, &made.key, &ca, Timestamp::now()).unwrap_or_else(|e| panic!("{names:?}: {e}"));
        }
    }

    #[test]
    fn bad_pairs_are_rejected() {
        let (issuer, ca) = authority();
        let (_, other_ca) = authority();
        let now = Timestamp::now();
        let good = signed(&issuer, &["a.example"], (-1, 30));
        let other = signed(&issuer, &["a.example"], (-1, 30));
        let rejected = |cert: &str, key: &Secret, ca: &str| check(cert, key, ca, now);
        let none = Secret::default();
        assert_fails(rejected("", &good.key, ""), 400, "the certificate is missing");
        assert_fails(rejected(&good.certificate, &none, ""), 400, "the private key is missing");
        assert_fails(rejected("x", &good.key, ""), 400, "PEM text of the certificate");
        assert_fails(rejected(&good.certificate, &"x".into(), ""), 400, "there is no private key");
        assert_fails(rejected(&good.certificate, &other.key, ""), 400, "cannot be used with the certificate");
        let old = signed(&issuer, &["a.example"], (-30, -1));
        assert_fails(rejected(&old.certificate, &old.key, ""), 400, "the certificate expired");
        let early = signed(&issuer, &["a.example"], (1, 30));
        assert_fails(rejected(&early.certificate, &early.key, ""), 400, "is not valid before");
        let both = format!("{}{}", good.certificate, good.key.expose());
        assert_fails(rejected(&both, &good.key, ""), 400, "PEM text of the certificate");
        let both = format!("{ca}{}", good.key.expose());
        assert_fails(rejected(&good.certificate, &good.key, &both), 400, "the CA certificate cannot be used");
        assert_fails(rejected(&good.certificate, &good.key, "x"), 400, "the CA certificate cannot be used");
        assert_fails(rejected(&good.certificate, &good.key, &other_ca), 400, "cannot be verified against the given CA");
        let nameless = signed(&issuer, &[], (-1, 30));
        assert_fails(rejected(&nameless.certificate, &nameless.key, &ca), 400, "neither a DNS name");
    }

    #[test]
    fn no_message_quotes_the_key() {
        let (issuer, _) = authority();
        let made = signed(&issuer, &["a.example"], (-1, 30));
        let body = made.key.expose().lines().nth(1).unwrap().to_owned();
        let one_line = made.key.expose().replace('\n', "");
        check(&made.certificate, &Secret::new(one_line.clone()), "", Timestamp::now()).unwrap();
        // A key that was copied by hand without its end.
        for broken in [one_line.as_str(), made.key.expose()].map(|key| key.replace("-----END PRIVATE KEY-----", "")) {
            let message = check(&made.certificate, &Secret::new(broken), "", Timestamp::now()).unwrap_err().to_string();
            assert!(!message.contains(&body[..20]), "{message}");
        }
    }

    #[test]
    fn validity_depends_on_the_given_time() {
        let (issuer, ca) = authority();
        let made = signed(&issuer, &["a.example"], (-1, 1));
        let later = Timestamp::now().checked_add(Duration::from_hours(2 * 24)).unwrap();
        assert_fails(check(&made.certificate, &made.key, &ca, later), 400, "the certificate expired");
    }

    proptest! {
        #![proptest_config(cases(400))]

        /// Changes one of the three texts. No change may cause a panic or a message that quotes the key.
        #[test]
        fn a_pair_that_is_almost_right_is_accepted_or_rejected(
            (texts, which, changed) in (Just(three()), 0_usize..3).prop_flat_map(|(texts, which)| {
                let changed = almost(Just(texts[which].clone().into_bytes()));
                (Just(texts), Just(which), changed)
            }),
        ) {
            let body = texts[1].lines().nth(1).unwrap().to_owned();
            let mut texts = texts;
            texts[which] = String::from_utf8_lossy(&changed).into_owned();
            let [certificate, key, authority] = &texts;
            if let Err(e) = check(certificate, &key.as_str().into(), authority, Timestamp::now()) {
                let message = e.to_string();
                prop_assert!(!message.contains(&body[..20]) && !message.contains(&body[30..50]), "{}", message);
            }
        }

        /// Changes the DER of a certificate inside valid PEM.
        #[test]
        fn a_certificate_with_changed_der_is_accepted_or_rejected(
            der in almost(Just(pem::first_certificate(&three()[0]).unwrap().to_vec())),
        ) {
            use base64::Engine;
            let base64 = base64::engine::general_purpose::STANDARD.encode(der);
            let pem = format!("-----BEGIN CERTIFICATE-----\n{base64}\n-----END CERTIFICATE-----\n");
            let [_, key, authority] = three();
            let _ = check(&pem, &key.into(), &authority, Timestamp::now());
            let _ = crate::certificates::tls::Certificate::parse(&pem);
        }

        #[test]
        fn any_texts_are_rejected(certificate in ".{0,200}", key in ".{0,200}", authority in ".{0,200}") {
            prop_assert!(check(&certificate, &key.into(), &authority, Timestamp::now()).is_err());
        }
    }

    /// A certificate, its key and its authority.
    fn three() -> [String; 3] {
        PAIR.map(str::to_owned)
    }

    #[test]
    fn the_unchanged_pair_is_valid() {
        let [certificate, key, authority] = three();
        check(&certificate, &key.into(), &authority, Timestamp::now()).unwrap();
    }
}
