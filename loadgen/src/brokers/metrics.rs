//! Scrapes the `/metrics` of Thalweg's nodes at the start and end of the measured phase.

mod stages;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use ureq::http::StatusCode;

use crate::base::text::counted;
use stages::{StageMeans, StageTotals};

const TIMEOUT: Duration = Duration::from_secs(2);

/// The metrics endpoint: http://HOST:PORT/PATH.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsUrl {
    address: SocketAddr,
    path: String,
}

/// Every shard's counters at one moment, at most 0.1 s old.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetricsSample {
    /// By the endpoint of the node, if there are several, and the number of the shard.
    shards: BTreeMap<(Option<SocketAddr>, u16), Shard>,
    stages: StageTotals,
    /// The topics whose shards are busy, while others have time.
    busy_topics: BTreeSet<String>,
}

/// One shard's cumulative metrics.
#[derive(Clone, Debug, Default, PartialEq)]
struct Shard {
    longest_stall: f64,
    /// Upper bounds in seconds, and how many turns took at most that long.
    turns: Vec<(f64, f64)>,
    routed_own: f64,
    routed_mesh: f64,
    moved: f64,
    flushes: f64,
    groups: f64,
    group_bytes: f64,
    is_sorting: bool,
    sort_due_bytes: f64,
    sorted_segments: f64,
    zeroed_bytes: f64,
    spare_bytes: f64,
}

/// A shard's longest turn in the measured phase, during which it served nothing else.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Stall {
    /// The metrics endpoint of the shard's node, if there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<SocketAddr>,
    pub shard: u16,
    pub ms: f64,
    /// Whether `ms` is only an upper bound, because an earlier stall was longer.
    pub is_bound: bool,
}

/// Shard metrics for the measured phase.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct ShardsReport {
    pub longest_stalls: Vec<Stall>,
    /// Fraction of leader and coordinator requests that arrived directly at the owning shard.
    pub steered_share: Option<f64>,
    pub connections_moved: u64,
    /// Flushes per acknowledgement as counted by the broker, not by the device.
    pub flushes_per_acknowledgement: Option<f64>,
    /// Mean size of a write group including padding, or `None` if nothing was written.
    #[serde(default)]
    pub mean_group_bytes: Option<f64>,
    /// The bytes of zeroes written to prepare new files. A steady load needs none.
    #[serde(default)]
    pub zeroed_bytes: f64,
    /// Where Produce and Fetch requests spent their time in the broker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stages: Vec<StageMeans>,
    /// The topics that a higher `shard.count` would help, as the broker found at the end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub busy_topics: Vec<String>,
}

impl MetricsUrl {
    /// Parses a URL in which `http://` and `/metrics` are optional.
    pub fn parse(text: &str) -> Result<Self, String> {
        let rest = text.strip_prefix("http://").unwrap_or(text);
        let (host, path) = rest.split_once('/').unwrap_or((rest, "metrics"));
        let mut found = host.to_socket_addrs().map_err(|e| format!("{text}: {e}"))?;
        let address = found
            .next()
            .ok_or_else(|| format!("{text}: no such host"))?;
        let path = if path.is_empty() { "metrics" } else { path };
        Ok(Self {
            address,
            path: path.to_owned(),
        })
    }

    pub fn at(address: SocketAddr) -> Self {
        Self {
            address,
            path: "metrics".to_owned(),
        }
    }

    /// Scrapes the endpoint.
    ///
    /// # Errors
    /// The request fails, the status is not 200, or the metrics are not Thalweg's.
    fn read(&self) -> Result<MetricsSample, String> {
        let url = format!("http://{}/{}", self.address, self.path);
        let fail = |why: String| format!("{url}: {why}");
        let (status, body) = get(&url).map_err(|error| fail(error.into_io().to_string()))?;
        if status != StatusCode::OK {
            return Err(fail(format!("HTTP status {:?}", status.as_str())));
        }
        let sample = MetricsSample::parse(&body);
        if sample.shards.is_empty() {
            Err(fail("these are not the metrics of a Thalweg".to_owned()))
        } else {
            Ok(sample)
        }
    }
}

