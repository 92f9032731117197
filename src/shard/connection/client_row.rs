//! What is reported about a connection (`Activity::Client`), and which connections have changed.

use std::collections::VecDeque;
use std::sync::Arc;

use thalweg_base::activity::TopicCounts;
use thalweg_base::client_activity::{ClientActivity, ConsumerSettings, Count};
use thalweg_base::limits::{ACTIVITY_TEXT_BYTES_MAX, CLIENT_TOPICS_MAX};
use thalweg_base::{IdMap, Span, Ticks};
use thalweg_journal::StreamId;
use thalweg_log::{Offset, ReadPlan};
use thalweg_runtime::ConnectionId;

use super::producer_samples::Timestamps;

/// The client ids of the console and of `thalweg cluster verify`. One search can read more than all
/// consumers do in an hour, which would hide their traffic in a chart.
const INSPECTOR_IDS: [&str; 2] = ["thalweg-console", "thalweg-verify"];

/// The most partitions in which a connection's fetches are measured.
const CLIENT_PARTITIONS_MAX: usize = 64;

/// Between two reports of a connection, this many Produce and Fetch requests are measured, and then
/// one of each `SAMPLED_REQUESTS`. That is prime, so it follows no producer's round of partitions.
const EXACT_REQUESTS_MAX: u64 = 64;
const SAMPLED_REQUESTS: u64 = 17;

/// The names and counts of one connection.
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
    pub timestamps: Option<Box<Timestamps>>,
    /// Whether any shard has counted the connection as opened.
    is_counted: bool,
    throttled: Span,
    /// The time from which the current pause for a quota is not in `throttled`.
    paused_since: Option<Ticks>,
    /// The Produce and Fetch requests since the last report.
    data_requests: u64,
    /// The records that earlier reports have counted as produced.
    reported_records: u64,
    /// The first response to a Produce request, and its record's age by the producer's clock.
    first_ack: Option<(Ticks, Span)>,
    /// When the last two Produce requests arrived and were answered, or zeros.
    last_produces: [(Ticks, Ticks); 2],
    last_fetch_at: Option<Ticks>,
    /// The partitions that the connection has read to their end, with the last read's offset and
    /// time. Until then a consumer replays, which is no delay.
    tailed: IdMap<StreamId, (Offset, Ticks)>,
}

/// The connections of a shard that have changed since their last report.
#[derive(Debug, Default)]
pub struct ChangedClients {
    /// Oldest change first. Some of them may be closed.
    pub listed: VecDeque<ConnectionId>,
    /// How many of `listed` belong to the current second's reports.
    pub due: usize,
    pub next_at: Ticks,
    /// The connections that have closed or left, oldest first, each with its last report.
    pub removed: VecDeque<(ConnectionId, Option<Box<ClientActivity>>)>,
}

/// Cuts a name that a client has chosen. A client id can have 32 KB.
pub fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(ACTIVITY_TEXT_BYTES_MAX)]
}

impl ClientRow {
    #[inline]
    pub fn on_request(&mut self, client_id: &str) {
        self.activity.counts[Count::Requests] += 1;
        let client_id = cut(client_id);
        if *self.activity.client_id != *client_id {
            self.activity.client_id = client_id.into();
            self.is_inspector = INSPECTOR_IDS.contains(&client_id);
        }
    }

    pub fn set_software(&mut self, name: &str, version: &str) {
        self.activity.software = cut(&format!("{} {}", cut(name), cut(version))).into();
    }

    /// Counts what the connection has written to a topic or read from it.
    #[inline]
    pub fn note_topic(&mut self, name: &Arc<str>, counts: TopicCounts) {
        let totals = &mut self.activity.counts;
        totals[Count::Errors] += counts.errors;
        let topics = match (counts.in_bytes, counts.out_bytes) {
            (0, 0) => return,
            (0, _) => {
                totals[Count::FetchedRecords] += counts.out_records;
                totals[Count::FetchedBytes] += counts.out_bytes;
                &mut self.activity.consumes
            }
            _ => {
                totals[Count::ProducedRecords] += counts.in_records;
                totals[Count::ProducedBytes] += counts.in_bytes;
                &mut self.activity.produces
            }
        };
        let is_same = |it: &Arc<str>| Arc::ptr_eq(it, name) || it == name;
        if topics.len() < CLIENT_TOPICS_MAX && !topics.iter().any(is_same) {
            topics.push(name.clone());
        }
    }

    /// Counts the partitions of a topic that does not exist.
    #[cold]
    pub fn note_errors(row: Option<&mut Self>, errors: u64) {
        if let Some(row) = row {
            row.activity.counts[Count::Errors] += errors;
        }
    }

    /// Returns for how many requests the next one stands, or 0 if it is not a sample.
    #[inline]
    fn next_weight(&mut self) -> u64 {
        self.data_requests += 1;
        match self.data_requests.checked_sub(EXACT_REQUESTS_MAX + 1) {
            None => 1,
            Some(later) if later % SAMPLED_REQUESTS == SAMPLED_REQUESTS / 2 => SAMPLED_REQUESTS,
            Some(_) => 0,
        }
    }

    /// Records the response to a Produce request, and returns the request if it is a sample.
    #[inline]
    pub fn on_produced(&mut self, arrived: Ticks, now: Ticks) -> Option<ProduceSample> {
        let (weight, earlier) = (self.next_weight(), self.last_produces);
        self.last_produces = [earlier[1], (arrived, now)];
        (weight > 0).then_some(ProduceSample {
            weight,
            arrived,
            earlier,
        })
    }

