//! The steps of the peer handshake, until a connection becomes part of a link.
//!
//! The dialler sends a hello. The acceptor responds with its hello and proof, and the dialler sends
//! its proof, unless both continue with `encryption`. A link of shard 0 then opens its records
//! connection in the same way.

use bytes::Bytes;

use crate::connection::{Role, Stage};
use crate::discovery::query::is_query;
use crate::handshake_probe::{encode_peers, request_for_peers};
use crate::hello::{Greetings, HandshakeError};
use crate::hello::{
    Hello, Purpose, invalid_hello_reason, is_proven, level_after_purpose, prove, split_response,
};
use crate::older_nodes::older_node_refusal;
use crate::{Context, LinkEvent, Peers, WARNING_INTERVAL};
use thalweg_base::{NodeId, ShardId, Ticks};
use thalweg_runtime::ConnectionId;

impl Peers {
    pub(crate) fn hello(&self, to: NodeId, context: &mut Context<'_>) -> Hello {
        // `secrets` makes the nonce unpredictable. The draws from `random` add nothing to that, but
        // the seeds of the simulator's regression tests depend on them.
        let seeded =
            u128::from(context.random.next_u64()) << 64 | u128::from(context.random.next_u64());
        let number = u128::from_le_bytes(context.secrets.bytes()) ^ seeded;
        let mut hello = Hello {
            from: self.local_node,
            to,
            shard: self.shard.0,
            process: self.config.process,
            number,
            has_quorum: self.has_quorum,
            cluster: self.cluster.clone(),
            generation: self.local_generation(),
        };
        if self.tls.is_some() {
            hello.offer_tls();
        }
        hello
    }

    /// Appends this node's level of `MetadataVersion` to a purpose.
    pub(crate) fn append_level(&self, frame: &mut Vec<u8>) {
        if self.config.sends_level() {
            frame.extend(self.config.level.to_le_bytes());
        }
    }

    /// Handles the next frame of a handshake. `stage` was taken out of the connection.
    pub(crate) fn on_handshake_frame(
        &mut self,
        id: ConnectionId,
        stage: Stage,
        frame: &Bytes,
        context: &mut Context<'_>,
    ) -> Result<(), HandshakeError> {
        let now = context.now;
        match stage {
            Stage::Accepted if is_query(frame) => self.on_query(id, frame, context)?,
            Stage::Querying(sent) => self.on_query_response(id, &sent, frame, now),
            Stage::Accepted => self.on_hello(id, frame, context)?,
            Stage::HelloSent(local, purpose) => {
                self.on_hello_response(id, local, purpose, frame, now)?;
            }
            Stage::ProofSent(greetings) => {
                if !self.is_proven(&greetings.remote, &greetings.local, frame) {
                    return Err("it has another secret");
                }
                self.complete(id, &greetings, now);
            }
            Stage::Encrypted(greetings, exporter) => {
                self.on_session_proof(id, &greetings, &exporter.0, frame, now)?;
            }
            Stage::Probing(local) => {
                let (remote, proof) =
                    Hello::decode(frame).ok_or_else(|| invalid_hello_reason(frame))?;
                self.on_probe_response(&local, &remote, proof, now);
                self.set_stage(id, Stage::Probing(local));
                self.end(id);
            }
            Stage::Up(_) | Stage::Rejected | Stage::Migrating { .. } | Stage::Securing(_) => {
                self.set_stage(id, stage);
            }
        }
        Ok(())
    }