/// Returns a page's status and body. The broker is local, so no proxy or redirect applies.
fn get(url: &str) -> Result<(StatusCode, String), ureq::Error> {
    let request = ureq::get(url)
        .config()
        .proxy(None)
        .max_redirects(0)
        .http_status_as_error(false)
        .timeout_connect(Some(TIMEOUT))
        .timeout_recv_response(Some(TIMEOUT))
        .timeout_recv_body(Some(TIMEOUT));
    let mut response = request.build().call()?;
    // A reader has no size limit, and the page grows with the number of topics.
    let body = std::io::read_to_string(response.body_mut().as_reader())?;
    Ok((response.status(), body))
}

impl MetricsSample {
    /// Scrapes the endpoint of each node.
    pub fn of_all(urls: &[MetricsUrl]) -> Result<Self, String> {
        let mut all = Self::default();
        for url in urls {
            let Self {
                shards,
                stages,
                busy_topics,
            } = url.read()?;
            all.busy_topics.extend(busy_topics);
            let node = (urls.len() > 1).then_some(url.address);
            let shards = shards.into_iter();
            (all.shards).extend(shards.map(|((_, id), shard)| ((node, id), shard)));
            all.stages.absorb(stages);
        }
        Ok(all)
    }

    /// Returns the bytes that wait for the shards that sort their segments.
    pub fn sort_due_bytes(&self) -> f64 {
        let sorting = self.shards.values().filter(|shard| shard.is_sorting);
        sorting.map(|shard| shard.sort_due_bytes).sum()
    }

    /// Returns whether sorting has begun, on every shard that has anything to sort.
    pub fn has_sorted_everywhere(&self) -> bool {
        let has_sorted = |it: &Shard| it.sorted_segments > 0.0;
        let mut with_work = self.shards.values().filter(|it| it.sort_due_bytes > 0.0);
        self.shards.values().any(has_sorted) && with_work.all(has_sorted)
    }

    pub fn zeroed_bytes(&self) -> f64 {
        self.shards.values().map(|it| it.zeroed_bytes).sum()
    }

    /// Returns the disk space that is allocated for later writes.
    pub fn spare_bytes(&self) -> f64 {
        self.shards.values().map(|it| it.spare_bytes).sum()
    }

    /// Parses the Prometheus text format, skipping the series that the report does not use.
    pub fn parse(text: &str) -> Self {
        let mut shards: BTreeMap<_, Shard> = BTreeMap::new();
        let mut stages = StageTotals::default();
        let mut busy_topics = BTreeSet::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let Some((name, labels, value)) = parts(line) else {
                continue;
            };
            stages.add(name, labels, value);
            if name == "thalweg_topic_owners_busy" && value > 0.0 {
                busy_topics.extend(label(labels, "topic").map(str::to_owned));
            }
            let Some(Ok(id)) = label(labels, "shard").map(str::parse) else {
                continue;
            };
            let shard = shards.entry((None, id)).or_default();
            match name {
                "thalweg_longest_stall_seconds" => shard.longest_stall = value,
                "thalweg_routed_own_total" => shard.routed_own = value,
                "thalweg_routed_mesh_total" => shard.routed_mesh = value,
                "thalweg_connections_moved_total" => shard.moved = value,
                "thalweg_journal_flushes_total" => shard.flushes = value,
                "thalweg_journal_groups_total" => shard.groups = value,
                "thalweg_journal_written_bytes_total" => shard.group_bytes = value,
                "thalweg_journal_sorting" => shard.is_sorting = value > 0.0,
                "thalweg_journal_sort_due_bytes" => shard.sort_due_bytes = value,
                "thalweg_journal_sorted_segments" => shard.sorted_segments = value,
                "thalweg_journal_zeroed_bytes_total" => shard.zeroed_bytes = value,
                "thalweg_journal_disk_bytes" if label(labels, "kind") == Some("spare") => {
                    shard.spare_bytes = value;
                }
                "thalweg_turn_seconds_bucket" => {
                    let bound = label(labels, "le").and_then(|le| le.parse().ok());
                    shard.turns.extend(bound.map(|bound: f64| (bound, value)));
                }
                _ => {}
            }
        }
        Self {
            shards,
            stages,
            busy_topics,
        }
    }
}

