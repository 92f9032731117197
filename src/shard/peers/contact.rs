//! What a node knows of another: whether there is a link, and when it was last heard.

use crate::base::{Seldom, ShardId, Span, Ticks};
use crate::runtime::ConnectionId;

use super::claim::Claim;

/// What is known of another node.
#[derive(Debug)]
pub struct Contact {
    /// The link's only connection, or its control connection, once the handshake is complete.
    pub link: Option<ConnectionId>,
    /// The process that was last there.
    pub process: u64,
    /// Another one was there before, which has ended.
    pub(super) follows: bool,
    /// Since when it is there.
    pub(super) began: Ticks,
    /// Which process is the node.
    pub(super) claim: Claim,
    /// It has the cluster's metadata.
    pub has_quorum: bool,
    /// That metadata's version, as the node last said it. 0: it has not yet.
    pub version: u64,
    /// When something last came from it, or since when it is missed.
    pub heard: Ticks,
    /// When its last link ended.
    pub lost: Ticks,
    /// It led nothing any more by then.
    pub has_left: bool,
    /// Its last link was given up because nothing came on it.
    pub(super) fell_silent: bool,
    /// It lived at this time, or later: it has answered a question of then. 0: none on this link.
    pub lived: Ticks,
    /// Its machine says that the process is not there any more.
    pub has_ended: bool,
    /// When the log last said that the two do not get on.
    pub(super) complained: Seldom,
    pub(super) is_dialled: bool,
    pub(super) dial_at: Ticks,
    pub(super) dial_wait: Span,
    /// Dials in a row that were taken by a shard of a lower number than this one's.
    pub(super) misses: u32,
}

/// A node that has shard `n` answers one dial in `n + 1` with that or a higher one, at least. That
/// it fails to for 16 times as many happens once in nine million times.
const MISSES_PER_SHARD_MAX: u32 = 16;
/// Within this time a node that lives has dialled one that has just started.
const COPY_WAIT: Span = Span::millis(300);
/// A node whose link has ended is in doubt for one second. By then another node leads in its place,
/// or it has a new link.
const DOUBT: Span = Span::seconds(1);
/// A node sends a sign of life every 200 ms. After 600 ms without one, clients are not sent to it.
const DOUBTED_SILENCE: Span = Span::millis(600);

impl Contact {
    pub(super) fn new(dial_wait: Span) -> Self {
        Self {
            link: None,
            process: 0,
            follows: false,
            began: Ticks(0),
            claim: Claim::default(),
            has_quorum: false,
            version: 0,
            heard: Ticks(0),
            lost: Ticks(0),
            has_left: false,
            fell_silent: false,
            lived: Ticks(0),
            has_ended: false,
            complained: Seldom::default(),
            is_dialled: false,
            dial_at: Ticks(0),
            dial_wait,
            misses: 0,
        }
    }

    /// Shard `met` of a legacy node has answered a dial of shard `own`, which dials again at once.
    /// If the node seems to lack that shard, the usual backoff stays: it may restart with more.
    pub(super) fn missed(&mut self, met: ShardId, own: ShardId, now: Ticks) {
        self.misses = match met < own {
            true => self.misses.saturating_add(1),
            false => 0,
        };
        if self.misses < MISSES_PER_SHARD_MAX * (u32::from(own.0) + 1) {
            self.dial_at = now;
        }
    }

    /// There is a link to this process.
    pub(super) fn is_process(&mut self, process: u64, now: Ticks) {
        if self.process != process {
            self.follows = self.process != 0;
            self.began = now;
            self.process = process;
        }
    }

    /// Something came on its link.
    pub(super) fn hear(&mut self, now: Ticks) {
        self.fell_silent = false;
        self.heard = now;
        self.claim.lives(self.process, now);
    }

    /// Something may have come, while this node did nothing.
    pub(super) fn slept(&mut self, now: Ticks) {
        self.heard = now;
        self.claim.slept(now);
    }

    /// True if a link shows that this process, which is registered as the node, has ended. A node
    /// that has just started may have heard a copy of the other one first: that one comes, too.
    pub fn has_replaced(&self, process: u64, now: Ticks) -> bool {
        let is_sure = self.follows || now.since(self.began) >= COPY_WAIT;
        self.link.is_some() && self.process != process && is_sure
    }

    /// True if the node's machine says that this process is not there any more.
    pub fn has_lost(&self, process: u64) -> bool {
        self.link.is_none() && self.has_ended && !self.claim.is_of(process)
    }

    /// Its link has ended, and it is not known yet what became of it.
    pub fn has_just_gone(&self, now: Ticks) -> bool {
        self.link.is_none() && self.process != 0 && now.since(self.lost) < DOUBT
    }

    /// It may not lead any more what it leads by the metadata.
    pub fn is_in_doubt(&self, now: Ticks) -> bool {
        self.is_silent(now) || self.has_just_gone(now)
    }

    /// There is a link, and nothing comes on it.
    pub fn is_silent(&self, now: Ticks) -> bool {
        self.link.is_some() && now.since(self.heard) >= DOUBTED_SILENCE
    }

    /// It has just closed its link, which was not given up for silence.
    pub fn has_just_ended(&self, now: Ticks) -> bool {
        self.has_just_gone(now) && !self.fell_silent
    }

    /// It has closed its link less than `span` ago, and not for a planned stop.
    pub fn has_died_within(&self, span: Span, now: Ticks) -> bool {
        self.has_just_ended(now) && !self.has_left && now.since(self.lost) < span
    }
}
