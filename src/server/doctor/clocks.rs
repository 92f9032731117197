//! Checks the clock skew between this machine and the brokers of a running cluster.
//!
//! DescribeQuorum reports each node's last contact, and a node reports the current time for itself.
//! Apache Kafka does so only for the quorum leader, so only that node is compared.

use thalweg_client::admin::status;
use thalweg_client::{Connector, address_of};
use thalweg_tls::wall_time;

use super::finding::Finding;

/// Maximum tolerated clock skew. More affects time-based retention and timestamp order.
const SKEW_MS_MAX: u64 = 300;

/// Returns one finding per responding broker, or none if no broker runs at `listen`.
pub fn check(connector: &Connector, area: &'static str, listen: &str) -> Vec<Finding> {
    let result = connector.connect(listen);
    let result = result.and_then(|mut client| Ok((client.node_numbers(), client.brokers()?)));
    let Ok((numbers, metadata)) = result else {
        return Vec::new();
    };
    let brokers = metadata.brokers.iter();
    let findings = brokers.filter_map(|broker| {
        let id = broker.node_id.0;
        let skew = skew(connector, id, &address_of(&broker.host, broker.port))?;
        Some(finding(area, numbers.of(id), skew))
    });
    findings.collect()
}

/// Returns a lower bound on the clock skew in milliseconds, allowing for the round trip.
fn skew(connector: &Connector, id: i32, address: &str) -> Option<u64> {
    let mut client = connector.connect_advertised(address).ok()?;
    let sent = wall_time().0;
    let quorum = status::quorum(&mut client)?;
    let received = wall_time().0;
    let mut all = quorum.current_voters.iter().chain(&quorum.observers);
    let reported = all.find(|it| it.replica_id.0 == id)?.last_fetch_timestamp;
    (reported > 0).then(|| outside(reported, sent, received))
}

fn outside(reported: i64, from: i64, until: i64) -> u64 {
    reported.abs_diff(reported.clamp(from, until.max(from)))
}

fn finding(area: &'static str, node: i32, skew_ms: u64) -> Finding {
    let ok = |found: String| Finding::ok(area, "clock", found);
    match skew_ms {
        ..=SKEW_MS_MAX => ok(format!("node {node} has the same time as this machine")),
        _ => ok(format!(
            "the clocks of node {node} and of this machine differ by {}.{} s",
            skew_ms / 1_000,
            skew_ms % 1_000 / 100
        ))
        .advice(["sudo timedatectl set-ntp true    # on both"]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::State;

    #[test]
    fn clock_skew_excludes_the_round_trip_time() {
        assert_eq!(outside(1_500, 1_000, 2_000), 0);
        assert_eq!(outside(400, 1_000, 2_000), 600);
        assert_eq!(outside(2_700, 1_000, 2_000), 700);

        assert_eq!(finding("cluster", 1000, 300).state, State::Ok);
        let far = finding("cluster", 1000, 2_750);
        assert_eq!(far.state, State::Advice);
        assert!(far.found.contains("differ by 2.7 s"), "{}", far.found);
    }
}