    fn on_hello(
        &mut self,
        id: ConnectionId,
        frame: &Bytes,
        context: &mut Context<'_>,
    ) -> Result<(), HandshakeError> {
        let (remote, rest) = Hello::decode(frame).ok_or_else(|| invalid_hello_reason(frame))?;
        let purpose = Purpose::decode(rest).ok_or_else(|| invalid_hello_reason(frame))?;
        if self.is_former_node(&remote) {
            self.refuse_removed(id, remote.from, context.now);
            return Ok(());
        }
        if self.contacts.is_empty() && self.shard != ShardId::ZERO {
            // A node without a list has just started, and shard 0 has yet to name the members.
            self.end(id);
            return Ok(());
        }
        self.check(&remote)?;
        let wanted = ShardId(remote.shard);
        if context.other_shards.contains(&wanted) {
            self.migrate(id, wanted, frame.clone());
            return Ok(());
        }
        // If this node lacks the requested shard, the dialler detects that from the response.
        let local = self.hello(remote.from, context);
        let mut response = local.encode();
        response.extend_from_slice(&prove(&self.config.secret, &local, &remote));
        if purpose != Purpose::Probe {
            Purpose::Link.append_to(&mut response);
        }
        let remote_level = level_after_purpose(rest);
        if remote_level.is_some() {
            self.append_level(&mut response);
        }
        if request_for_peers(rest).is_some_and(|proof| self.is_proven(&remote, &remote, proof)) {
            response.extend(encode_peers(&self.config.peers));
        }
        self.send(id, vec![response.into()], context.now);
        let greetings = Greetings {
            local,
            remote,
            purpose,
            remote_level,
            is_dialler: false,
        };
        if greetings.require_tls() {
            return self.start_tls(id, greetings);
        }
        self.set_stage(id, Stage::ProofSent(greetings));
        Ok(())
    }

    fn on_hello_response(
        &mut self,
        id: ConnectionId,
        local: Hello,
        purpose: Purpose,
        frame: &Bytes,
        now: Ticks,
    ) -> Result<(), HandshakeError> {
        let (remote, rest) = Hello::decode(frame).ok_or_else(|| invalid_hello_reason(frame))?;
        let (proof, after_proof) = split_response(rest);
        self.check(&remote)?;
        if remote.shard != self.shard.0 {
            // The node lacks this shard. It may restart with more, so it is dialled again.
            self.set_stage(id, Stage::HelloSent(local, purpose));
            self.end(id);
            self.dial(now);
            return Ok(());
        }
        if remote.from != local.to || !self.is_proven(&remote, &local, proof) {
            return Err("it has another secret, or an unexpected node id");
        }
        let greetings = Greetings {
            local,
            remote,
            purpose,
            remote_level: level_after_purpose(after_proof),
            is_dialler: true,
        };
        if greetings.require_tls() {
            return self.start_tls(id, greetings);
        }
        let proof = prove(&self.config.secret, &greetings.local, &greetings.remote);
        self.send(id, vec![proof.to_vec().into()], now);
        self.complete(id, &greetings, now);
        Ok(())
    }

    /// Makes a connection part of a link, now that the other node has proven the secret.
    pub(crate) fn complete(&mut self, id: ConnectionId, greetings: &Greetings, now: Ticks) {
        let (remote, purpose) = (&greetings.remote, greetings.purpose);
        if self.is_former_node(remote) {
            // The node that has taken its id must be dialled again.
            let dialled = greetings.is_dialler.then_some(remote.from);
            return self.refuse(id, dialled, "it runs on the disk of a removed node", now);
        }
        if self.is_older(greetings) {
            self.refuse_older(remote.from, now);
            return self.end_handshake(id, greetings.dialled());
        }
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        connection.authenticate();
        match (greetings.is_dialler, connection.sibling(), purpose) {
            (true, Some(control), _) => self.pair(control, id, remote, now),
            (true, None, _) => self.establish_link(id, greetings, now),
            (false, _, Purpose::Records { link }) => self.accept_records(id, remote, link, now),
            _ if self.reject_duplicate(id, remote, now) => {}
            _ => self.establish_link(id, greetings, now),
        }
    }

    /// Closes a connection that failed the handshake. An outgoing one is redialled later, since the
    /// peer may restart with the right secret.
    pub(crate) fn refuse(
        &mut self,
        id: ConnectionId,
        dialled: Option<NodeId>,
        why: HandshakeError,
        now: Ticks,
    ) {
        self.refuse_with(id, dialled, why, "", now);
    }

