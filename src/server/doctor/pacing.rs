//! Reports the flush rate limit that a running broker has detected, from its metrics.

use std::io::{self, Read};
use std::time::{Duration, Instant};

use thalweg_base::address::HostPort;
use thalweg_base::failure::Failure;

use super::finding::Finding;
use super::load;
use crate::security::http::agent;

const LIMIT: &str = "thalweg_journal_flush_rate_limit";
const STALLS: &str = "thalweg_journal_write_stalls_total";
pub(super) const BUDGET_LIMIT: &str = "thalweg_journal_flush_budget_limit";
/// With more writing shards on a throttled disk, each has to wait long between its flushes.
const PACED_SHARDS_MAX: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

/// Checks whether the broker with metrics at `address` is pacing its flushes and is sorting, what
/// fills its disks, and what its load costs.
///
/// # Errors
/// `address` is not of the form HOST:PORT.
pub fn check(address: &str) -> Result<Vec<Finding>, Failure> {
    let at = HostPort::parse(address, "--metrics")?;
    let evaluated = scrape(&at).and_then(|metrics| {
        let missing = || io::Error::other(format!("it does not report {LIMIT}"));
        let mut findings = vec![evaluate(&metrics).ok_or_else(missing)?];
        findings.push(super::journals::check_running(&metrics));
        findings.extend(super::sorting::check_running(&metrics));
        let began = Instant::now();
        std::thread::sleep(load::SAMPLE_TIME);
        let later = scrape(&at)?;
        findings.extend(load::check_writes(&metrics, &later, began.elapsed()));
        findings.extend(load::check_busy_topics(&metrics, &later));
        Ok(findings)
    });
    Ok(evaluated.unwrap_or_else(|error| {
        let fix = format!("thalweg serve --metrics {address}");
        vec![finding(format!("unknown, from {address}: {error}")).advice([fix])]
    }))
}

fn finding(found: String) -> Finding {
    Finding::ok("data directory", "flush rate", found)
}

fn scrape(at: &HostPort) -> io::Result<String> {
    // The broker binds only the first address of a name.
    let url = format!("http://{}/metrics", at.resolve()?[0]);
    let request = agent(None).get(url).config().timeout_global(Some(TIMEOUT));
    let response = request.build().call().map_err(ureq::Error::into_io)?;
    io::read_to_string(response.into_body().into_reader().take(RESPONSE_BYTES_MAX))
}

/// Returns each shard's value of a metric.
pub(super) fn per_shard(metrics: &str, name: &str) -> Vec<u64> {
    per_shard_with(metrics, name, "")
}

/// Returns each shard's value of the series of a metric that have `label`.
pub(super) fn per_shard_with(metrics: &str, name: &str, label: &str) -> Vec<u64> {
    let lines = metrics.lines();
    lines
        .filter(|line| line.starts_with(name) && line.contains(label))
        .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
        .collect()
}

/// Returns the sum of a metric over all shards, or `None` if it is absent.
pub(super) fn sum(metrics: &str, name: &str) -> Option<u64> {
    let values = per_shard(metrics, name);
    values.into_iter().reduce(u64::saturating_add)
}

/// Builds the finding from the scraped metrics. Returns `None` if the pacing metrics are absent.
fn evaluate(metrics: &str) -> Option<Finding> {
    let rate = sum(metrics, LIMIT)?;
    let stalls = sum(metrics, STALLS)?;
    let limits = per_shard(metrics, LIMIT);
    let paced = limits.iter().filter(|limit| **limit > 0).count();
    if let Some(budget) = sum(metrics, BUDGET_LIMIT).filter(|it| *it > 0 && paced == 0) {
        return Some(finding(format!(
            "paced to {budget} flushes a second by journal.flushes.per.second.max; write stalls so \
             far: {stalls}"
        )));
    }
    if paced == 0 {
        return Some(finding(format!("not paced; write stalls so far: {stalls}")));
    }
    let found = format!(
        "paced to {rate} flushes a second over {paced} of the shards, because the disk stalled at \
         a higher rate; write stalls so far: {stalls}"
    );
    let fix = "thalweg serve --data-dir DIR    # on a disk with more operations per second";
    let fewer = "thalweg config set --topic TOPIC shard.count=2    # fewer shards flush less";
    let fewer = (paced > PACED_SHARDS_MAX).then_some(fewer);
    Some(finding(found).advice([fix].into_iter().chain(fewer)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::State;

    fn evaluated(limits: [u64; 3]) -> Finding {
        let lines = limits.iter().enumerate().map(|(shard, limit)| {
            format!("{LIMIT}{{shard=\"{shard}\"}} {limit}\n{STALLS}{{shard=\"{shard}\"}} 2\n")
        });
        evaluate(&lines.collect::<String>()).expect("both metrics are there")
    }

    #[test]
    fn the_limits_of_all_shards_are_added_up() {
        let (paced, free) = (evaluated([1_100, 0, 1_300]), evaluated([0; 3]));

        assert!(
            paced
                .found
                .starts_with("paced to 2400 flushes a second over 2 ")
        );
        assert_eq!(paced.state, State::Advice);
        assert_eq!(free.found, "not paced; write stalls so far: 6");
        assert!(evaluate("HTTP/1.0 404 Not Found\r\n\r\n").is_none());
    }
}
