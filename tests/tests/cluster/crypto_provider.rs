//! An application's own rustls provider.

use std::assert_matches;
use std::sync::Arc;

use bytes::Bytes;
use cluster_tests::finished;
use microcluster::Web;
use microcluster::testing::Cluster;
use microcluster_client::{Client, Fingerprint, PinnedVerifier, ServerTrust, TlsError, install_crypto_provider};
use rustls::crypto::{CryptoProvider, ring};
use rustls::{ClientConfig, ServerConfig, SupportedCipherSuite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

fn provider(cipher_suites: &[SupportedCipherSuite]) -> CryptoProvider {
    #[allow(deprecated)]
    CryptoProvider { cipher_suites: cipher_suites.to_vec(), ..ring::default_provider() }
}

/// A process has one provider, so the test starts another process.
#[tokio::test]
async fn an_installed_provider_serves_all_connections() {
    let mut command = tokio::process::Command::new(std::env::current_exe().unwrap());
    let output = finished(command.args(["--ignored", "--exact", "cluster::crypto_provider::in_its_own_process"])).await;
    assert!(output.stdout.contains("1 passed"), "{}{}", output.stdout, output.stderr);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the test above runs it in a separate process"]
async fn in_its_own_process() {
    // The default provider prefers AES.
    let chacha = ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256;
    assert_matches!(install_crypto_provider(provider(&[])), Err(TlsError::Rustls(_)));
    install_crypto_provider(provider(&[chacha])).unwrap();
    assert_matches!(install_crypto_provider(provider(&[chacha])), Err(TlsError::ProviderInUse));
    let usual = Arc::new(provider(ring::ALL_CIPHER_SUITES));

    let cluster = Cluster::start(2, |builder| builder).await;
    let pinned = Fingerprint::of_pem(&std::fs::read_to_string(cluster.member(0).dir().join("cluster.crt")).unwrap());
    let config = ClientConfig::builder_with_provider(usual.clone()).with_safe_default_protocol_versions().unwrap();
    let config = config.dangerous().with_custom_certificate_verifier(Arc::new(PinnedVerifier::new(pinned.unwrap())));
    let stream = TcpStream::connect(cluster.member(0).address().to_string()).await.unwrap();
    let connector = TlsConnector::from(Arc::new(config.with_no_client_auth()));
    let stream = connector.connect("cluster".try_into().unwrap(), stream).await.unwrap();
    assert_eq!(stream.get_ref().1.negotiated_cipher_suite(), Some(chacha), "the listener");

    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let certificate = made.cert.der().clone();
    let config = ServerConfig::builder_with_provider(usual).with_safe_default_protocol_versions().unwrap();
    let config = config.with_no_client_auth().with_single_cert(vec![certificate.clone()], made.signing_key.into());
    let (acceptor, listener) =
        (TlsAcceptor::from(Arc::new(config.unwrap())), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let address = listener.local_addr().unwrap().to_string();
    let negotiated = async || {
        let stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
        stream.get_ref().1.negotiated_cipher_suite()
    };
    let web = Web::trusting(vec![certificate.clone()]).unwrap();
    let request = http::Request::get(format!("https://{address}")).body(Bytes::new()).unwrap();
    assert_eq!(tokio::join!(negotiated(), web.send(request, 0)).0, Some(chacha), "the client for external servers");
    let client = Client::tls(address.parse().unwrap(), None, &ServerTrust::Pinned(Fingerprint::of_der(&certificate)));
    let client = client.unwrap();
    tokio::select! {
        biased;
        suite = negotiated() => assert_eq!(suite, Some(chacha), "the client for members"),
        status = client.status() => panic!("no handshake: {status:?}"),
    }
}
