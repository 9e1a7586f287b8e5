//! A mock proxy, behind which a plain HTTP server on loopback appears as `https://login.invalid`.

use std::sync::Arc;

use rustls::ServerConfig;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

pub const HOST: &str = "login.invalid";

pub struct Proxy {
    pub url: String,
    /// The certificate of [`HOST`], as PEM.
    pub certificate: String,
    _serving: JoinSet<()>,
}

impl Proxy {
    pub async fn start(server: String) -> Proxy {
        let made = rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap();
        let config = ServerConfig::builder_with_provider(microcluster_client::crypto_provider());
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = config.with_single_cert(vec![made.cert.der().clone()], made.signing_key.into()).unwrap();
        let (acceptor, listener) =
            (TlsAcceptor::from(Arc::new(config)), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let (url, mut serving) = (format!("http://{}", listener.local_addr().unwrap()), JoinSet::new());
        serving.spawn(async move {
            let mut tunnels = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                tunnels.spawn(tunnel(client, acceptor.clone(), server.clone()));
            }
        });
        Proxy { url, certificate: made.cert.pem(), _serving: serving }
    }
}

async fn tunnel(client: TcpStream, acceptor: TlsAcceptor, server: String) -> std::io::Result<()> {
    let (mut client, mut head) = (BufReader::new(client), String::new());
    while client.read_line(&mut head).await? > "\r\n".len() {}
    assert!(head.starts_with(&format!("CONNECT {HOST}:443 ")), "{head}");
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    copy_bidirectional(&mut acceptor.accept(client).await?, &mut TcpStream::connect(server).await?).await.map(drop)
}
