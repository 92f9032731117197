//! Invariants of the coordinator. Each follows from its own decisions, whatever clients send and
//! whatever state was loaded, so a violation is a bug and aborts the process.

use super::ask::Id;
use super::coordinator::{Mark, Transactions};
use super::transaction::{State, Transaction};

impl Transactions {
    /// Asserts that a marker repeats a durable decision. Called just before the marker is sent.
    /// An entry's transaction is always the durable one; a pending state is kept with its write.
    pub fn assert_decided(&self, mark: &Mark) {
        let entry = self.entries.get(&mark.id);
        let Some(durable) = entry.and_then(|entry| entry.transaction.as_ref()) else {
            panic!("a marker without a durable transaction: {mark:?}");
        };
        let decision = durable.state.decision();
        assert_eq!(decision, Some(mark.commits), "{mark:?} {durable:?}");
        assert_eq!(durable.producer, mark.producer, "{mark:?}");
        assert!(durable.places.contains(&mark.place), "{mark:?} {durable:?}");
    }
}

/// Asserts that a transactional id may go from one state to the next. None: it has no record.
pub(super) fn assert_transition(id: &Id, from: Option<&Transaction>, to: Option<&Transaction>) {
    let states = [from, to].map(|known| known.map(|known| known.state));
    assert!(is_legal(states[0], states[1]), "{id}: {states:?}");
    if let (Some(from), Some(to)) = (from, to)
        && from.state == State::Ongoing
    {
        // A partition that drops out would never get its marker.
        assert!(from.places.is_subset(&to.places), "{id}: {from:?} {to:?}");
        assert_eq!(from.producer.id, to.producer.id, "{id}");
    }
}

/// Kafka's `TransactionState.validPreviousStates`, with `transaction.version` 2: a producer may
/// abort when no transaction is open.
fn is_legal(from: Option<State>, to: Option<State>) -> bool {
    use State::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
    match from {
        None => to == Some(Empty),
        Some(Empty | CompleteCommit | CompleteAbort) => {
            matches!(to, None | Some(Empty | Ongoing | PrepareAbort))
        }
        Some(Ongoing) => matches!(to, Some(Ongoing | PrepareCommit | PrepareAbort)),
        Some(PrepareCommit) => to == Some(CompleteCommit),
        Some(PrepareAbort) => to == Some(CompleteAbort),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::WallMs;
    use crate::txn::TxnConfig;
    use crate::txn::ask::BeginAsk;
    use crate::txn::coordinator::Entry;

    fn transaction(state: State) -> Transaction {
        let ask = BeginAsk {
            id: "tx".into(),
            timeout_ms: 1_000,
            known: None,
            fresh: 9,
            client: "".into(),
        };
        Transaction {
            state,
            places: [("t".into(), 0)].into(),
            ..Transaction::new(&ask, WallMs(0))
        }
    }

    #[test]
    #[should_panic(expected = "PrepareCommit")]
    fn a_decision_cannot_be_reversed() {
        let [from, to] = [State::PrepareCommit, State::CompleteAbort].map(transaction);

        assert_transition(&"tx".into(), Some(&from), Some(&to));
    }

    #[test]
    #[should_panic(expected = "Ongoing")]
    fn a_marker_cannot_precede_the_durable_decision() {
        let open = transaction(State::Ongoing);
        let mark = Mark {
            id: "tx".into(),
            partition: 0,
            place: ("t".into(), 0),
            producer: open.producer,
            commits: true,
        };
        let mut transactions = Transactions::new(TxnConfig::default());
        transactions.keep("tx".into(), Entry::new(0, Some(open)));

        transactions.assert_decided(&mark);
    }
}
