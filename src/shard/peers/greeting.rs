//! The steps of the handshake, up to the point where a connection is part of a link.
//!
//! The dialler sends its greeting. The other side answers with its own greeting and its proof, and
//! the dialler sends its proof. A link of shard 0 then gets its records connection in the same way.

use bytes::Bytes;

use super::connection::{Role, Stage};
use super::handshake::{Hello, Purpose, is_proven, prove, split_answer, why_unknown};
use super::knock::{encode_peers, request_for_peers};
use super::{News, Peers};
use crate::base::{NodeId, ShardId, Ticks, is_planted};
use crate::runtime::ConnectionId;
use crate::shard::turn::Turn;

/// Why a handshake failed, for the log.
type Refusal = &'static str;

impl Peers {
    pub(super) fn hello(&self, to: NodeId, turn: &mut Turn) -> Hello {
        let number = u128::from(turn.random.next_u64()) << 64 | u128::from(turn.random.next_u64());
        Hello {
            from: self.own,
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
    ) -> Result<(), Refusal> {
        let now = turn.now.ticks;
        match stage {
            Stage::Accepted => self.on_greeting(id, frame, turn)?,
            Stage::Greeted(own) => self.on_answer(id, own, frame, now)?,
            Stage::Answered {
                own,
                other,
                purpose,
            } => {
                if !self.is_proven(&other, &own, frame) {
                    return Err("it has another secret");
                }
                self.authenticate(id, purpose);
                match purpose {
                    Purpose::Records { link } => self.accept_records(id, &other, link, now),
                    _ if self.send_away(id, &other, now) => {}
                    _ => self.begin_link(id, &other, (purpose, other.number), now),
                }
            }
            Stage::Probing(own) => {
                let (other, proof) = Hello::decode(frame).ok_or_else(|| why_unknown(frame))?;
                self.found_at_home(&own, &other, proof, now);
                self.set_stage(id, Stage::Probing(own));
                self.end(id);
            }
            Stage::Up(_) | Stage::SentAway | Stage::Migrating { .. } => self.set_stage(id, stage),
        }
        Ok(())
    }

    fn on_greeting(
        &mut self,
        id: ConnectionId,
        frame: &Bytes,
        turn: &mut Turn,
    ) -> Result<(), Refusal> {
        let (other, rest) = Hello::decode(frame).ok_or_else(|| why_unknown(frame))?;
        let purpose = Purpose::decode(rest).ok_or_else(|| why_unknown(frame))?;
        self.check(&other)?;
        let wanted = ShardId(other.shard);
        if turn.others.contains(&wanted) {
            self.migrate(id, wanted, frame.clone());
            return Ok(());
        }
        // If this node lacks the wanted shard, the dialler sees that from the answer.
        let own = self.hello(other.from, turn);
        let mut answer = own.encode();
        answer.extend_from_slice(&prove(&self.config.secret, &own, &other));
        if purpose != Purpose::Legacy {
            Purpose::Link.append_to(&mut answer);
        }
        if request_for_peers(rest).is_some_and(|proof| self.is_proven(&other, &other, proof)) {
            answer.extend(encode_peers(&self.config.peers));
        }
        let stage = Stage::Answered {
            own,
            other,
            purpose,
        };
        self.set_stage(id, stage);
        self.send(id, vec![answer.into()], turn.now.ticks);
        Ok(())
    }

    fn on_answer(
        &mut self,
        id: ConnectionId,
        own: Hello,
        frame: &Bytes,
        now: Ticks,
    ) -> Result<(), Refusal> {
        let (other, rest) = Hello::decode(frame).ok_or_else(|| why_unknown(frame))?;
        let (proof, purpose) = split_answer(rest);
        self.check(&other)?;
        if other.shard != self.shard.0 {
            self.set_stage(id, Stage::Greeted(own));
            self.end(id);
            // A legacy node answers from whichever shard accepted. Any other lacks this shard.
            if let Some(contact) = self.contacts.get_mut(&other.from)
                && purpose == Purpose::Legacy
            {
                contact.missed(ShardId(other.shard), self.shard, now);
            }
            self.dial(now);
            return Ok(());
        }
        if other.from != own.to || !self.is_proven(&other, &own, proof) {
            return Err("it has another secret, or is another node than it should be");
        }
        let proof = prove(&self.config.secret, &own, &other);
        self.send(id, vec![proof.to_vec().into()], now);
        self.authenticate(id, purpose);
        match self.connections.get(&id).and_then(|it| it.sibling()) {
            Some(control) => self.pair(control, id, &other, now),
            None => self.begin_link(id, &other, (purpose, own.number), now),
        }
        Ok(())
    }

    /// True if `speaker` knows a secret that is valid here.
    pub(super) fn is_proven(&self, speaker: &Hello, other: &Hello, proof: &[u8]) -> bool {
        let secrets = [Some(&self.config.secret), self.config.other_secret.as_ref()];
        let mut secrets = secrets.into_iter().flatten();
        secrets.any(|secret| is_proven(secret, speaker, other, proof))
    }

    fn check(&self, other: &Hello) -> Result<(), Refusal> {
        if other.to != self.own || !self.contacts.contains_key(&other.from) {
            return Err("it is not in the list of nodes, or takes this one for another");
        }
        let is_foreign = !other.cluster.is_empty() && other.cluster != self.cluster;
        if is_foreign && !self.cluster.is_empty() {
            return Err("it belongs to another cluster");
        }
        Ok(())
    }

    fn authenticate(&mut self, id: ConnectionId, purpose: Purpose) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.authenticate(purpose);
        }
    }

    /// Makes a connection the link to its node. `number` is that of the dialler's greeting.
    fn begin_link(
        &mut self,
        id: ConnectionId,
        other: &Hello,
        (purpose, number): (Purpose, u128),
        now: Ticks,
    ) {
        let node = other.from;
        self.break_off(node);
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
            contact.is_process(other.process, now);
            contact.has_quorum = other.has_quorum;
            contact.hear(now);
            contact.lived = Ticks(0);
            contact.misses = 0;
            contact.has_ended = false;
            contact.is_dialled = false;
        }
        self.news.push(News::Began(node));
    }

    /// Adds an accepted records connection to the link that it names, or closes it if that link
    /// has ended.
    fn accept_records(&mut self, id: ConnectionId, other: &Hello, link: u128, now: Ticks) {
        let control = self.contacts.get(&other.from).and_then(|it| it.link);
        match control.filter(|control| self.awaits_records(*control) == Some(link)) {
            Some(control) => {
                self.adopt_records(control, id);
                self.pair(control, id, other, now);
            }
            None => self.end(id),
        }
    }

    /// The number of a control connection that is open and has no records connection yet.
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

    /// Ties two connections together: from now on the end of either ends the other.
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
    fn pair(&mut self, control: ConnectionId, id: ConnectionId, other: &Hello, now: Ticks) {
        let process = self.contacts.get(&other.from).map(|it| it.process);
        let role = self.connections.get_mut(&control).map(|it| &mut it.role);
        let frames = match role {
            Some(Role::Control { queued, .. }) if process == Some(other.process) => {
                std::mem::take(queued)
            }
            _ => return self.end(id),
        };
        self.set_stage(id, Stage::Up(other.from));
        for frame in frames {
            self.send_to(other.from, frame, now);
        }
    }
}
