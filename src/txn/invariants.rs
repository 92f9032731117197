//! Invariants of the coordinator. Each follows from its own decisions, whatever clients send and
//! whatever state was loaded, so a violation is a bug and aborts the process.

use super::coordinator::{Transactions, TxnMarker};
use super::request::Id;
use super::transaction::{State, Transaction};

impl Transactions {
    /// Asserts that a marker repeats a durable decision. Called just before the marker is sent.
    /// An entry's transaction is always the durable one; a pending state is kept with its write.
    pub fn assert_decided(&self, marker: &TxnMarker) {
        let entry = self.entries.get(&marker.id);
        let Some(durable) = entry.and_then(|entry| entry.transaction.as_ref()) else {
            panic!("a marker without a durable transaction: {marker:?}");
        };
        let decision = durable.state.decision();
        assert_eq!(decision, Some(marker.commits), "{marker:?} {durable:?}");
        assert_eq!(durable.producer, marker.producer, "{marker:?}");
        assert!(
            durable.partitions.contains(&marker.place),
            "{marker:?} {durable:?}"
        );
    }
}

/// Asserts that a state transition is valid. `None` stands for an id without a record.
pub(super) fn assert_transition(id: &Id, from: Option<&Transaction>, to: Option<&Transaction>) {
    let states = [from, to].map(|txn| txn.map(|txn| txn.state));
    assert!(is_legal(states[0], states[1]), "{id}: {states:?}");
    if let (Some(from), Some(to)) = (from, to)
        && from.state == State::Ongoing
    {
        // A partition that drops out would never get its marker.
        assert!(
            from.partitions.is_subset(&to.partitions),
            "{id}: {from:?} {to:?}"
        );
        assert_eq!(from.producer.id, to.producer.id, "{id}");
    }
}

/// Checks a transition like Kafka's `TransactionState.validPreviousStates`. With
/// `transaction.version` 2, a producer may abort when no transaction is open.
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
    use crate::TxnConfig;
    use crate::coordinator::Entry;
    use crate::request::InitProducerId;
    use thalweg_base::WallMs;

    fn transaction(state: State) -> Transaction {
        let request = InitProducerId {
            id: "tx".into(),
            timeout_ms: 1_000,
            known: None,
            fresh: 9,
            client: "".into(),
        };
        Transaction {
            state,
            partitions: [("t".into(), 0)].into(),
            ..Transaction::new(&request, WallMs(0))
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
        let marker = TxnMarker {
            id: "tx".into(),
            partition: 0,
            place: ("t".into(), 0),
            producer: open.producer,
            commits: true,
        };
        let mut transactions = Transactions::new(TxnConfig::default());
        transactions.insert("tx".into(), Entry::new(0, Some(open)));

        transactions.assert_decided(&marker);
    }
}
