//! The steps of the peer handshake, until a connection becomes part of a link.
//!
//! The dialler sends a hello. The acceptor responds with its hello and proof, and the dialler sends
//! its proof. A link of shard 0 then opens its records connection in the same way.

use bytes::Bytes;

use super::connection::{Role, Stage};
use super::handshake::{Hello, Purpose, invalid_hello_reason, is_proven, prove, split_response};
use super::probe::{encode_peers, request_for_peers};
use super::{LinkEvent, Peers};
use crate::turn::Turn;
use thalweg_base::{NodeId, ShardId, Ticks, is_planted};
use thalweg_runtime::ConnectionId;

/// Why a handshake failed, for the log.
type HandshakeError = &'static str;

impl Peers {
    pub(super) fn hello(&self, to: NodeId, turn: &mut Turn) -> Hello {
        let number = u128::from(turn.random.next_u64()) << 64 | u128::from(turn.random.next_u64());
        Hello {
            from: self.local_node,
            to,
            shard: self.shard.0,
            process: self.config.process,
            number,
            has_quorum: self.has_quorum,
            cluster: self.cluster.clone(),
        }
    }

    /// Handles the next frame of a handshake. `stage` was taken out of the connection.
    pub(super) fn on_handshake_frame(
        &mut self,
        id: ConnectionId,
        stage: Stage,
        frame: &Bytes,
        turn: &mut Turn,
    ) -> Result<(), HandshakeError> {
        let now = turn.now.ticks;
        match stage {
            Stage::Accepted => self.on_hello(id, frame, turn)?,
            Stage::HelloSent(local) => self.on_hello_response(id, local, frame, now)?,
            Stage::ProofSent {
                local,
                remote,
                purpose,
            } => {
                if !self.is_proven(&remote, &local, frame) {
                    return Err("it has another secret");
                }
                self.authenticate(id, purpose);
                match purpose {
                    Purpose::Records { link } => self.accept_records(id, &remote, link, now),
                    _ if self.reject_duplicate(id, &remote, now) => {}
                    _ => self.establish_link(id, &remote, (purpose, remote.number), now),
                }
            }
            Stage::Probing(local) => {
                let (remote, proof) =
                    Hello::decode(frame).ok_or_else(|| invalid_hello_reason(frame))?;
                self.on_probe_response(&local, &remote, proof, now);
                self.set_stage(id, Stage::Probing(local));
                self.end(id);
            }
            Stage::Up(_) | Stage::Rejected | Stage::Migrating { .. } => self.set_stage(id, stage),
        }
        Ok(())
    }

    fn on_hello(
        &mut self,
        id: ConnectionId,
        frame: &Bytes,
        turn: &mut Turn,
    ) -> Result<(), HandshakeError> {
        let (remote, rest) = Hello::decode(frame).ok_or_else(|| invalid_hello_reason(frame))?;
        let purpose = Purpose::decode(rest).ok_or_else(|| invalid_hello_reason(frame))?;
        self.check(&remote)?;
        let wanted = ShardId(remote.shard);
        if turn.others.contains(&wanted) {
            self.migrate(id, wanted, frame.clone());
            return Ok(());
        }
        // If this node lacks the requested shard, the dialler detects that from the response.
        let local = self.hello(remote.from, turn);
        let mut response = local.encode();
        response.extend_from_slice(&prove(&self.config.secret, &local, &remote));
        if purpose != Purpose::Legacy {
            Purpose::Link.append_to(&mut response);
        }
        if request_for_peers(rest).is_some_and(|proof| self.is_proven(&remote, &remote, proof)) {
            response.extend(encode_peers(&self.config.peers));
        }
        let stage = Stage::ProofSent {
            local,
            remote,
            purpose,
        };
        self.set_stage(id, stage);
        self.send(id, vec![response.into()], turn.now.ticks);
        Ok(())
    }

    fn on_hello_response(
        &mut self,
        id: ConnectionId,
        local: Hello,
        frame: &Bytes,
        now: Ticks,
    ) -> Result<(), HandshakeError> {
        let (remote, rest) = Hello::decode(frame).ok_or_else(|| invalid_hello_reason(frame))?;
        let (proof, purpose) = split_response(rest);
        self.check(&remote)?;
        if remote.shard != self.shard.0 {
            self.set_stage(id, Stage::HelloSent(local));
            self.end(id);
            // A legacy node responds from whichever shard accepted. For a newer node, the shard
            // does not exist.
            if let Some(contact) = self.contacts.get_mut(&remote.from)
                && purpose == Purpose::Legacy
            {
                contact.missed(ShardId(remote.shard), self.shard, now);
            }
            self.dial(now);
            return Ok(());
        }
        if remote.from != local.to || !self.is_proven(&remote, &local, proof) {
            return Err("it has another secret, or an unexpected node id");
        }
        let proof = prove(&self.config.secret, &local, &remote);
        self.send(id, vec![proof.to_vec().into()], now);
        self.authenticate(id, purpose);
        match self.connections.get(&id).and_then(|it| it.sibling()) {
            Some(control) => self.pair(control, id, &remote, now),
            None => self.establish_link(id, &remote, (purpose, local.number), now),
        }
        Ok(())
    }

    /// Returns whether `proof` shows that `prover` knows one of the accepted secrets.
    pub(super) fn is_proven(&self, prover: &Hello, remote: &Hello, proof: &[u8]) -> bool {
        let secrets = [Some(&self.config.secret), self.config.other_secret.as_ref()];
        let mut secrets = secrets.into_iter().flatten();
        secrets.any(|secret| is_proven(secret, prover, remote, proof))
    }

    fn check(&self, remote: &Hello) -> Result<(), HandshakeError> {
        if remote.to != self.local_node || !self.contacts.contains_key(&remote.from) {
            return Err(
                "it is not in the list of nodes, or expects another node at this address: all \
                 nodes need the same --peers",
            );
        }
        let is_foreign = !remote.cluster.is_empty() && remote.cluster != self.cluster;
        if is_foreign && !self.cluster.is_empty() {
            return Err(
                "it belongs to another cluster: a node with a new disk must start with --peers on \
                 an empty directory",
            );
        }
        Ok(())
    }

    fn authenticate(&mut self, id: ConnectionId, purpose: Purpose) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.authenticate(purpose);
        }
    }

    /// Establishes the link to a node over this connection. `number` is the dialler's nonce.
    fn establish_link(
        &mut self,
        id: ConnectionId,
        remote: &Hello,
        (purpose, number): (Purpose, u128),
        now: Ticks,
    ) {
        let node = remote.from;
        self.disconnect(node);
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        connection.stage = Stage::Up(node);
        let is_split = self.shard == ShardId::ZERO && purpose != Purpose::Legacy;
        if is_split && !is_planted("control frames wait behind records") {
            connection.role = Role::Control {
                number,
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
            contact.misses = 0;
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
    pub(super) fn awaits_records(&self, control: ConnectionId) -> Option<u128> {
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
    pub(super) fn adopt_records(&mut self, control: ConnectionId, id: ConnectionId) {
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
            self.send_frame(remote.from, frame, now);
        }
    }
}
