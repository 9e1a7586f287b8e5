//! Three members of etcd on loopback, and a minimal gRPC client for comparing with them.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes};
use cluster_tests::{address_free, eventually};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use microcluster_client::Address;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use tempfile::TempDir;
use tokio::net::TcpStream;

pub struct Etcd {
    members: Vec<(Child, Address)>,
    _data: TempDir,
}

/// One connection.
pub struct EtcdClient(SendRequest<Full<Bytes>>);

impl Etcd {
    pub async fn start(program: &Path) -> Etcd {
        let data = TempDir::new().unwrap();
        let addresses = [0, 1, 2].map(|number| (format!("e{number}"), address_free(), address_free()));
        let peers: Vec<_> = addresses.iter().map(|(name, peer, _)| format!("{name}=http://{peer}")).collect();
        let start = |(name, peer, client): &(String, Address, Address)| {
            let mut command = Command::new(program);
            command.args(["--name", name, "--initial-cluster", &peers.join(","), "--data-dir"]);
            command.arg(data.path().join(name));
            command.args(["listen", "initial-advertise"].map(|kind| format!("--{kind}-peer-urls=http://{peer}")));
            command.args(["listen", "advertise"].map(|kind| format!("--{kind}-client-urls=http://{client}")));
            (command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("cannot start etcd"), *client)
        };
        let etcd = Etcd { members: addresses.iter().map(start).collect(), _data: data };
        for member in 0..3 {
            eventually("etcd accepts writes", async || etcd.connect(member).await?.put("ready").await).await;
        }
        etcd
    }

    pub fn process_ids(&self) -> Vec<u32> {
        self.members.iter().map(|(process, _)| process.id()).collect()
    }

    /// Kills the leader, and returns the seconds until another member acknowledges a write.
    pub async fn failover(mut self) -> f64 {
        let mut leader = 0;
        while !self.connect(leader).await.unwrap().is_leader().await {
            leader += 1;
        }
        let mut other = self.connect((leader + 1) % 3).await.unwrap();
        self.members[leader].0.kill().unwrap();
        let started = Instant::now();
        // A write that went to the dead leader would wait for etcd's own timeout.
        while tokio::time::timeout(Duration::from_millis(50), other.put("after")).await != Ok(Ok(())) {
            assert!(started.elapsed() < Duration::from_secs(30), "etcd elects no leader");
        }
        started.elapsed().as_secs_f64()
    }

    pub async fn connect(&self, member: usize) -> Result<EtcdClient, String> {
        let tcp = TcpStream::connect(self.members[member].1.socket_addr()).await.map_err(|e| e.to_string())?;
        tcp.set_nodelay(true).unwrap();
        let (sender, connection) =
            handshake(TokioExecutor::new(), TokioIo::new(tcp)).await.map_err(|e| e.to_string())?;
        // Ends when the sender is dropped.
        tokio::spawn(connection);
        Ok(EtcdClient(sender))
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for (process, _) in &mut self.members {
            process.kill().and_then(|()| process.wait()).ok();
        }
    }
}

impl EtcdClient {
    pub async fn put(&mut self, key: &str) -> Result<(), String> {
        self.call("KV/Put", put_request(key)).await.map(drop)
    }

    /// An optimistic read-modify-write, as in etcd's STM: repeated until no other client has written in between.
    pub async fn update(&mut self, key: &str) -> Result<(), String> {
        while !self.read_and_swap(key).await? {}
        Ok(())
    }

    /// Reads a key, and writes it if its revision has not changed. Returns whether it did.
    async fn read_and_swap(&mut self, key: &str) -> Result<bool, String> {
        let range = self.call("KV/Range", bytes_field(1, key.as_bytes())).await?;
        let revision = field(range, 2).and_then(|pair| field(pair, 3));
        let revision = revision.map_or(0, |mut revision| decode_varint(&mut revision).unwrap());
        // The comparison's target 2 is the revision of the last modification.
        let compare = [number_field(2, 2), bytes_field(3, key.as_bytes()), number_field(6, revision)].concat();
        let request = [bytes_field(1, &compare), bytes_field(2, &bytes_field(2, &put_request(key)))].concat();
        Ok(field(self.call("KV/Txn", request).await?, 2).is_some())
    }

    async fn is_leader(&mut self) -> bool {
        let status = self.call("Maintenance/Status", Vec::new()).await.unwrap();
        let id = |value: Option<Bytes>| decode_varint(&mut value.unwrap()).unwrap();
        id(field(status.clone(), 1).and_then(|header| field(header, 2))) == id(field(status, 4))
    }

    async fn call(&mut self, method: &str, message: Vec<u8>) -> Result<Bytes, String> {
        let mut body = vec![0];
        body.put_u32(u32::try_from(message.len()).unwrap());
        body.extend(message);
        let request = http::Request::post(format!("http://etcd/etcdserverpb.{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        let response = self.0.send_request(request.body(body.into()).unwrap()).await.map_err(|e| e.to_string())?;
        let body = response.into_body().collect().await.map_err(|e| e.to_string())?;
        match body.trailers().and_then(|trailers| trailers.get("grpc-status")) {
            Some(status) if status == "0" => Ok(body.to_bytes().slice(5..)),
            status => Err(format!("gRPC status {status:?}")),
        }
    }
}

fn put_request(key: &str) -> Vec<u8> {
    [bytes_field(1, key.as_bytes()), bytes_field(2, b"a small row")].concat()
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
