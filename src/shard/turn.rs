//! What every sub-room may use while the shard handles an event: the time, and what it wants done.

use crate::base::random::Random;
use crate::base::{Now, ShardId};
use crate::runtime::Errand;

use super::message::{Message, Outbox};
use super::timers::{Timers, Token};

/// Handed to each sub-room that decides something. There is one for all turns of a shard: timers
/// and tokens go on.
pub struct Turn {
    /// This shard.
    pub own: ShardId,
    /// All others, in order.
    pub others: Vec<ShardId>,
    /// The time of the current event.
    pub now: Now,
    pub timers: Timers,
    pub random: Random,
    /// Messages that were not dispatched yet, to any shard.
    pub outbox: Outbox,
    /// Messages to other shards, which leave when the turn ends.
    pub mesh_outbox: Vec<(ShardId, Message)>,
    /// Work for another thread, which leaves when the turn ends.
    pub errands: Vec<Errand<Message>>,
    /// The same that nobody waits for.
    pub chores: Vec<Errand<Message>>,
    last_token: u64,
}

/// Tokens also identify requests to other nodes, which may answer those of an earlier process of
/// this node over the new link. So each process begins at another token: a millisecond has 2^20 of
/// them, and the result is below 2^47, as tokens must stay below 2^48.
fn first_token(now: Now) -> u64 {
    (now.wall.0.unsigned_abs() % (1 << 27)) << 20
}

impl Turn {
    /// `shards`: all of them.
    pub fn new(own: ShardId, shards: &[ShardId], now: Now, random: Random) -> Self {
        Self {
            own,
            others: shards.iter().copied().filter(|id| *id != own).collect(),
            now,
            timers: Timers::default(),
            random,
            outbox: Outbox::new(),
            mesh_outbox: Vec::new(),
            errands: Vec::new(),
            chores: Vec::new(),
            last_token: first_token(now),
        }
    }

    /// Sends a message. One to this shard itself is handled before the current event ends.
    pub fn tell(&mut self, shard: ShardId, message: Message) {
        self.outbox.push_back((shard, message));
    }

    /// Sends a message to every other shard.
    pub fn tell_others(&mut self, message: impl Fn() -> Message) {
        for shard in &self.others {
            self.outbox.push_back((*shard, message()));
        }
    }

    /// A token for the next message.
    pub fn next_token(&mut self) -> Token {
        self.last_token += 1;
        Token(self.last_token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Ticks, WallMs};

    #[test]
    fn a_restarted_process_does_not_use_the_tokens_of_the_one_before() {
        let started_at = |ms: i64| {
            let (ticks, wall) = (Ticks(0), WallMs(1_760_000_000_000 + ms));
            let random = Random::with_seed(0);
            Turn::new(ShardId::ZERO, &[], Now { ticks, wall }, random)
        };
        let mut first = started_at(0);

        let last = (0..1_000_000).map(|_| first.next_token()).max();

        assert!(Some(started_at(1).next_token()) > last);
    }
}
