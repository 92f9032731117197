//! The liveness and readiness checks: whether the broker can serve, and why not.

use thalweg_base::{NodeId, Reading, ReadingValue, ShardId, Span};
use thalweg_runtime::real::ShardPhase;

/// The metric that is 1 after a disk failure.
const FAILED: &str = "thalweg_journal_failed";
/// The metric that is 1 while the link to a peer is up.
const PEER_UP: &str = "thalweg_peer_up";
/// The reading that is 1 while this node is cut off from the metadata quorum.
const QUORUM_LOST: &str = "thalweg_quorum_lost";

/// Returns a reason for each stalled shard.
pub(super) fn not_live_reasons(stalled: &[(ShardId, Span)]) -> Vec<String> {
    let reasons = stalled.iter().map(|(id, span)| {
        let seconds = span.0 / Span::seconds(1).0;
        format!("shard {id}: its core has not run its event loop for {seconds} s")
    });
    reasons.collect()
}

/// Returns a reason for each shard that is not ready.
pub(super) fn not_ready_reasons(
    shards: impl Iterator<Item = (ShardId, ShardPhase, Vec<Reading>)>,
) -> Vec<String> {
    shards
        .filter_map(|(id, phase, readings)| {
            Some(format!(
                "shard {id}: {}",
                not_ready_reason(phase, &readings)?
            ))
        })
        .collect()
}

fn not_ready_reason(phase: ShardPhase, readings: &[Reading]) -> Option<String> {
    match phase {
        ShardPhase::Boots(100) => Some(format!(
            "starting, its journal is read; waits for {}",
            awaited(readings)
        )),
        ShardPhase::Boots(percent) => Some(format!("starting, {percent} % of its journal read")),
        ShardPhase::Stops => Some("stopping".to_owned()),
        ShardPhase::Serves if is_set(readings, FAILED) => Some(
            "its disk has failed; its partitions have no leader until the broker is restarted"
                .to_owned(),
        ),
        ShardPhase::Serves if is_set(readings, QUORUM_LOST) => Some(format!(
            "cut off from the metadata quorum, so replicated partitions take no records here; {}",
            without_link(readings).unwrap_or_else(|| "the log says why".to_owned())
        )),
        ShardPhase::Serves => None,
    }
}

fn awaited(readings: &[Reading]) -> String {
    match without_link(readings) {
        Some(missing) => format!("other nodes; {missing}"),
        None => "the other shards, and for the other nodes if it has any".to_owned(),
    }
}

/// Names the nodes without a link, if there are any. The metric's label is a broker id.
fn without_link(readings: &[Reading]) -> Option<String> {
    let missing = readings.iter().filter_map(|reading| {
        let is_missing = matches!(reading.value, ReadingValue::Whole(0));
        let (_, broker) = reading.label.as_ref()?;
        let node = NodeId::named_by(broker.parse().ok()?)?;
        (reading.metric.name == PEER_UP && is_missing).then_some(node)
    });
    let missing: Vec<NodeId> = missing.collect();
    (!missing.is_empty()).then(|| format!("no link to {}", NodeId::list(&missing)))
}

fn is_set(readings: &[Reading], name: &str) -> bool {
    readings.iter().any(|reading| {
        reading.metric.name == name && matches!(reading.value, ReadingValue::Whole(1))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::Metric;

    static FAILED_METRIC: Metric = Metric::gauge(FAILED, "");
    static PEER_METRIC: Metric = Metric::gauge(PEER_UP, "");
    static QUORUM_METRIC: Metric = Metric::gauge(QUORUM_LOST, "");

    #[test]
    fn every_shard_that_does_not_serve_is_named_with_its_reason() {
        let failed = |value| vec![Reading::whole(&FAILED_METRIC, value)];
        let up =
            |node: i32, is_up| Reading::whole(&PEER_METRIC, is_up).of("node", node.to_string());
        let shards = [
            (ShardId(0), ShardPhase::Boots(40), vec![]),
            (ShardId(1), ShardPhase::Serves, failed(0)),
            (ShardId(2), ShardPhase::Serves, failed(1)),
            (ShardId(3), ShardPhase::Stops, failed(0)),
            (ShardId(4), ShardPhase::Boots(100), vec![]),
            (
                ShardId(5),
                ShardPhase::Boots(100),
                vec![up(2000, 1), up(3000, 0)],
            ),
        ];

        let message = not_ready_reasons(shards.into_iter()).join("; ");

        assert!(message.contains("shard 0: starting, 40 %"), "{message}");
        assert!(!message.contains("shard 1"), "{message}");
        assert!(
            message.contains("shard 2: its disk has failed"),
            "{message}"
        );
        assert!(message.contains("shard 3: stopping"), "{message}");
        assert!(
            message.contains("shard 4: starting, its journal is read"),
            "{message}"
        );
        assert!(message.ends_with("no link to node 3"), "{message}");
    }

    #[test]
    fn a_node_without_its_quorum_is_not_ready_and_one_that_only_misses_a_peer_is() {
        let reason = |is_lost| {
            let peer = Reading::whole(&PEER_METRIC, 0).of("node", "2000");
            not_ready_reason(
                ShardPhase::Serves,
                &[peer, Reading::whole(&QUORUM_METRIC, is_lost)],
            )
        };

        assert_eq!(reason(0), None);
        let message = reason(1).expect("it is not ready");
        assert!(
            message.starts_with("cut off from the metadata quorum"),
            "{message}"
        );
        assert!(message.ends_with("no link to node 2"), "{message}");
    }
}
