//! How librdkafka is sent on to the next leader of a partition, while what it sends is passed on
//! to that one (`api::produce::passing`).
//!
//! After a refusal it waits for 100 ms. If it hears of the leader while a request for the partition
//! is under way, it stands still for a second, and it sends the next request as soon as it has an
//! answer. So its answers are held back until there is one for every request. They leave together
//! with the end of the connection: then it has nothing under way, and can send nothing more. A
//! request that crosses them costs it the 100 ms, no more.

use crate::base::{Span, Ticks};

/// It has five requests under way at most, so all are answered soon, unless one waits for replicas.
const HOLD_MAX: Span = Span::millis(100);
/// It pauses between two connections to one broker: for 100 ms, doubled each time. Its other
/// partitions would wait for that, so a younger connection is not ended.
const AGE_MIN: Span = Span::millis(250);
/// It is back sooner than its other threads have taken in the last answers, and would send to this
/// node again. So who connects within this time after an end has its first reply when it is over.
pub const COMEBACK_PAUSE: Span = Span::millis(10);
/// By then it has sent again what was refused.
const REFUSAL_PAUSE: Span = Span::seconds(1);

/// What a connection has been through since one of its partitions got another leader.
#[derive(Debug, Default)]
pub struct Parting {
    refused_at: Option<Ticks>,
    held_since: Option<Ticks>,
}

/// What becomes of a connection and its replies in this turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Farewell {
    /// Nothing unusual.
    NotDue,
    /// No reply leaves yet.
    Held,
    /// Those that are ready leave, and no further request is read.
    Due,
}

impl Parting {
    pub fn refused(&mut self, now: Ticks) {
        self.refused_at = Some(now);
    }

    /// Whether a batch is passed on rather than refused. `stays`: this node does, and the client
    /// may come again. After a refusal it sends that batch again, and no later one may overtake it.
    pub fn may_pass(&self, opened: Ticks, stays: bool, now: Ticks) -> bool {
        let is_in_order = |refused| now.since(refused) >= REFUSAL_PAUSE;
        self.refused_at.is_none_or(is_in_order) && (!stays || now.since(opened) >= AGE_MIN)
    }

    /// A batch that was passed on has its answer.
    pub fn begin(&mut self, now: Ticks) {
        self.held_since.get_or_insert(now);
    }

    /// `is_answered`: whether there is a reply to everything that has come.
    pub fn farewell(&self, is_answered: impl FnOnce() -> bool, now: Ticks) -> Farewell {
        match self.held_since {
            None => Farewell::NotDue,
            Some(since) if now.since(since) >= HOLD_MAX || is_answered() => Farewell::Due,
            Some(_) => Farewell::Held,
        }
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
        assert_eq!(parting.farewell(|| true, at(5_000)), Farewell::NotDue);

        parting.begin(at(5_000));
        parting.begin(at(5_050));

        assert_eq!(parting.farewell(|| false, at(5_099)), Farewell::Held);
        assert_eq!(parting.farewell(|| true, at(5_099)), Farewell::Due);
        assert_eq!(parting.farewell(|| false, at(5_100)), Farewell::Due);
    }

    #[test]
    fn a_new_connection_is_refused_and_kept_unless_the_node_stops() {
        let parting = Parting::default();
        assert!(!parting.may_pass(at(0), true, at(249)));
        assert!(parting.may_pass(at(0), true, at(250)));
        assert!(parting.may_pass(at(0), false, at(1)));
    }

    #[test]
    fn nothing_is_passed_on_for_a_while_after_a_refusal() {
        let mut parting = Parting::default();

        parting.refused(at(10));

        assert!(!parting.may_pass(at(0), false, at(1_009)));
        assert!(parting.may_pass(at(0), false, at(1_010)));
    }
}
