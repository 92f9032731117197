//! Decides when the reason of a failed dial is logged.

use std::collections::BTreeMap;

use thalweg_base::{NodeId, Span, Ticks};

/// How long dial failures go unlogged, since they are normal during a start or restart.
const GRACE: Span = Span::seconds(3);
/// The same reason is logged again after this time, another one after `GRACE`.
const REPEAT: Span = Span::seconds(60);

/// The nodes whose last dial failed.
#[derive(Debug, Default)]
pub struct DialFailures(BTreeMap<NodeId, Failing>);

#[derive(Debug)]
struct Failing {
    /// The time of the last log line, or else of the first failure.
    since: Ticks,
    /// The last logged reason.
    logged: Option<String>,
}

impl DialFailures {
    /// Records a failed dial. True if its reason should be logged.
    pub fn failed(&mut self, node: NodeId, reason: &str, now: Ticks) -> bool {
        let failing = self.0.entry(node).or_insert(Failing {
            since: now,
            logged: None,
        });
        let is_same = failing.logged.as_deref() == Some(reason);
        let is_due = now.since(failing.since) >= if is_same { REPEAT } else { GRACE };
        if is_due {
            (failing.since, failing.logged) = (now, Some(reason.to_owned()));
        }
        is_due
    }

    /// Clears a node's failures after a connection in either direction.
    pub fn connected(&mut self, node: NodeId) {
        self.0.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_failure_is_logged_once_a_minute_and_when_its_reason_changes() {
        let (node, mut failures) = (NodeId(2), DialFailures::default());
        let at = |seconds| Ticks(5) + Span::seconds(seconds);

        let dials = [
            (0, "a"),
            (2, "a"),
            (3, "a"),
            (62, "a"),
            (63, "a"),
            (64, "b"),
            (66, "b"),
        ];
        let logged = dials.map(|(seconds, reason)| failures.failed(node, reason, at(seconds)));
        failures.connected(node);

        assert_eq!(logged, [false, false, true, false, true, false, true]);
        assert!(!failures.failed(node, "c", at(200)));
    }
}
