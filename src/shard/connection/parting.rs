//! How librdkafka is sent on to the next leader of a partition (see `api::produce::passing`).
//!
//! If it hears of that one while a request for the partition is under way, it stands still for a
//! second. So its answers are held back until there is one for every request. After a refusal it
//! then waits for `retry.backoff.ms`, 100 by default. After any other answer it would send the next
//! request at once: so those leave together with the end of the connection. A request that crosses
//! them is sent again like a refused one.

use crate::base::{Span, Ticks};

/// Replies are held back for 100 ms at most. librdkafka has at most five requests under way, so all
/// are answered sooner, unless one waits for replicas.
const HOLD_MAX: Span = Span::millis(100);
/// A node that stays ends only connections that are 10 s old. librdkafka waits up to 10 s from one
/// connection to the next (`reconnect.backoff.max.ms`), and the partitions that have not moved
/// would wait with it.
const AGE_MIN: Span = Span::seconds(10);
/// While connections are being ended, new ones wait 10 ms for their first reply. librdkafka
/// reconnects before it has taken in who leads, and would send to this node again.
const COMEBACK_PAUSE: Span = Span::millis(10);
/// Nothing is passed on for a second after a refusal: by then the client has sent that batch again.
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

    /// A batch was refused. Replies are held back only if it is idempotent (`is_repeatable`): other
    /// producers have no limit of five requests, so some request might always lack its answer.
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

    /// Replies are being held back. Otherwise `farewell` is `NotDue`, and need not be asked.
    pub fn holds(&self) -> bool {
        self.held_since.is_some()
    }

    /// `is_answered`: whether there is a reply to everything that has come.
    pub fn farewell(&mut self, is_answered: bool, now: Ticks) -> Farewell {
        let Some(since) = self.held_since else {
            return Farewell::NotDue;
        };
        if now.since(since) < HOLD_MAX && !is_answered {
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
        assert_eq!(parting.farewell(false, at(0)), Farewell::NotDue);

        assert!(parting.passed(at(0)));
        assert!(!parting.passed(at(50)));

        assert_eq!(parting.farewell(false, at(99)), Farewell::Held);
        assert_eq!(parting.farewell(false, at(100)), Farewell::Due);
    }

    #[test]
    fn refusals_leave_together_and_the_connection_stays() {
        let mut parting = Parting::default();
        parting.refused(false, at(0));
        assert_eq!(parting.farewell(false, at(0)), Farewell::NotDue);

        parting.refused(true, at(0));

        assert_eq!(parting.farewell(false, at(1)), Farewell::Held);
        assert_eq!(parting.farewell(true, at(2)), Farewell::NotDue);
        assert_eq!(parting.farewell(false, at(3)), Farewell::NotDue);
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
