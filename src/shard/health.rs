//! A shard whose journal takes nothing says so to the cluster, and others lead in its place until
//! it is well again. Shard 0 speaks for all shards of its node. A shard that has lost records
//! repairs them from other replicas.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::base::{ByteCount, ShardId, Span, Ticks};
use crate::cluster::{LEVEL, NodeState};
use crate::replication::{Health, Pulse, RepairContext};
use crate::shard::api::calls::Call;

use super::connection::peer_frames::First;
use super::machine::Shard;
use super::message::Message;
use super::partitions::damage::report_repairs;

/// The first byte of a message of a repair.
pub(super) const REPAIR: u8 = First::Repair as u8;

/// What the cluster has not taken over is said again after this.
const SAY_WAIT: Span = Span::seconds(1);
/// Room on a disk is counted in these, and scarce from so many powers of two on.
const ROOM_UNIT: ByteCount = ByteCount::mib(16);
const ROOM_MAX: u8 = 10;

/// What a shard knows of its own journal, and shard 0 of all of its node.
#[derive(Debug, Default)]
pub struct Journals {
    own: Health,
    /// How much its disk takes, as it last said.
    room: Option<u8>,
    troubled: BTreeSet<ShardId>,
    rooms: BTreeMap<ShardId, u8>,
    /// What was last said to the cluster, and when.
    said: Option<(Ticks, Said)>,
}

/// Shards in trouble, and the least room.
type Said = (Vec<ShardId>, Option<u8>);

/// Room in powers of two; None: it is not scarce.
fn steps_of(usable: ByteCount) -> Option<u8> {
    let steps = 64 - (usable.0 / ROOM_UNIT.0).leading_zeros() as u8;
    (steps <= ROOM_MAX).then_some(steps)
}

/// Whether the cluster is to hear of it. A little more than before is none: retention gives back
/// what producers take again.
fn is_news(before: Option<u8>, now: Option<u8>) -> bool {
    let [before, now] = [before, now].map(|room| room.unwrap_or(ROOM_MAX + 2));
    now < before || now > before + 1
}

impl Shard {
    /// Takes repairs further and answers those of other replicas, once per turn.
    pub(super) fn repair(&mut self) {
        let (now, owner) = (self.turn.now, &mut self.owner);
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        match self.metadata.known().filter(|_| self.metadata.is_current) {
            Some(metadata) => {
                let mut context = RepairContext {
                    journal: &mut owner.journal,
                    partitions: &mut owner.partitions,
                    replicator: &mut nodes.replicator,
                    metadata,
                    now,
                };
                (nodes.repairer).advance(&mut owner.follower_reads, &mut context);
                report_repairs(&nodes.repairer.take_events(), metadata);
            }
            None => nodes.repairer.decline_requests(),
        }
        for (node, mut pieces) in nodes.repairer.take_frames() {
            pieces.insert(0, Bytes::from_static(&[REPAIR]));
            nodes.peers.send_to(node, pieces, now.ticks);
        }
    }

    /// Several times a second.
    pub(super) fn judge_journal(&mut self) {
        let now = self.turn.now.ticks;
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        let journal = &self.owner.journal;
        let room = journal.disk_space().map(|space| steps_of(space.usable));
        if let Some(room) = room.filter(|room| is_news(nodes.journals.room, *room)) {
            nodes.journals.room = room;
            self.turn.tell(ShardId::ZERO, Message::Room(room));
        }
        let pulse = Pulse::of(journal, nodes.replicator.is_behind(journal.written()));
        let before = nodes.journals.own.ailment();
        nodes.journals.own.tick(pulse, now);
        let after = nodes.journals.own.ailment();
        match after {
            _ if before == after => return,
            Some(ailment) => tracing::error!(
                shard = %self.id,
                ?ailment,
                "the disk of this shard takes no records: other nodes lead its partitions, if \
                 theirs do"
            ),
            None => tracing::info!(
                shard = %self.id,
                "the disk of this shard takes records again: its replicas are brought up to date"
            ),
        }
        let is_so = after.is_some();
        self.turn.tell(ShardId::ZERO, Message::Troubled { is_so });
    }

    /// Shard 0: a shard of this node has judged its journal.
    pub(super) fn shard_troubled(&mut self, shard: ShardId, is_so: bool) {
        if let Some(nodes) = &mut self.nodes {
            match is_so {
                true => nodes.journals.troubled.insert(shard),
                false => nodes.journals.troubled.remove(&shard),
            };
        }
        self.update_registration();
    }

    /// Shard 0: a shard of this node has looked at its disk.
    pub(super) fn shard_has_room(&mut self, shard: ShardId, room: Option<u8>) {
        if let Some(nodes) = &mut self.nodes {
            match room {
                Some(room) => nodes.journals.rooms.insert(shard, room),
                None => nodes.journals.rooms.remove(&shard),
            };
        }
    }

    /// What its fullest disk still takes, if that is scarce.
    pub(super) fn least_room(&self) -> Option<u8> {
        let nodes = self.nodes.iter();
        nodes
            .flat_map(|nodes| nodes.journals.rooms.values())
            .min()
            .copied()
    }

    /// As this node describes itself.
    pub(super) fn troubled_shards(&self) -> Vec<ShardId> {
        let nodes = self.nodes.iter();
        let all = nodes.flat_map(|nodes| &nodes.journals.troubled);
        all.copied().collect()
    }

    /// Shard 0: registers this node again until the metadata has its troubled shards, its free
    /// space, its listeners and the level of this version.
    pub(super) fn update_registration(&mut self) {
        let now = self.turn.now.ticks;
        let told = (self.troubled_shards(), self.least_room());
        let Some(config) = self.nodes.as_ref().map(|it| it.peers.config().clone()) else {
            return;
        };
        let known = self.metadata.known();
        let own = known.and_then(|known| known.member(self.config.node));
        let own = own.map(|own| {
            // An older node that decided did not take the level over.
            let is_told = (&own.troubled, own.room) == (&told.0, told.1) && own.level == LEVEL;
            let has_listeners = own.listeners == self.registered_listeners(&config);
            let has_default =
                own.relaxes_by_default == self.metadata.topic_configs.relax_by_default();
            (
                own.process,
                own.state,
                is_told && has_listeners && has_default,
            )
        });
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        // One that is given up says it when it returns, and one that stops leads nothing.
        if own != Some((config.process, NodeState::Live, false)) {
            return;
        }
        let said = nodes.journals.said.as_ref();
        if said.is_some_and(|(at, what)| *what == told && now.since(*at) < SAY_WAIT) {
            return;
        }
        nodes.journals.said = Some((now, told));
        let command = self.enrollment(&config);
        self.propose(vec![command], Call::Detached);
    }
}
