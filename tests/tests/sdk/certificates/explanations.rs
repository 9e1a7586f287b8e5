//! Failed handshakes, and files in other formats, get an explanation.

use cluster_tests::{TestCluster, address_free, eventually, self_signed};
use microcluster::testing::Cluster;
use microcluster_client::{Client, ServerTrust};

use super::{curl_accepts, file, microctl, run_in, server};

#[tokio::test]
async fn the_daemon_explains_a_failed_handshake() {
    let cluster = TestCluster::start(1).await;
    let (daemon, dir) = (&cluster.members[0], tempfile::tempdir().unwrap());
    let address = daemon.address();
    for option in ["-tls1_2", "-groups X448"] {
        assert_eq!(run_in(dir.path(), &format!("openssl s_client -connect {address} {option}")).await.code, Some(1));
    }
    assert!(!curl_accepts(address, &self_signed("other.example").cert).await);
    for explanation in ["proxy_ssl_protocols TLSv1.3", "incompatible TLS settings", "a client rejected this listener's"]
    {
        eventually(explanation, async || if daemon.log().contains(explanation) { Ok(()) } else { Err(daemon.log()) })
            .await;
    }
    let response = run_in(dir.path(), &format!("curl -q -si --noproxy * http://{address}/core/1.0")).await.done();
    assert!(response.starts_with("HTTP/1.0 400") && response.contains("Use https://"), "{response}");
}

#[tokio::test]
async fn the_client_explains_a_port_without_tls() {
    let address = address_free();
    let cluster = Cluster::start(1, move |builder| builder.server("web", server(address).without_tls())).await;
    let trust = ServerTrust::pinned_pem(&file(cluster.member(0), "cluster.crt")).unwrap();
    let error = Client::tls(address, None, &trust).unwrap().status().await.unwrap_err();
    let cause = std::error::Error::source(&error).unwrap().to_string();
    assert!(cause.contains("does not use TLS on this port"), "{error:?}");
}

#[tokio::test]
async fn a_file_in_another_format_is_named_and_the_advised_command_converts_it() {
    let (cluster, dir) = (Cluster::start(1, |builder| builder).await, tempfile::tempdir().unwrap());
    let run = async |line: &str| run_in(dir.path(), line).await.done();
    let set = async |cert: &str, key: &str| {
        let dir = dir.path().display();
        microctl(cluster.member(0), &format!("certificates set cluster --cert {dir}/{cert} --key {dir}/{key}")).await
    };
    run("openssl ecparam -name prime256v1 -genkey -out key.pem").await;
    run("openssl req -x509 -key key.pem -subj /CN=a -out cert.pem").await;
    for (conversion, is_key, format) in [
        ("x509 -in cert.pem -outform der", false, "a DER certificate"),
        ("x509 -in cert.pem -trustout", false, "trust format"),
        ("crl2pkcs7 -nocrl -certfile cert.pem", false, "PKCS #7"),
        ("crl2pkcs7 -nocrl -certfile cert.pem -outform der", false, "PKCS #7"),
        ("pkcs12 -export -in cert.pem -inkey key.pem -passout pass:secret", false, "PKCS #12"),
        ("req -new -key key.pem -subj /CN=a", false, "signing request"),
        ("pkey -in key.pem", false, "swapped"),
        ("pkey -in key.pem -outform der", true, "a DER key"),
        ("pkcs8 -topk8 -in key.pem -outform der -passout pass:secret", true, "a DER key"),
        ("pkey -in key.pem -aes128 -passout pass:secret", true, "protected by a password"),
        ("ec -in key.pem -aes128 -passout pass:secret", true, "protected by a password"),
        ("pkey -in key.pem -pubout", true, "a public key"),
    ] {
        run(&format!("openssl {conversion} -out FILE")).await;
        let rejected = if is_key { set("cert.pem", "FILE").await } else { set("FILE", "key.pem").await }.failed();
        assert!(rejected.contains(format), "{conversion}: {rejected}");
        let password = if conversion.contains("-passout") { " -passin pass:secret" } else { "" };
        for advised in rejected.split('`').filter(|part| part.starts_with("openssl ")) {
            run(&format!("{advised}{password}")).await;
        }
        set("cert.pem", "key.pem").await.done();
    }
}
