//! The metrics of `thalweg mirror run`. A lag that is not known has no sample.

use std::fmt::Write;
use std::io;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use hyper::Request;
use hyper::body::Incoming;

use super::listener::{Handler, Peer, accept_loop};
use super::metrics::{PROMETHEUS, limits};
use super::response::{self, Response, TEXT};
use super::{Endpoint, guards};
use crate::lock;
use crate::text::{add_header, add_samples};
use thalweg_base::Metric;
use thalweg_mirror::{Snapshot, TopicProgress, TopicState};

static LAG: Metric = Metric::gauge(
    "thalweg_mirror_lag_offsets",
    "The offsets of a topic that are not copied yet. Absent while that is not known.",
)
.by(&["topic"]);
static LAG_KNOWN: Metric = Metric::gauge(
    "thalweg_mirror_lag_known",
    "1 if the lag of all partitions of a topic is known.",
)
.by(&["topic"]);
static STOPPED: Metric = Metric::gauge(
    "thalweg_mirror_stopped",
    "1 if the copy of a topic cannot continue.",
)
.by(&["topic"]);
static UNVERIFIED: Metric = Metric::gauge(
    "thalweg_mirror_unverified_partitions",
    "The partitions of a topic that may have missed a tombstone, and are not verified yet.",
)
.by(&["topic"]);
static BYTES: Metric = Metric::counter(
    "thalweg_mirror_copied_bytes_total",
    "The bytes of the copied batches.",
);
static OFFSETS: Metric = Metric::counter(
    "thalweg_mirror_copied_offsets_total",
    "The offsets that were copied.",
);
static ERRORS: Metric = Metric::counter(
    "thalweg_mirror_errors_total",
    "The errors that were logged, such as a write to the source of a promoted topic.",
);
static TIME_LEFT: Metric = Metric::gauge(
    "thalweg_mirror_time_left_seconds",
    "The time until the lag is 0. Absent unless the lag is 0 or falling.",
);
static GROUPS_COPIED: Metric = Metric::gauge(
    "thalweg_mirror_groups_copied_timestamp_seconds",
    "When the offsets of all groups were last copied without an error.",
);

struct MirrorMetrics {
    latest: Arc<Mutex<Snapshot>>,
    is_loopback: bool,
}

/// Serves `/metrics` from the latest snapshot of a mirror, until the process exits.
///
/// # Errors
/// The thread cannot be started.
pub fn serve_mirror_metrics(socket: TcpListener, latest: Arc<Mutex<Snapshot>>) -> io::Result<()> {
    let is_loopback = socket.local_addr()?.ip().to_canonical().is_loopback();
    let handler = Arc::new(MirrorMetrics {
        latest,
        is_loopback,
    });
    crate::spawn_server(
        "metrics",
        accept_loop(Endpoint { socket, tls: None }, limits(), handler),
    )
}

impl Handler for MirrorMetrics {
    async fn respond(self: Arc<Self>, request: Request<Incoming>, _: Arc<Peer>) -> Response {
        let headers = request.headers();
        if request.uri().path() != "/metrics" {
            return response::new(404, TEXT, "/metrics\n");
        }
        // As for a broker's metrics, this keeps a web page from reading them by DNS rebinding.
        if self.is_loopback
            && headers.contains_key("host")
            && let Err(error) = guards::check_host(headers, &[])
        {
            return response::new(error.status, TEXT, error.message + "\n");
        }
        let snapshot = lock(&self.latest).clone();
        response::new(200, PROMETHEUS, render(&snapshot))
    }
}

fn render(snapshot: &Snapshot) -> String {
    let mut out = String::new();
    let rows = Vec::from_iter(snapshot.topics.iter().map(|it| ([Some(&*it.name)], it)));
    let mut by_topic = |metric, value: fn(&TopicProgress) -> Option<i64>| {
        add_samples(&mut out, metric, &rows, |it| value(it));
    };
    by_topic(&LAG, |it| it.lag);
    by_topic(&LAG_KNOWN, |it| Some(it.lag.is_some().into()));
    by_topic(&STOPPED, |it| {
        Some((it.state == TopicState::Stopped).into())
    });
    by_topic(&UNVERIFIED, |it| Some(it.unverified.into()));
    for (metric, value) in [
        (&BYTES, Some(snapshot.bytes_copied)),
        (&OFFSETS, Some(snapshot.offsets_copied)),
        (&ERRORS, Some(snapshot.errors)),
        (
            &TIME_LEFT,
            snapshot.time_left.map(|it| it.0.div_ceil(1_000_000_000)),
        ),
        (
            &GROUPS_COPIED,
            snapshot.groups_copied_ms.map(|it| it as u64 / 1_000),
        ),
    ] {
        add_header(&mut out, metric);
        if let Some(value) = value {
            // Writing to a string does not fail.
            let _ = writeln!(out, "{} {value}", metric.name);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_lag_has_no_sample() {
        let topic = |name: &str, lag| TopicProgress {
            name: name.into(),
            state: TopicState::Copying,
            lag,
            reason: None,
            unverified: 0,
        };
        let snapshot = Snapshot {
            topics: vec![topic("a", Some(7)), topic("b", None)],
            ..Snapshot::default()
        };

        let text = render(&snapshot);

        assert!(
            text.contains("\nthalweg_mirror_lag_offsets{topic=\"a\"} 7\n"),
            "{text}"
        );
        assert!(
            !text.contains("thalweg_mirror_lag_offsets{topic=\"b\"}"),
            "{text}"
        );
        assert!(
            text.contains("\nthalweg_mirror_lag_known{topic=\"b\"} 0\n"),
            "{text}"
        );
    }
}
