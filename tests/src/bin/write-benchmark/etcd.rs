//! Three members of etcd on loopback, with mutual TLS on all connections, and a minimal gRPC client.

mod administration;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Buf, BufMut, Bytes};
use cluster_tests::{Authority, address_free};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use microcluster_client::{Address, KeyPair, crypto_provider};
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;

use crate::connection::{Result, connect_tls};
use crate::process::Process;
use crate::wait_for;
use crate::workload::ROWS;

const KEY_FILES: [&str; 3] = ["cert", "key", "trusted-ca"];
/// New keys ascend, as the row IDs of SQL inserts do.
static NEXT_KEY: AtomicUsize = AtomicUsize::new(ROWS);

pub struct Etcd {
    pub processes: Vec<Process>,
    binary: PathBuf,
    /// The addresses for clients and for peers. The fourth is that of a joiner.
    addresses: [Address; 4],
    peers: [Address; 4],
    tls: Arc<ClientConfig>,
    data: TempDir,
}

/// One connection.
pub struct EtcdClient(SendRequest<Full<Bytes>>);

impl Etcd {
    pub async fn start(binary: &Path) -> Etcd {
        let etcd = Etcd::new(binary).launch().await;
        let mut client = etcd.connect(0).await.unwrap();
        for row in 0..ROWS {
            client.call("KV/Put", put_request(row)).await.unwrap();
        }
        etcd
    }

    /// A cluster that has addresses and keys, but no processes yet.
    fn new(binary: &Path) -> Etcd {
        let data = TempDir::new().unwrap();
        let [peers, addresses] = [(); 2].map(|()| [(); 4].map(|()| address_free()));
        let hosts: String = peers.iter().chain(&addresses).map(|address| format!(",{}", address.ip())).collect();
        let keys = Authority::new().sign(&format!("127.0.0.1{hosts}"), -1, 1);
        for (file, pem) in KEY_FILES.into_iter().zip([keys.cert.as_str(), keys.key.expose(), keys.ca.as_str()]) {
            std::fs::write(data.path().join(file), pem).unwrap();
        }
        let tls = Arc::new(tls_config(&keys).unwrap());
        Etcd { processes: Vec::new(), binary: binary.to_owned(), addresses, peers, tls, data }
    }

    async fn launch(mut self) -> Etcd {
        self.processes = (0..3).map(|member| Process::spawn(self.command(member, 3))).collect();
        for member in 0..3 {
            wait_for("a write to etcd", async || self.connect(member).await.ok()?.put_next().await.ok()).await;
        }
        self
    }

    /// The command that runs a member of a cluster with `size` members.
    fn command(&self, member: usize, size: usize) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(self.identity(member, size)).arg(format!("--listen-peer-urls=https://{}", self.peers[member]));
        let client = self.addresses[member];
        command.args(["listen", "advertise"].map(|kind| format!("--{kind}-client-urls=https://{client}")));
        for side in ["--", "--peer-"] {
            command.arg(format!("{side}client-cert-auth"));
            command.args(KEY_FILES.map(|file| format!("{side}{file}-file={}", self.data.path().join(file).display())));
        }
        let help = Command::new(&self.binary).arg("--help").output().expect("cannot start etcd");
        // etcd recommends a separate port for HTTP, so that gRPC does not have to pass through its HTTP server.
        if String::from_utf8([help.stdout, help.stderr].concat()).unwrap().contains("--listen-client-http-urls") {
            command.arg(format!("--listen-client-http-urls=https://{}", address_free()));
        }
        command
    }

    /// The flags that a member shares with the restore of its data.
    fn identity(&self, member: usize, size: usize) -> [String; 4] {
        let cluster: Vec<String> = (0..size).map(|other| format!("e{other}=https://{}", self.peers[other])).collect();
        [
            format!("--name=e{member}"),
            format!("--initial-cluster={}", cluster.join(",")),
            format!("--initial-advertise-peer-urls=https://{}", self.peers[member]),
            format!("--data-dir={}", self.data_dir(member).display()),
        ]
    }

    fn data_dir(&self, member: usize) -> PathBuf {
        self.data.path().join(format!("e{member}"))
    }

    pub async fn leader(&self) -> Result<usize> {
        for member in 0..3 {
            let status = self.connect(member).await?.call("Maintenance/Status", Vec::new()).await?;
            let own_id = number(field(status.clone(), 1).and_then(|header| field(header, 2)))?;
            if own_id == number(field(status, 4))? {
                return Ok(member);
            }
        }
        Err("no member leads".into())
    }

    pub async fn connect(&self, member: usize) -> Result<EtcdClient> {
        let stream = connect_tls(self.addresses[member], &self.tls).await?;
        let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        // Completes when the sender is dropped.
        tokio::spawn(connection);
        Ok(EtcdClient(sender))
    }
}

