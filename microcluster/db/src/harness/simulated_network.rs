//! A simulated network with delay, packet loss and faults per link and direction.
//!
//! It models what TCP shows to a program: a lost packet delays the stream until it is retransmitted, and a blocked link
//! stalls the stream without an error.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::NodeId;

/// Linux retransmits a packet after the round-trip time plus this.
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// How long TCP waits before it repeats the first packet of a connection.
const SYN_RETRY: Duration = Duration::from_secs(1);
/// The round trips before the peer protocol starts: TCP, TLS and the upgrade.
const HANDSHAKE_ROUND_TRIPS: u32 = 3;

/// The links that are blocked, as pairs of source and destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Blocked {
    /// The connections that the source opens to the destination, as with a firewall. The opposite ones work.
    Connections(BTreeSet<(NodeId, NodeId)>),
    /// All packets from the source to the destination, so connections in both directions work only one way.
    Packets(BTreeSet<(NodeId, NodeId)>),
}

impl Blocked {
    pub const NOTHING: Blocked = Blocked::Packets(BTreeSet::new());

    /// Whether packets from `from` to `to` arrive on a connection that `opener` has opened.
    fn passes(&self, opener: NodeId, from: NodeId, to: NodeId) -> bool {
        match self {
            Blocked::Connections(links) => !links.contains(&(opener, from + to - opener)),
            Blocked::Packets(links) => !links.contains(&(from, to)),
        }
    }

    /// Whether `from` can open a connection to `to`.
    pub fn connects(&self, from: NodeId, to: NodeId) -> bool {
        self.passes(from, from, to) && self.passes(from, to, from)
    }
}

/// The quality of one direction of a link.
#[derive(Debug, Clone, Copy, Default)]
struct Quality {
    delay: Duration,
    /// The share of packets that are lost.
    loss: f64,
}

pub struct Links {
    qualities: Mutex<BTreeMap<(NodeId, NodeId), Quality>>,
    /// The blocked links, and the machines that send and receive nothing.
    blocked: watch::Sender<(Blocked, BTreeSet<NodeId>)>,
    random: Mutex<StdRng>,
}

impl Links {
    /// A network without delay or faults. `seed` decides which packets are lost.
    pub fn new(seed: u64) -> Arc<Links> {
        let (blocked, random) =
            (watch::Sender::new((Blocked::NOTHING, BTreeSet::new())), Mutex::new(StdRng::seed_from_u64(seed)));
        Arc::new(Links { qualities: Mutex::default(), blocked, random })
    }

    /// Sets the round-trip time between each two of `size` members, and the loss in each direction.
    pub fn shape(&self, size: u64, mut quality: impl FnMut(NodeId, NodeId) -> (Duration, f64)) {
        let pairs = (1..=size).flat_map(|from| (1..=size).map(move |to| (from, to)));
        let qualities = pairs.map(|(from, to)| {
            let (round_trip, loss) = quality(from, to);
            ((from, to), Quality { delay: round_trip / 2, loss })
        });
        *self.qualities.lock() = qualities.collect();
    }

    pub fn block(&self, blocked: Blocked) {
        self.blocked.send_modify(|(links, _)| *links = blocked);
    }

    pub fn silence(&self, id: NodeId, is_silent: bool) {
        self.blocked.send_if_modified(|(_, silent)| if is_silent { silent.insert(id) } else { silent.remove(&id) });
    }

    pub fn is_silent(&self, id: NodeId) -> bool {
        self.blocked.borrow().1.contains(&id)
    }

    /// Waits for the handshakes of a new connection.
    pub async fn handshake(&self, from: NodeId, to: NodeId) {
        let connects = |(links, silent): &(Blocked, BTreeSet<_>)| links.connects(from, to) && hear(silent, from, to);
        while !connects(&self.blocked.borrow()) {
            sleep(SYN_RETRY).await;
        }
        sleep((0..HANDSHAKE_ROUND_TRIPS).map(|_| self.transit(from, to) + self.transit(to, from)).sum()).await;
    }

    /// Puts this network between `from`, which has opened a connection, and `stream`, the end at `to`.
    pub fn carry(self: &Arc<Self>, from: NodeId, to: NodeId, stream: DuplexStream) -> DuplexStream {
        let (near, far) = tokio::io::duplex(1 << 16);
        let ((requests, to_opener), (responses, to_server)) = (tokio::io::split(stream), tokio::io::split(near));
        tokio::spawn(Arc::clone(self).carry_one_way([from, from, to], requests, to_server));
        tokio::spawn(Arc::clone(self).carry_one_way([from, to, from], responses, to_opener));
        far
    }

    async fn carry_one_way(
        self: Arc<Self>,
        [opener, from, to]: [NodeId; 3],
        mut source: ReadHalf<DuplexStream>,
        mut destination: WriteHalf<DuplexStream>,
    ) {
        let (sender, mut packets) = mpsc::channel(1_024);
        let send = async {
            let mut bytes = vec![0; 16 << 10];
            loop {
                // An empty packet closes the stream.
                let length = source.read(&mut bytes).await.unwrap_or(0);
                let packet = (Instant::now(), self.transit(from, to), bytes[..length].to_vec());
                if sender.send(packet).await.is_err() || length == 0 {
                    return;
                }
            }
        };
        let mut blocked = self.blocked.subscribe();
        let deliver = async move {
            while let Some((sent_at, transit, packet)) = packets.recv().await {
                if !transit.is_zero() {
                    sleep_until(sent_at + transit).await;
                }
                blocked
                    .wait_for(|(links, silent)| links.passes(opener, from, to) && hear(silent, from, to))
                    .await
                    .unwrap();
                if packet.is_empty() || destination.write_all(&packet).await.is_err() {
                    break;
                }
            }
            let _ = destination.shutdown().await;
        };
        tokio::join!(send, deliver);
    }

    /// How long the next packet takes, with its retransmissions.
    fn transit(&self, from: NodeId, to: NodeId) -> Duration {
        let Quality { delay, loss } = self.qualities.lock().get(&(from, to)).copied().unwrap_or_default();
        let losses = std::iter::repeat_with(|| self.random.lock().random_bool(loss)).take_while(|lost| *lost).count();
        delay + (delay * 2 + RETRANSMISSION) * ((1 << losses.min(4)) - 1)
    }
}

fn hear(silent: &BTreeSet<NodeId>, one: NodeId, other: NodeId) -> bool {
    !silent.contains(&one) && !silent.contains(&other)
}
