//! The context shared by a shard's components while it handles an event: the time and the outputs.

use thalweg_access::SecureRandom;
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, Now, ShardId, Ticks};
use thalweg_cluster::Uuid;
use thalweg_cluster::deadline::Pauses;
use thalweg_journal::StreamId;
use thalweg_log::{FetchParams, Isolation, Offset};
use thalweg_runtime::{Actions, Errand};

use super::message::{FetchPart, Message, Outbox, PartIndex, ShardFetch, ShardQuery};
use super::timers::{Timers, Token, TokenOwner};

/// The event loop context passed to a shard's components. One instance lasts for all turns, so
/// timers and tokens persist.
pub struct Turn {
    /// The id of this shard.
    pub shard_id: ShardId,
    /// The ids of all other shards, in order.
    pub others: Vec<ShardId>,
    /// The time of the current event.
    pub now: Now,
    pub timers: Timers,
    pub random: Random,
    /// The source of nonces and session ids. Unlike `random`, it cannot be predicted.
    pub secrets: SecureRandom,
    /// Messages that were not dispatched yet, to any shard.
    pub outbox: Outbox,
    /// Messages to other shards, sent at the end of the turn.
    pub mesh_outbox: Vec<(ShardId, Message)>,
    /// Work for another thread, submitted at the end of the turn.
    pub errands: Vec<Errand<Message>>,
    /// Background work for another thread, which no request waits for.
    pub chores: Vec<Errand<Message>>,
    /// Password and token checks for the login thread.
    pub logins: Vec<Errand<Message>>,
    /// The pauses of the process, which show as gaps between events.
    pub pauses: Pauses,
    /// Whether this turn has done more than route produces and fetches, read from memory and send
    /// responses. If not, it skips the work of the partitions, the journal and the cluster.
    pub may_affect_storage: bool,
    /// When the partitions or the journal need a turn, as of the last one that could affect them.
    pub storage_wake_at: Option<Ticks>,
    last_token: u64,
}

/// The state of work that is done in slices, one per turn.
#[derive(PartialEq, Eq)]
pub enum Progress {
    Partial,
    Complete,
}

/// Derives the first token from the wall clock. Tokens also identify peer requests, and a peer may
/// respond to a previous incarnation over the new link. Each millisecond has 2^20 tokens, and the
/// result is below 2^47 because sequence numbers must stay below 2^48.
fn first_token(now: Now) -> u64 {
    (now.wall.0.unsigned_abs() % (1 << 27)) << 20
}

impl Turn {
    /// Creates the context of `shard_id`. `shards` lists all shards, including this one.
    pub fn new(
        shard_id: ShardId,
        shards: &[ShardId],
        now: Now,
        random: Random,
        secrets: SecureRandom,
    ) -> Self {
        Self {
            shard_id,
            others: shards
                .iter()
                .copied()
                .filter(|id| *id != shard_id)
                .collect(),
            now,
            timers: Timers::default(),
            random,
            secrets,
            outbox: Outbox::new(),
            mesh_outbox: Vec::new(),
            errands: Vec::new(),
            chores: Vec::new(),
            logins: Vec::new(),
            pauses: Pauses::default(),
            may_affect_storage: false,
            storage_wake_at: None,
            last_token: first_token(now),
        }
    }

    /// Sends a message. One to this shard itself is handled before the current event ends.
    pub fn send(&mut self, shard: ShardId, message: Message) {
        self.outbox.push_back((shard, message));
    }

    #[inline]
    pub fn send_fetch(&mut self, to: ShardId, token: Token, request: ShardFetch) {
        let message = Message::Fetch {
            token,
            ask: request,
        };
        self.send(to, message);
    }

    #[inline]
    pub fn send_query(&mut self, to: ShardId, token: Token, request: ShardQuery) {
        let message = Message::Query {
            token,
            ask: request,
        };
        self.send(to, message);
    }

    /// Reads one of this shard's partitions for the broker itself, without waiting for new records.
    pub fn read_log(&mut self, token: Token, stream: StreamId, from: Offset, bytes_max: ByteCount) {
        let params = FetchParams {
            from,
            leader_epoch: None,
            isolation: Isolation::ReadUncommitted,
            bytes_max,
            first_whole: true,
        };
        let part = FetchPart {
            place: PartIndex(0),
            stream,
            ask: params,
        };
        let request = ShardFetch {
            parts: vec![part],
            bytes_max,
            wait: None,
            watch: None,
            is_tailing: false,
            allows_followers: false,
            is_journal_only: false,
            takes_stretches: false,
        };
        self.send_fetch(self.shard_id, token, request);
    }

    /// Sends a message to every other shard.
    pub fn broadcast(&mut self, message: impl Fn() -> Message) {
        for shard in &self.others {
            self.outbox.push_back((*shard, message()));
        }
    }

    /// Hands the messages to other shards, and the work for other threads, to the driver.
    #[inline]
    pub(crate) fn end(&mut self, actions: &mut Actions<Message>) {
        if !self.mesh_outbox.is_empty() {
            actions.mesh.append(&mut self.mesh_outbox);
        }
        // Other threads rarely get work, and this runs in every turn.
        if self.errands.is_empty() && self.chores.is_empty() && self.logins.is_empty() {
            return;
        }
        actions.errands.append(&mut self.errands);
        actions.chores.append(&mut self.chores);
        actions.logins.append(&mut self.logins);
    }

    /// Returns the parts of this context that peer links use.
    pub(crate) fn for_peers(&mut self) -> thalweg_peers::Context<'_> {
        thalweg_peers::Context {
            now: self.now.ticks,
            other_shards: &self.others,
            random: &mut self.random,
            secrets: &mut self.secrets,
        }
    }

    /// Returns a new unique token, whose reply goes to `owner`.
    pub fn next_token(&mut self, owner: TokenOwner) -> Token {
        self.last_token += 1;
        Token::new(self.last_token, owner)
    }

    /// Generates a random topic id (a version 4 UUID).
    pub fn new_topic_id(&mut self) -> Uuid {
        let mut bytes = [0; 16];
        self.random.fill(&mut bytes);
        bytes[6] = (bytes[6] & 0x0F) | 0x40;
        bytes[8] = (bytes[8] & 0x3F) | 0x80;
        Uuid::from_bytes(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::WallMs;

    #[test]
    fn a_restarted_process_does_not_use_the_tokens_of_the_one_before() {
        let started_at = |ms: i64| {
            let (ticks, wall) = (Ticks(0), WallMs(1_760_000_000_000 + ms));
            let (random, secrets) = (Random::with_seed(0), SecureRandom::new([0; 32]));
            Turn::new(ShardId::ZERO, &[], Now { ticks, wall }, random, secrets)
        };
        let mut first = started_at(0);

        let last = (0..1_000_000)
            .map(|_| first.next_token(TokenOwner::Call))
            .max();

        assert!(Some(started_at(1).next_token(TokenOwner::Call)) > last);
    }
}