/// Splits a sample into name, labels and value.
fn parts(line: &str) -> Option<(&str, &str, f64)> {
    let (name, rest) = line.split_once('{')?;
    let (labels, value) = rest.rsplit_once("} ")?;
    Some((name, labels, value.trim().parse().ok()?))
}

/// Returns a label's value, still escaped. The name of a group can contain any character.
fn label<'a>(mut labels: &'a str, name: &str) -> Option<&'a str> {
    loop {
        let (key, rest) = labels.split_once("=\"")?;
        let mut is_escaped = false;
        let end = rest.bytes().position(|byte| {
            let is_end = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            is_end
        })?;
        if key.trim_start_matches(',') == name {
            return Some(&rest[..end]);
        }
        labels = &rest[end + 1..];
    }
}

impl ShardsReport {
    /// Computes the report from two samples of the same process.
    pub fn between(before: &MetricsSample, after: &MetricsSample, acknowledgements: f64) -> Self {
        let none = Shard::default();
        let pairs = || {
            let earlier = |id| before.shards.get(id).unwrap_or(&none);
            after
                .shards
                .iter()
                .map(move |(id, value)| (*id, earlier(id), value))
        };
        let grown = |of: fn(&Shard) -> f64| -> f64 {
            pairs()
                .map(|(_, earlier, value)| of(value) - of(earlier))
                .sum()
        };
        let (value, mesh) = (grown(|it| it.routed_own), grown(|it| it.routed_mesh));
        let routed = value + mesh;
        let flushes = grown(|it| it.flushes);
        let groups = grown(|it| it.groups);
        Self {
            longest_stalls: pairs()
                .map(|(shard, earlier, value)| Stall::between(shard, earlier, value))
                .collect(),
            steered_share: (routed > 0.0).then(|| value / routed),
            connections_moved: grown(|it| it.moved) as u64,
            flushes_per_acknowledgement: (acknowledgements > 0.0)
                .then(|| flushes / acknowledgements),
            mean_group_bytes: (groups > 0.0).then(|| grown(|it| it.group_bytes) / groups),
            zeroed_bytes: grown(|it| it.zeroed_bytes),
            stages: after.stages.means_since(&before.stages),
            busy_topics: Vec::from_iter(after.busy_topics.iter().cloned()),
        }
    }

    /// Returns the longest stall of any shard.
    pub fn longest_stall_ms(&self) -> Option<f64> {
        self.longest_stalls.iter().map(|it| it.ms).reduce(f64::max)
    }

    pub fn write(&self, out: &mut String) {
        let stalls = self.longest_stalls.iter().map(|it| {
            let prefix = if it.is_bound { "<= " } else { "" };
            let node = it.node.map_or(String::new(), |node| format!(" of {node}"));
            format!("{prefix}{:.2} ms on shard {}{node}", it.ms, it.shard)
        });
        let stalls: Vec<String> = stalls.collect();
        let _ = writeln!(out, "  its shards     longest stall {}", stalls.join(", "));
        if let Some(share) = self.steered_share {
            let _ = writeln!(
                out,
                "    steered      {:.1} % of requests to their own shard; {} moved",
                100.0 * share,
                counted(self.connections_moved, "connection")
            );
        }
        if let Some(flushes) = self.flushes_per_acknowledgement {
            let _ = writeln!(out, "    its flushes  {flushes:.3} per acknowledgement");
        }
        if let Some(bytes) = self.mean_group_bytes {
            let kib = bytes / 1024.0;
            let _ = writeln!(out, "    its writes   {kib:.1} KiB each, by the mean");
        }
        if self.zeroed_bytes > 0.0 {
            let megabytes = self.zeroed_bytes / 1e6;
            let _ = writeln!(out, "    its zeroes   {megabytes:.0} MB for new files");
        }
        for topic in &self.busy_topics {
            let _ = writeln!(
                out,
                "    too narrow   the shards of {topic} are busy, while others have time: try a \
                 higher shard.count in --configs"
            );
        }
        self.stages.iter().for_each(|it| it.write(out));
    }
}