    /// Counts a sampled Produce request that has appended `records`, of which one is `age` old.
    pub fn measure_produce(&mut self, sample: ProduceSample, records: u64, age: Span, now: Ticks) {
        let (counts, weight) = (&mut self.activity.counts, sample.weight);
        let [(first, first_acked), (second, second_acked)] = sample.earlier;
        counts[Count::Produces] += weight;
        counts.add_weighted(
            Count::ProduceMicros,
            now.since(sample.arrived).0 / 1_000,
            weight,
        );
        let is_serial = records == 1 && second_acked <= sample.arrived;
        counts[Count::SerialProduces] += weight * u64::from(is_serial);
        let response = second_acked.since(second).cmp(&first_acked.since(first));
        if first_acked > Ticks(0) && response.is_ne() {
            let request = sample.arrived.since(second).cmp(&second.since(first));
            counts[Count::ComparedProduces] += weight;
            counts[Count::DependentProduces] += weight * u64::from(request == response);
        }
        self.first_ack.get_or_insert((now, age));
    }

    /// Records the response to a Fetch request, and returns the request's weight as a sample.
    #[inline]
    pub fn on_fetched(&mut self, settings: ConsumerSettings, arrived: Ticks) -> u64 {
        let (weight, previous) = (self.next_weight(), self.last_fetch_at.replace(arrived));
        if weight > 0 {
            self.activity.consumer = Some(settings);
            let counts = &mut self.activity.counts;
            counts[Count::Fetches] += weight;
            if let Some(previous) = previous {
                counts[Count::RepeatedFetches] += weight;
                let micros = arrived.since(previous).0 / 1_000;
                counts.add_weighted(Count::FetchIntervalMicros, micros, weight);
            }
        }
        weight
    }

    /// Records a read with records. Returns whether it follows an earlier one that reached the end.
    pub fn is_tailing(&mut self, plan: &ReadPlan, has_more: bool, now: Ticks) -> bool {
        let last = self.tailed.remove(&plan.stream);
        let is_tailing = last.is_some_and(|(from, _)| from < plan.from);
        if (is_tailing || !has_more) && self.tailed.len() < CLIENT_PARTITIONS_MAX {
            self.tailed.insert(plan.stream, (plan.from, now));
        }
        is_tailing
    }

    /// Records whether a quota pauses the connection from `now` on.
    pub fn set_paused(&mut self, is_paused: bool, now: Ticks) {
        self.throttled.0 += self.paused_since.map_or(0, |since| now.since(since).0);
        self.paused_since = is_paused.then_some(now);
    }

    pub fn is_paused(&self) -> bool {
        self.paused_since.is_some()
    }

    /// Counts the connection, which has closed, if it has written only one or two records.
    pub fn on_closed(&mut self, opened: Ticks) {
        let counts = &mut self.activity.counts;
        let records = self.reported_records + counts[Count::ProducedRecords];
        if let Some((acked, age)) = self.first_ack.filter(|_| records <= 2) {
            counts[Count::SingleUses] = 1;
            // The age includes the client's bootstrap, which is a few more round trips. Anything
            // longer is its clock's offset.
            let (took, margin) = (acked.since(opened), Span::millis(250).0);
            let is_plausible = age.0 <= 5 * took.0 + margin;
            // A Java producer connects when it is created, and may then wait for its record.
            let was_idle = took.0 > age.0 + margin;
            let took = match (was_idle, is_plausible) {
                (true, _) => age,
                (false, true) => took.max(age),
                (false, false) => took,
            };
            counts[Count::SingleUseMicros] = took.0 / 1_000;
            self.is_listed = true;
        }
    }

    /// Returns the next report, and starts the counts from zero.
    pub fn report(&mut self) -> ClientActivity {
        let counts = &mut self.activity.counts;
        counts[Count::ThrottledMs] = self.throttled.0 / 1_000_000;
        self.throttled.0 %= 1_000_000;
        counts[Count::OpenedConnections] = u64::from(!self.is_counted);
        self.reported_records += counts[Count::ProducedRecords];
        (self.is_reported, self.is_counted, self.data_requests) = (true, true, 0);
        let report = self.activity.clone();
        self.activity.counts = Default::default();
        (self.activity.producer, self.activity.consumer) = (None, None);
        // A full list makes space here and not with each request, which would cost more.
        for topics in [&mut self.activity.produces, &mut self.activity.consumes] {
            if topics.len() == CLIENT_TOPICS_MAX {
                topics.remove(0);
            }
        }
        if self.tailed.len() == CLIENT_PARTITIONS_MAX
            && let Some((&oldest, _)) = self.tailed.iter().min_by_key(|(_, (_, at))| *at)
        {
            self.tailed.remove(&oldest);
        }
        report
    }
}

/// A Produce request that stands for `weight` requests.
#[derive(Clone, Copy, Debug)]
pub struct ProduceSample {
    pub weight: u64,
    pub arrived: Ticks,
    earlier: [(Ticks, Ticks); 2],
}

impl ChangedClients {
    #[inline]
    pub fn note(&mut self, id: ConnectionId, row: &mut ClientRow) {
        if !row.is_listed {
            row.is_listed = true;
            self.listed.push_back(id);
        }
    }
}
