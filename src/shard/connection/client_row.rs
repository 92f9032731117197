//! What is reported about a connection (`Activity::Client`), and which connections have changed.

use std::collections::VecDeque;
use std::sync::Arc;

use thalweg_base::activity::{ClientActivity, ClientCounts, TopicCounts};
use thalweg_base::limits::{ACTIVITY_TEXT_BYTES_MAX, CLIENT_TOPICS_MAX};
use thalweg_base::{Span, Ticks};
use thalweg_runtime::ConnectionId;

/// The client ids of the console and of `thalweg cluster verify`. One search can read more than all
/// consumers do in an hour, which would hide their traffic in a chart.
const INSPECTOR_IDS: [&str; 2] = ["thalweg-console", "thalweg-verify"];

/// The names and totals of one connection.
#[derive(Debug, Default)]
pub struct ClientRow {
    /// The next report. Its id, user, host and throttle time are set when it is made.
    pub activity: ClientActivity,
    /// Whether the connection is in `ChangedClients::listed`.
    pub is_listed: bool,
    /// Whether this shard has reported the connection, and so must report its end.
    pub is_reported: bool,
    /// Whether the client id is one of `INSPECTOR_IDS`, whose reads are not a topic's traffic.
    pub is_inspector: bool,
    throttled: Span,
    /// The time from which the current pause for a quota is not in `throttled`.
    paused_since: Option<Ticks>,
}

/// The connections of a shard that have changed since their last report.
#[derive(Debug, Default)]
pub struct ChangedClients {
    /// Oldest change first. Some of them may be closed.
    pub listed: VecDeque<ConnectionId>,
    /// How many of `listed` belong to the current second's reports.
    pub due: usize,
    pub next_at: Ticks,
    pub removed: Vec<ConnectionId>,
}

/// Cuts a name that a client has chosen. A client id can have 32 KB.
pub fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(ACTIVITY_TEXT_BYTES_MAX)]
}

impl ClientRow {
    #[inline]
    pub fn on_request(&mut self, client_id: &str) {
        self.activity.counts.requests += 1;
        let client_id = cut(client_id);
        if *self.activity.client_id != *client_id {
            self.activity.client_id = client_id.into();
            self.is_inspector = INSPECTOR_IDS.contains(&client_id);
        }
    }

    pub fn set_software(&mut self, name: &str, version: &str) {
        self.activity.software = cut(&format!("{} {}", cut(name), cut(version))).into();
    }

    /// Records the topic of records that the connection has written or read.
    #[inline]
    pub fn note_topic(&mut self, name: &Arc<str>, counts: TopicCounts) {
        let topics = match (counts.in_bytes, counts.out_bytes) {
            (0, 0) => return,
            (0, _) => &mut self.activity.consumes,
            _ => &mut self.activity.produces,
        };
        let is_same = |it: &Arc<str>| Arc::ptr_eq(it, name) || it == name;
        if topics.len() < CLIENT_TOPICS_MAX && !topics.iter().any(is_same) {
            topics.push(name.clone());
        }
    }

    /// Records whether a quota pauses the connection from `now` on.
    pub fn set_paused(&mut self, is_paused: bool, now: Ticks) {
        self.throttled.0 += self.paused_since.map_or(0, |since| now.since(since).0);
        self.paused_since = is_paused.then_some(now);
    }

    pub fn is_paused(&self) -> bool {
        self.paused_since.is_some()
    }

    /// Returns the next report.
    pub fn report(&mut self, now: Ticks) -> ClientActivity {
        self.set_paused(self.is_paused(), now);
        self.activity.counts.throttled_ms = self.throttled.0 / 1_000_000;
        self.is_reported = true;
        let report = self.activity.clone();
        // A full list makes space here and not with each request, which would cost more.
        for topics in [&mut self.activity.produces, &mut self.activity.consumes] {
            if topics.len() == CLIENT_TOPICS_MAX {
                topics.remove(0);
            }
        }
        report
    }
}

impl ChangedClients {
    #[inline]
    pub fn note(&mut self, id: ConnectionId, row: &mut ClientRow) {
        if !row.is_listed {
            row.is_listed = true;
            self.listed.push_back(id);
        }
    }

    /// Records that a connection has closed or left. On another shard its totals start from zero.
    pub fn on_removed(&mut self, id: ConnectionId, row: &mut ClientRow) {
        if std::mem::take(&mut row.is_reported) {
            self.removed.push(id);
        }
        (row.is_listed, row.throttled) = (false, Span(0));
        row.activity.counts = ClientCounts::default();
    }
}