impl Stall {
    /// Returns the longest stall between two samples. It is exact if it set a new maximum;
    /// otherwise it is the bound of the highest histogram bucket that grew, capped at that maximum.
    fn between((node, shard): (Option<SocketAddr>, u16), before: &Shard, after: &Shard) -> Self {
        let ms = after.longest_stall * 1e3;
        if after.longest_stall > before.longest_stall {
            let is_bound = false;
            return Self {
                node,
                shard,
                ms,
                is_bound,
            };
        }
        let mut bound = 0.0;
        let mut below = 0.0;
        let earlier = before.turns.iter().map(|(_, count)| *count);
        for ((upper, count), earlier) in after
            .turns
            .iter()
            .zip(earlier.chain(std::iter::repeat(0.0)))
        {
            let grown = count - earlier;
            if grown > below {
                (bound, below) = (*upper, grown);
            }
        }
        Self {
            node,
            shard,
            ms: ms.min(bound * 1e3),
            is_bound: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write as _};
    use std::net::TcpListener;

    /// Returns the metrics of two shards after `load` seconds of load. Shard 0 stalled for 7 ms
    /// before the load, shard 1 for 3 ms during it.
    fn page(load: u64) -> String {
        let (local, mesh) = (90 * load, 10 * load);
        let late = if load > 0 { 0.003 } else { 0.0002 };
        format!(
            "# HELP thalweg_longest_stall_seconds The longest.\n\
             # TYPE thalweg_longest_stall_seconds gauge\n\
             thalweg_longest_stall_seconds{{shard=\"0\"}} 0.007\n\
             thalweg_longest_stall_seconds{{shard=\"1\"}} {late}\n\
             thalweg_turn_seconds_bucket{{shard=\"0\",le=\"0.00005\"}} {local}\n\
             thalweg_turn_seconds_bucket{{shard=\"0\",le=\"0.001\"}} {}\n\
             thalweg_turn_seconds_bucket{{shard=\"0\",le=\"0.01\"}} {}\n\
             thalweg_turn_seconds_bucket{{shard=\"0\",le=\"+Inf\"}} {}\n\
             thalweg_requests_total{{shard=\"0\",api=\"Fetch\"}} 3\n\
             thalweg_routed_own_total{{shard=\"0\"}} {local}\n\
             thalweg_routed_mesh_total{{shard=\"1\"}} {mesh}\n\
             thalweg_connections_moved_total{{shard=\"1\"}} {}\n\
             thalweg_journal_flushes_total{{shard=\"0\"}} {}\n\
             thalweg_journal_groups_total{{shard=\"0\"}} {}\n\
             thalweg_journal_written_bytes_total{{shard=\"0\"}} {}\n\
             process_cpu_seconds_total 12\n",
            local + load,
            local + load + 1,
            local + load + 1,
            2 + load,
            5 + 20 * load,
            3 + 10 * load,
            4_096 + 245_760 * load
        )
    }

    /// Starts an HTTP server that sends `responses` in order, and returns its URL.
    fn stub(responses: Vec<String>) -> MetricsUrl {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = MetricsUrl::at(listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for response in responses {
                let (mut stream, _) = listener.accept().unwrap();
                let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                assert_eq!(lines.next().unwrap(), "GET /metrics HTTP/1.1");
                // Read the whole request, since unread bytes would reset the connection.
                assert!(lines.any(|line| line.is_empty()));
                stream.write_all(response.as_bytes()).unwrap();
            }
        });
        url
    }

    fn ok(body: &str) -> String {
        format!("HTTP/1.0 200 OK\r\ncontent-type: text/plain\r\n\r\n{body}")
    }

