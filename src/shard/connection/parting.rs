//! How librdkafka is sent on to the next leader of a partition (see `api::produce::passing`).
//!
//! If it hears of that one while a request for the partition is under way, it stands still for a
//! second. So its answers are held back until there is one for every request. After a refusal it
//! then waits for `retry.backoff.ms`, 100 by default. After any other answer it would send the next
//! request at once: so those leave together with the end of the connection. A request that crosses
//! them is sent again like a refused one.

use crate::base::{Span, Ticks};

/// It has five requests under way at most, so all are answered soon, unless one waits for replicas.
const HOLD_MAX: Span = Span::millis(100);
/// It may pause for so long between two connections to one broker (`reconnect.backoff.max.ms`), and
/// its other partitions would wait.
const AGE_MIN: Span = Span::seconds(10);
/// It is back sooner than its other threads have taken in the last answers, and would send to this
/// node again. So while connections are being ended, new ones wait this long for their first reply.
const COMEBACK_PAUSE: Span = Span::millis(10);
/// By then it has sent again what was refused.
const REFUSAL_PAUSE: Span = Span::seconds(1);

/// What a connection has been through since one of its partitions got another leader.
#[derive(Debug, Default)]
pub struct Parting {
    refused_at: Option<Ticks>,
    held_since: Option<Ticks>,
    /// The replies that are held are its last.
    ends: bool,
}

/// What becomes of a connection and its replies in this turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Farewell {
    /// Those that are ready leave, as always.
    NotDue,
    /// No reply leaves yet.
    Held,
    /// Those that are ready leave, and no further request is read.
    Due,
}

impl Parting {
    /// Whether a batch is passed on rather than refused. `stays`: this node does, and the client
    /// may come again. After a refusal it sends that batch again, and no later one may overtake it.
    pub fn may_pass(&self, opened: Ticks, stays: bool, now: Ticks) -> bool {
        let is_in_order = |refused| now.since(refused) >= REFUSAL_PAUSE;
        self.refused_at.is_none_or(is_in_order) && (!stays || now.since(opened) >= AGE_MIN)
    }

    /// `is_repeatable`: of other batches there may be any number under way, and nobody waits for
    /// their answers.
    pub fn refused(&mut self, is_repeatable: bool, now: Ticks) {
        self.refused_at = Some(now);
        if is_repeatable {
            self.held_since.get_or_insert(now);
        }
    }

    /// A batch that was passed on has its answer. True for the first one.
    pub fn passed(&mut self, now: Ticks) -> bool {
        self.held_since.get_or_insert(now);
        !std::mem::replace(&mut self.ends, true)
    }

    /// `is_answered`: whether there is a reply to everything that has come.
    pub fn farewell(&mut self, is_answered: impl FnOnce() -> bool, now: Ticks) -> Farewell {
        let Some(since) = self.held_since else {
            return Farewell::NotDue;
        };
        if now.since(since) < HOLD_MAX && !is_answered() {
            return Farewell::Held;
        }
        self.held_since = None;
        match self.ends {
            true => Farewell::Due,
            false => Farewell::NotDue,
        }
    }
}

/// Clients that this node has sent on may come back to any of its shards.
#[derive(Debug, Default)]
pub struct Comebacks {
    until: Ticks,
}

impl Comebacks {
    /// Some connection is about to end.
    pub fn expect(&mut self, now: Ticks) {
        self.until = now + HOLD_MAX + COMEBACK_PAUSE;
    }

    /// Until when the replies of a connection wait; None: they do not.
    pub fn pause_of(&self, opened: Ticks, now: Ticks) -> Option<Ticks> {
        let end = opened + COMEBACK_PAUSE;
        (opened < self.until && now < end).then_some(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Ticks {
        Ticks(0) + Span::millis(ms)
    }

    #[test]
    fn replies_wait_for_each_other_but_not_for_long() {
        let mut parting = Parting::default();
        assert_eq!(parting.farewell(|| false, at(0)), Farewell::NotDue);

        assert!(parting.passed(at(0)));
        assert!(!parting.passed(at(50)));

        assert_eq!(parting.farewell(|| false, at(99)), Farewell::Held);
        assert_eq!(parting.farewell(|| false, at(100)), Farewell::Due);
    }

    #[test]
    fn refusals_leave_together_and_the_connection_stays() {
        let mut parting = Parting::default();
        parting.refused(false, at(0));
        assert_eq!(parting.farewell(|| false, at(0)), Farewell::NotDue);

        parting.refused(true, at(0));

        assert_eq!(parting.farewell(|| false, at(1)), Farewell::Held);
        assert_eq!(parting.farewell(|| true, at(2)), Farewell::NotDue);
        assert_eq!(parting.farewell(|| false, at(3)), Farewell::NotDue);
    }

    #[test]
    fn a_new_connection_is_refused_and_kept_unless_the_node_stops() {
        let parting = Parting::default();
        assert!(!parting.may_pass(at(0), true, at(9_999)));
        assert!(parting.may_pass(at(0), true, at(10_000)));
        assert!(parting.may_pass(at(0), false, at(1)));
    }

    #[test]
    fn nothing_is_passed_on_for_a_while_after_a_refusal() {
        let mut parting = Parting::default();

        parting.refused(false, at(10));

        assert!(!parting.may_pass(at(0), false, at(1_009)));
        assert!(parting.may_pass(at(0), false, at(1_010)));
    }
}
