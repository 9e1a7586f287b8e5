//! Tests of PEM files as people join, paste and truncate them.
#![allow(clippy::unwrap_used)]

use super::*;

/// A certificate as PEM and as DER, and its key.
fn generate() -> (String, CertificateDer<'static>, String) {
    let pair = rcgen::generate_simple_self_signed(["a.example".to_owned()]).unwrap();
    (pair.cert.pem(), pair.cert.der().clone(), pair.signing_key.serialize_pem())
}

fn prefixed(prefix: &str, text: &str) -> String {
    text.lines().map(|line| format!("{prefix}{line}\n")).collect()
}

#[test]
fn joined_and_pasted_files_give_all_certificates() {
    let ((one, first, key), (two, second, _)) = (generate(), generate());
    let expected = [first, second];
    for text in [
        format!("{}{two}", one.trim_end()),
        format!("\u{feff}{one}\u{feff}{two}"),
        format!("{one}{}", prefixed("  ", &two)),
        prefixed("\t", &format!("{one}{two}")),
        format!("{one}{two}").replace('\n', "\t\r\n"),
        format!("{one}{two}").replace('\n', " "),
        format!("subject=one\n{one}------------\n{key}{}{two}", prefixed("# ", &one)),
    ] {
        assert_eq!(certificates(&text).unwrap(), expected, "{text}");
        assert_eq!(stored_certificates(&text).unwrap(), expected, "{text}");
        assert_eq!(first_certificate(&text).unwrap(), expected[0], "{text}");
        let normal = normalise(&text);
        assert_eq!(CertificateDer::pem_slice_iter(normal.as_bytes()).flatten().collect::<Vec<_>>(), expected);
    }
    let clean = format!("{one}\n{}", two.trim_end()).replace('\n', "\r\n");
    assert_eq!(normalise(&clean), clean);
    assert_eq!(private_key(&format!("{}{key}", one.trim_end())).unwrap(), private_key(&key).unwrap());
}

#[test]
fn an_incomplete_section_is_an_error_unless_the_text_is_stored() {
    let ((one, first, _), (two, second, _)) = (generate(), generate());
    let incomplete = Err(PemError::Incomplete { readable: 1, found: 2 });
    for rest in [two[40..].to_owned(), two.replace(DASHES, "—–"), prefixed("> ", &two), format!("old{two}")] {
        assert_eq!(certificates(&format!("{one}{rest}")), incomplete, "{rest}");
        assert_eq!(stored_certificates(&format!("{one}{rest}")).unwrap(), std::slice::from_ref(&first));
    }
    assert_eq!(stored_certificates(&format!("{one}{}", &two[..100])), incomplete);
    // A stored text keeps its fingerprint.
    assert_eq!(stored_certificates(&format!("{}{two}", prefixed(" ", &one))).unwrap(), [second]);
    let trusted = two.replace("CERTIFICATE", "TRUSTED CERTIFICATE");
    assert!(certificates(&format!("{one}{trusted}")).unwrap_err().to_string().contains("openssl x509"));
    assert_eq!(certificates(" \n"), Err(PemError::NoCertificate));
}

#[test]
fn a_binary_file_is_named() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), generate().1).unwrap();
    assert!(read_file(file.path()).unwrap_err().to_string().contains("a DER certificate"));
}