    #[test]
    fn stalls_and_the_steered_share_cover_the_interval_between_two_samples() {
        let url = stub(vec![ok(&page(0)), ok(&page(4))]);

        let (before, after) = (url.read().unwrap(), url.read().unwrap());
        let report = ShardsReport::between(&before, &after, 160.0);

        let stall = |shard, ms, is_bound| Stall {
            node: None,
            shard,
            ms,
            is_bound,
        };
        // For shard 0, the histogram only shows that no turn took over a millisecond.
        let expected = [stall(0, 1.0, true), stall(1, 3.0, false)];
        assert_eq!(report.longest_stalls, expected);
        assert_eq!(report.longest_stall_ms(), Some(3.0));
        assert_eq!(report.steered_share, Some(0.9));
        assert_eq!(report.connections_moved, 4);
        assert_eq!(report.flushes_per_acknowledgement, Some(0.5));
        let mut text = String::new();
        report.write(&mut text);
        assert!(
            text.contains("longest stall <= 1.00 ms on shard 0, 3.00 ms on shard 1"),
            "{text}"
        );
        assert!(text.contains("90.0 % of requests"), "{text}");
        assert!(text.contains("0.500 per acknowledgement"), "{text}");
        assert!(text.contains("24.0 KiB each, by the mean"), "{text}");
        let json = serde_json::to_string(&report).unwrap();
        assert!(json.contains("\"steered_share\":0.9"), "{json}");
    }

    #[test]
    fn the_nodes_of_a_cluster_are_added_up_and_each_stall_names_its_node() {
        let urls = [2, 4].map(|load| stub(vec![ok(&page(0)), ok(&page(load))]));

        let [before, after] = [(); 2].map(|()| MetricsSample::of_all(&urls).unwrap());
        let report = ShardsReport::between(&before, &after, 120.0);

        assert_eq!(report.flushes_per_acknowledgement, Some(1.0));
        let mut text = String::new();
        report.write(&mut text);
        for url in urls {
            let stall = format!("3.00 ms on shard 1 of {}", url.address);
            assert!(text.contains(&stall), "{text}");
        }
    }

    #[test]
    fn the_report_names_the_topics_that_need_more_shards() {
        let busy =
            |topic, value| format!("thalweg_topic_owners_busy{{topic=\"{topic}\"}} {value}\n");
        let after = page(4) + &busy("hot", 1) + &busy("calm", 0);

        let [before, after] = [page(0), after].map(|it| MetricsSample::parse(&it));
        let mut text = String::new();
        ShardsReport::between(&before, &after, 1.0).write(&mut text);

        assert!(text.contains("the shards of hot are busy"), "{text}");
        assert!(!text.contains("calm"), "{text}");
    }

    #[test]
    fn an_endpoint_that_is_not_thalweg_gives_a_clear_error() {
        let refused = "HTTP/1.0 404 Not Found\r\n\r\n".to_owned();
        let url = stub(vec![refused, ok("process_cpu_seconds_total 12\n")]);

        assert!(url.read().unwrap_err().contains("404"));
        assert!(
            url.read()
                .unwrap_err()
                .contains("not the metrics of a Thalweg")
        );
        let gone = url.read().unwrap_err();
        assert!(gone.starts_with("http://127.0.0.1:"), "{gone}");
    }

    #[test]
    fn a_name_in_a_label_is_never_taken_for_another_label() {
        let line = r#"thalweg_group_members{group="a, {b} \",shard=\"7\"} 1\\",topic="t"} 3"#;

        let (name, labels, value) = parts(line).unwrap();

        assert_eq!((name, value), ("thalweg_group_members", 3.0));
        assert_eq!(label(labels, "shard"), None);
        assert_eq!(label(labels, "topic"), Some("t"));
        assert_eq!(MetricsSample::parse(line), MetricsSample::default());
    }

    #[test]
    fn an_address_may_be_short() {
        let whole = MetricsUrl::parse("http://127.0.0.1:9644/metrics").unwrap();

        for text in ["127.0.0.1:9644", "http://127.0.0.1:9644", "127.0.0.1:9644/"] {
            assert_eq!(MetricsUrl::parse(text).as_ref(), Ok(&whole));
        }
        assert!(MetricsUrl::parse("nowhere").is_err());
    }
}