impl EtcdClient {
    /// Writes a new key.
    pub async fn put_next(&mut self) -> Result<()> {
        self.call("KV/Put", put_request(NEXT_KEY.fetch_add(1, Ordering::Relaxed))).await.map(drop)
    }

    pub async fn put(&mut self, [key, value]: [String; 2]) -> Result<()> {
        self.call("KV/Put", pair_request(&key, &value)).await.map(drop)
    }

    /// Writes up to 128 pairs in one transaction.
    pub async fn put_all(&mut self, pairs: &[[String; 2]]) -> Result<()> {
        let put = |[key, value]: &[String; 2]| bytes_field(2, &bytes_field(2, &pair_request(key, value)));
        self.call("KV/Txn", pairs.iter().map(put).collect::<Vec<_>>().concat()).await.map(drop)
    }

    /// Reads a key, and returns the revision of its last modification. A serializable read is local.
    pub async fn revision(&mut self, row: usize, is_serializable: bool) -> Result<u64> {
        let range =
            self.call("KV/Range", [key_field(1, row), number_field(7, is_serializable.into())].concat()).await?;
        number(field(range, 2).and_then(|pair| field(pair, 3)))
    }

    /// Reads a key, and writes it on the condition that its revision has not changed.
    pub async fn read_and_swap(&mut self, row: usize) -> Result<()> {
        let revision = self.revision(row, false).await?;
        // The comparison's target 2 is the revision of the last modification.
        let compare = [number_field(2, 2), key_field(3, row), number_field(6, revision)].concat();
        let request = [bytes_field(1, &compare), bytes_field(2, &bytes_field(2, &put_request(row)))].concat();
        field(self.call("KV/Txn", request).await?, 2).map(drop).ok_or_else(|| "the key has changed".into())
    }

    async fn call(&mut self, method: &str, message: Vec<u8>) -> Result<Bytes> {
        let mut body = vec![0];
        body.put_u32(u32::try_from(message.len()).unwrap());
        body.extend(message);
        let request = http::Request::post(format!("https://etcd/etcdserverpb.{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        let response = self.0.send_request(request.body(body.into()).unwrap()).await?;
        let body = response.into_body().collect().await?;
        match body.trailers().and_then(|trailers| trailers.get("grpc-status")) {
            Some(status) if status == "0" => Ok(body.to_bytes().slice(5..)),
            status => Err(format!("gRPC status {status:?}").into()),
        }
    }
}

/// Unlike the SDK's client, this also allows TLS 1.2, which older versions of etcd need.
fn tls_config(keys: &KeyPair) -> Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(keys.ca.as_bytes())?)?;
    let chain = vec![CertificateDer::from_pem_slice(keys.cert.as_bytes())?];
    let mut config = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(keys.key.expose().as_bytes())?)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

fn pair_request(key: &str, value: &str) -> Vec<u8> {
    [bytes_field(1, key.as_bytes()), bytes_field(2, value.as_bytes())].concat()
}

fn put_request(row: usize) -> Vec<u8> {
    [key_field(1, row), bytes_field(2, b"a small row")].concat()
}

fn key_field(tag: u32, row: usize) -> Vec<u8> {
    bytes_field(tag, &row.to_be_bytes())
}

fn number(field: Option<Bytes>) -> Result<u64> {
    Ok(decode_varint(&mut field.ok_or("the response lacks a field")?)?)
}

fn bytes_field(tag: u32, value: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    encode_key(tag, WireType::LengthDelimited, &mut encoded);
    encode_varint(value.len() as u64, &mut encoded);
    encoded.extend(value);
    encoded
}

fn number_field(tag: u32, value: u64) -> Vec<u8> {
    let mut encoded = Vec::new();
    encode_key(tag, WireType::Varint, &mut encoded);
    encode_varint(value, &mut encoded);
    encoded
}

/// The encoded value of the first field with this tag, in a message of integers and byte strings.
fn field(mut message: Bytes, tag: u32) -> Option<Bytes> {
    while message.has_remaining() {
        let (found, wire_type) = decode_key(&mut message).ok()?;
        let start = message.clone();
        let number = decode_varint(&mut message).ok()?;
        let value = match wire_type {
            WireType::Varint => start,
            _ => message.split_to(usize::try_from(number).ok()?),
        };
        if found == tag {
            return Some(value);
        }
    }
    None
}
