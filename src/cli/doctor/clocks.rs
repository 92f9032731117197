//! Whether the brokers of a running cluster have the same time as this machine.
//!
//! DescribeQuorum tells when each node was last heard, and of itself a node says "now". Brokers of
//! Apache Kafka say that of their leader alone, so only that one is compared.

use std::time::{SystemTime, UNIX_EPOCH};

use super::finding::{Finding, State};
use crate::cli::client::{Client, address_of};
use crate::cli::{Failure, status};
use crate::wire::messages::MetadataRequest;

/// Time-based retention and the order of timestamps suffer from more.
const APART_MS_MAX: u64 = 300;

/// One finding for each broker that answers. Nothing if none runs at `listen`, as it is before the
/// first start.
pub fn look(area: &'static str, listen: &str) -> Vec<Finding> {
    let all = MetadataRequest::default().with_topics(Some(Vec::new()));
    let asked = Client::connect(listen);
    let asked = asked.and_then(|mut client| Ok((client.node_numbers(), client.call(&all)?)));
    let Ok((numbers, (_, metadata))) = asked else {
        return Vec::new();
    };
    let brokers = metadata.brokers.iter();
    let findings = brokers.filter_map(|broker| {
        let id = broker.node_id.0;
        let apart = apart(id, &address_of(&broker.host, broker.port)).ok()??;
        Some(finding(area, numbers.of(id), apart))
    });
    findings.collect()
}

/// Milliseconds by which the clocks differ at least: an answer takes time.
fn apart(id: i32, address: &str) -> Result<Option<u64>, Failure> {
    let mut client = Client::connect_told(address)?;
    let asked = now();
    let quorum = status::quorum(&mut client);
    let answered = now();
    let told = quorum.and_then(|quorum| {
        let mut all = quorum.current_voters.iter().chain(&quorum.observers);
        let own = all.find(|state| state.replica_id.0 == id);
        own.map(|own| own.last_fetch_timestamp)
    });
    let told = told.filter(|told| *told > 0);
    Ok(told.map(|told| outside(told, asked, answered)))
}

fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as i64)
}

fn outside(told: i64, from: i64, until: i64) -> u64 {
    told.abs_diff(told.clamp(from, until.max(from)))
}

fn finding(area: &'static str, node: i32, apart_ms: u64) -> Finding {
    let ok = |found: String| Finding::ok(area, "clock", found);
    match apart_ms {
        ..=APART_MS_MAX => ok(format!("node {node} has the same time as this machine")),
        _ => ok(format!(
            "the clocks of node {node} and of this machine differ by {}.{} s",
            apart_ms / 1_000,
            apart_ms % 1_000 / 100
        ))
        .but(
            State::Advice,
            ["sudo timedatectl set-ntp true    # on both"],
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_differs_only_by_what_the_time_of_the_answer_does_not_explain() {
        assert_eq!(outside(1_500, 1_000, 2_000), 0);
        assert_eq!(outside(400, 1_000, 2_000), 600);
        assert_eq!(outside(2_700, 1_000, 2_000), 700);

        assert_eq!(finding("cluster", 1000, 300).state, State::Ok);
        let far = finding("cluster", 1000, 2_750);
        assert_eq!(far.state, State::Advice);
        assert!(far.found.contains("differ by 2.7 s"), "{}", far.found);
    }
}
