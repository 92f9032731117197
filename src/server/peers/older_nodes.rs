//! Refuses a start beside a running node of a release before `OLDEST_PEER`, before the data
//! directory is written. The shards refuse a node that answers only later.

use std::path::PathBuf;
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use thalweg_base::NodeId;
use thalweg_base::address::HostPort;
use thalweg_base::failure::Failure;
use thalweg_cluster::OLDEST_PEER;
use thalweg_shard::{HandshakeProbe, Peer, ProbeResult, older_node_refusal};
use uuid::Uuid;

use super::{PeerList, Peers, Secrets, join};
use crate::data_dir::{self, journals};

/// How long a start waits for the probes. A peer that is starting too does not answer.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

impl Peers {
    /// # Errors
    /// A running peer is of an older release, and this node has never run one that refuses it.
    pub(crate) fn refuse_older(&self, directories: &[PathBuf]) -> Result<(), Failure> {
        // Reading the journal takes as long as a start, so the peers are asked first.
        let Some(older) = self.list.nodes_without_level().into_iter().min() else {
            return Ok(());
        };
        // The start reports a directory that cannot be read.
        let dir = data_dir::read_unlocked(directories).ok().flatten();
        let Some(log) = dir.and_then(|it| journals::open_metadata(&it).ok()) else {
            return Ok(());
        };
        match log.metadata().member(self.list.local.node) {
            Some(local) if !local.supports(OLDEST_PEER.version) => Err(Failure::config(format!(
                "{}. Nothing was written, so this node can start with its former release",
                older_node_refusal(older)
            ))),
            _ => Ok(()),
        }
    }
}

impl PeerList {
    /// Returns the running peers whose handshake has no level: those of 0.5.0 and before.
    fn nodes_without_level(&self) -> Vec<NodeId> {
        let (sender, receiver) = channel();
        let local = self.local.node;
        for peer in self.peers.iter().filter(|it| it.node != local).cloned() {
            let (sender, secrets) = (sender.clone(), self.secrets.clone());
            thread::spawn(move || {
                if lacks_level(local, &peer, &secrets) {
                    // The send fails after the timeout.
                    _ = sender.send(peer.node);
                }
            });
        }
        drop(sender);
        let started = Instant::now();
        let next = || receiver.recv_timeout(PROBE_TIMEOUT.saturating_sub(started.elapsed()));
        std::iter::from_fn(|| next().ok()).collect()
    }
}

fn lacks_level(local: NodeId, peer: &Peer, secrets: &Secrets) -> bool {
    let probe = HandshakeProbe::new(local, peer.node, Uuid::new_v4().as_u128());
    let (host, port) = (peer.host.clone(), peer.port);
    join::exchange(&HostPort { host, port }, &probe.frame_for_level()).is_ok_and(|response| {
        let mut secrets = [&secrets.own].into_iter().chain(&secrets.other);
        secrets.any(|it| probe.verify(it, &response) == ProbeResult::Known)
            && HandshakeProbe::level_in(&response).is_none()
    })
}