    /// Like `refuse`, with a `detail` that follows `why` in the log.
    pub(crate) fn refuse_with(
        &mut self,
        id: ConnectionId,
        dialled: Option<NodeId>,
        why: HandshakeError,
        detail: &str,
        now: Ticks,
    ) {
        match (dialled, self.connections.get(&id).and_then(|it| it.from)) {
            (Some(node), _) if self.may_warn(node, now) => {
                thalweg_base::warn!("there is no link to node {}: {why}{detail}", node.0);
            }
            (None, Some(from)) if self.may_log_refusal(why, now) => {
                thalweg_base::warn!("{from} is refused at the port for other nodes: {why}{detail}");
            }
            _ => {}
        }
        self.end_handshake(id, dialled);
    }

    /// Records and logs that a node gets no link, because its release is too old.
    pub(crate) fn refuse_older(&mut self, node: NodeId, now: Ticks) {
        self.older_node.get_or_insert(node);
        if self.shard == ShardId::ZERO && self.may_warn(node, now) {
            thalweg_base::error!("{}", older_node_refusal(node));
        }
    }

    fn end_handshake(&mut self, id: ConnectionId, dialled: Option<NodeId>) {
        self.end(id);
        if let Some(contact) = dialled.and_then(|node| self.contacts.get_mut(&node)) {
            contact.is_dialled = false;
        }
    }

    pub(crate) fn may_log_refusal(&mut self, why: HandshakeError, now: Ticks) -> bool {
        let throttle = self.refusals.entry(why).or_default();
        throttle.allow(now, WARNING_INTERVAL)
    }

    /// Returns whether `proof` shows that `prover` knows one of the accepted secrets.
    pub(crate) fn is_proven(&self, prover: &Hello, remote: &Hello, proof: &[u8]) -> bool {
        let mut secrets = self.secrets();
        secrets.any(|secret| is_proven(secret, prover, remote, proof))
    }

    /// Returns the secrets that this node accepts: two while the secret is rotated.
    pub(crate) fn secrets(&self) -> impl Iterator<Item = &[u8]> {
        let secrets = [Some(&self.config.secret), self.config.other_secret.as_ref()];
        secrets.into_iter().flatten().map(|secret| &secret[..])
    }

    pub(crate) fn check(&self, remote: &Hello) -> Result<(), HandshakeError> {
        if self.is_foreign(&remote.cluster) {
            return Err(
                "it belongs to another cluster: a node with a new disk must start with --peers on \
                 an empty directory; if most voters have lost their disks, keep all other disks \
                 and see `thalweg cluster recover`",
            );
        }
        if self.has_lost_metadata && self.cluster.is_empty() {
            // Empty nodes create a cluster only once they are linked to all listed nodes.
            let order = self.config.recovery.as_ref().filter(|it| it.joins);
            if !remote.has_quorum || order.is_some_and(|it| it.to != remote.cluster) {
                return Err(
                    "it lacks the metadata that this node waits for, and a new cluster would \
                     delete this node's records: start a node that has it, or see `thalweg \
                     cluster recover`",
                );
            }
        }
        if remote.to != self.local_node || !self.contacts.contains_key(&remote.from) {
            return Err(
                "it is not in the list of nodes, or expects another node at this address: a new \
                 cluster needs the same --peers on all nodes, and a further node needs --join",
            );
        }
        Ok(())
    }

    /// Establishes the link to a node over this connection.
    fn establish_link(&mut self, id: ConnectionId, greetings: &Greetings, now: Ticks) {
        let remote = &greetings.remote;
        let node = remote.from;
        self.disconnect(node);
        self.warn_of_plaintext(remote, now);
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        connection.stage = Stage::Up(node);
        if self.shard == ShardId::ZERO {
            connection.role = Role::Control {
                number: greetings.dialler().number,
                records: None,
                queued: Vec::new(),
            };
            if connection.from.is_none() {
                self.start_dial(node, Some(id));
            }
        }
        if let Some(contact) = self.contacts.get_mut(&node) {
            contact.link = Some(id);
            contact.set_process(remote.process, now);
            contact.has_quorum = remote.has_quorum;
            contact.on_receive(now);
            contact.alive_at = Ticks(0);
            contact.has_ended = false;
            contact.is_dialled = false;
        }
        self.events.push(LinkEvent::Connected(node));
    }

    /// Adds an accepted records connection to the link that it names, or closes it if that link
    /// has ended.
    fn accept_records(&mut self, id: ConnectionId, remote: &Hello, link: u128, now: Ticks) {
        let control = self.contacts.get(&remote.from).and_then(|it| it.link);
        match control.filter(|control| self.awaits_records(*control) == Some(link)) {
            Some(control) => {
                self.adopt_records(control, id);
                self.pair(control, id, remote, now);
            }
            None => self.end(id),
        }
    }

    /// Returns the nonce of an open control connection that has no records connection yet.
    pub(crate) fn awaits_records(&self, control: ConnectionId) -> Option<u128> {
        let connection = self.connections.get(&control)?;
        match connection.role {
            Role::Control {
                number,
                records: None,
                ..
            } if !connection.is_closing => Some(number),
            _ => None,
        }
    }

    /// Pairs a records connection with its control connection, so that closing either closes both.
    pub(crate) fn adopt_records(&mut self, control: ConnectionId, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.role = Role::Records { control };
        }
        let role = self.connections.get_mut(&control).map(|it| &mut it.role);
        if let Some(Role::Control { records, .. }) = role {
            *records = Some(id);
        }
    }

    /// Completes a link with its records connection, and sends the frames that waited for that.
    fn pair(&mut self, control: ConnectionId, id: ConnectionId, remote: &Hello, now: Ticks) {
        let process = self.contacts.get(&remote.from).map(|it| it.process);
        let role = self.connections.get_mut(&control).map(|it| &mut it.role);
        let frames = match role {
            Some(Role::Control { queued, .. }) if process == Some(remote.process) => {
                std::mem::take(queued)
            }
            _ => return self.end(id),
        };
        self.set_stage(id, Stage::Up(remote.from));
        for frame in frames {
            self.send_to(remote.from, frame, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{ClusterConfig, Peer};
    use thalweg_access::SecureRandom;
    use thalweg_base::random::Random;
    use thalweg_cluster::OLDEST_PEER;
    use thalweg_runtime::BlockPool;

    const SECRET: &[u8] = b"secret";
    const DIALLER: NodeId = NodeId(1);
    const ACCEPTOR: NodeId = NodeId(2);

    fn peers_of(node: NodeId) -> Peers {
        let peer = |node| Peer::at(node, "host:9192").expect("an address");
        let config = Arc::new(ClusterConfig {
            peers: vec![peer(DIALLER), peer(ACCEPTOR)],
            joins: false,
            role: Default::default(),
            port: 9192,
            process: node.0.into(),
            level: thalweg_cluster::MetadataVersion::LATEST.level(),
            listeners: Vec::new(),
            journals: Vec::new(),
            secret: SECRET.to_vec(),
            other_secret: None,
            recovery: None,
        });
        Peers::new(node, ShardId::ZERO, config, None, BlockPool::default())
    }

    /// Returns the acceptor after a handshake in which `purpose` follows the dialler's hello.
    fn accept(purpose: &[u8]) -> Peers {
        let context = &mut Context {
            now: Ticks(1),
            other_shards: &[],
            random: &mut Random::with_seed(1),
            secrets: &mut SecureRandom::new([0; 32]),
        };
        let hello = peers_of(DIALLER).hello(ACCEPTOR, context);
        let (mut peers, id) = (peers_of(ACCEPTOR), ConnectionId(1));
        peers.accepted(id, ([127, 0, 0, 1], 1).into(), context.now);
        peers.on_frame(id, [&hello.encode()[..], purpose].concat().into(), context);
        let (response, _) = Hello::decode(&peers.out[0].pieces[1]).expect("a hello");
        let proof = prove(SECRET, &hello, &response);
        peers.on_frame(id, proof.to_vec().into(), context);
        peers
    }

    #[test]
    fn a_node_is_refused_without_a_level_or_with_one_below_the_oldest_peer() {
        let oldest = OLDEST_PEER.version.level() as u8;
        for (purpose, is_refused) in [
            (&[][..], true),
            (&[1], true),
            (&[1, oldest - 1, 0], true),
            (&[1, oldest, 0], false),
        ] {
            let peers = accept(purpose);

            assert_eq!(peers.is_linked(DIALLER), !is_refused, "{purpose:?}");
            assert_eq!(peers.older_node(), is_refused.then_some(DIALLER));
        }
    }
}
