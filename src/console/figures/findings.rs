//! The rules that name a client's mistake, each in one sentence with its measured figure.
//!
//! Wrong advice is worse than none, so each rule also excludes what a healthy client can show.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use thalweg_base::activity::{SlowMember, TopicShape};
use thalweg_base::client_activity::{ClientCounts, Count};
use thalweg_wire::batch::BATCH_HEADER_BYTES;

use super::rows::ClientKey;
use super::sums::{ClientSum, TopicSum};
use super::window::{mean_seconds, rate, recent_seconds};

/// The shortest mean delay that is worth a finding. Kafka Streams lingers for 100 ms by default,
/// which is a mean of 50 ms.
const DELAY_SECONDS_MIN: f64 = 0.1;
/// The shortest time from which a rate is judged.
const SECONDS_MIN: f64 = 8.0;
/// The fewest records a second for which a hot partition matters.
const RECORDS_PER_SECOND_MIN: f64 = 20.0;
/// The most of a flushing producer's time between requests that is taken for their way, and not
/// for the application.
const WAYS_SHARE_MAX: f64 = 0.75;
/// What franz-go sends to a partition before it picks another for records without keys (KIP-794).
/// Java sends a quarter of it.
const STICKY_BYTES: f64 = 65_536.0;

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct Finding {
    pub kind: &'static str,
    pub message: String,
    pub setting: Option<&'static str>,
    pub delay_seconds: Option<f64>,
    pub figure: f64,
    pub unit: &'static str,
    pub client_id: Option<Arc<str>>,
    pub user: Option<Arc<str>>,
    pub host: Option<Arc<str>>,
    pub topic: Option<Arc<str>>,
    pub partition: Option<i64>,
    pub group: Option<Arc<str>>,
    pub member_id: Option<Arc<str>>,
}

impl Finding {
    fn of_delay(kind: &'static str, seconds: f64, message: String) -> Self {
        Self {
            kind,
            message,
            delay_seconds: Some(seconds),
            figure: seconds,
            unit: "seconds",
            ..Self::default()
        }
    }

    pub fn name(&mut self, client: &ClientKey) {
        self.client_id = Some(client.client_id.clone());
        (self.user, self.host) = (Some(client.user.clone()), Some(client.host.clone()));
    }
}

/// Returns the findings that follow from a client's own requests.
pub(super) fn of_client(client: &ClientSum) -> Vec<Finding> {
    let rules = [linger, min_bytes, flush_per_record, connection_per_record];
    rules.into_iter().filter_map(|rule| rule(client)).collect()
}

/// Returns whether one report of a connection shows batches that were held open for long, and not
/// because the broker was slow, refused them or throttled them.
pub(super) fn lingers(counts: &ClientCounts) -> bool {
    let first = mean_seconds(counts[Count::HeldFirstMicros], counts[Count::HeldRecords]);
    let ack = mean_seconds(counts[Count::ProduceMicros], counts[Count::Produces]);
    counts[Count::WideBatches] >= counts[Count::Batches].div_ceil(4)
        && counts[Count::Errors] + counts[Count::ThrottledMs] == 0
        && first.zip(ack).is_some_and(|(first, ack)| first > 2.0 * ack)
}

fn linger(client: &ClientSum) -> Option<Finding> {
    let recent = &client.recent;
    let delay = mean_seconds(recent[Count::HeldMicros], recent[Count::HeldRecords])?;
    let longest = mean_seconds(recent[Count::HeldFirstMicros], recent[Count::HeldRecords])?;
    // After a failover, each new leader gets one wide batch.
    let persists = client.counts[Count::LingerSeconds] >= 6 && recent[Count::LingerSeconds] >= 3;
    (persists && delay >= DELAY_SECONDS_MIN).then(|| {
        let message = format!(
            "Records are {} old on arrival, because batches fill for about {:.0} ms: check \
             linger.ms, unless the application collects them for that long.",
            duration(delay),
            (longest * 20.0).round() * 50.0
        );
        Finding {
            setting: Some("linger.ms"),
            ..Finding::of_delay("linger", delay, message)
        }
    })
}

fn min_bytes(client: &ClientSum) -> Option<Finding> {
    let (recent, settings) = (&client.recent, client.consumer?);
    let delay = mean_seconds(
        recent[Count::WithheldMicros],
        recent[Count::WithheldRecords],
    )?;
    // A consumer with much traffic reaches its minimum at once, except in a rare pause.
    let is_usual = recent[Count::WithheldMicros] >= recent[Count::ReadableMicros] / 2;
    (settings.min_bytes > 1 && is_usual && delay >= DELAY_SECONDS_MIN).then(|| {
        let message = format!(
            "Records wait {} in the broker, because each fetch waits up to {} ms for {} bytes: \
             lower fetch.min.bytes.",
            duration(delay),
            settings.max_wait_ms,
            settings.min_bytes
        );
        Finding {
            setting: Some("fetch.min.bytes"),
            ..Finding::of_delay("fetch_min_bytes", delay, message)
        }
    })
}

/// A healthy producer with a low rate also sends single records, one at a time. But when it sends
/// the next does not depend on how long the broker took, so about half of its requests seem to.
fn flush_per_record(client: &ClientSum) -> Option<Finding> {
    let (recent, seconds) = (&client.recent, recent_seconds(client.seconds));
    let requests = recent[Count::Produces];
    let ack = mean_seconds(recent[Count::ProduceMicros], requests)?;
    let (per_second, age) = (rate(requests, seconds), age_seconds(recent));
    let waits = client.producer?.acks != 0 && per_second >= 3.0 && per_second * ack >= 0.2;
    let is_serial = recent[Count::SerialProduces] >= requests - requests / 500;
    let compared = recent[Count::ComparedProduces].max(1) as f64;
    let excess = recent[Count::DependentProduces] as f64 / compared - 0.5;
    let depends = excess >= (2.0 / compared.sqrt()).max(0.06);
    (seconds >= SECONDS_MIN && waits && is_serial && depends).then(|| {
        // Beyond `ack`, a round has both ways and the application's own work, which the broker
        // cannot tell apart. An age can be a millisecond too high, so the round limits it.
        let (way, rest) = (age.unwrap_or(0.0), (1.0 / per_second - ack).max(0.0));
        let delay = ack + (2.0 * way).min(WAYS_SHARE_MAX * rest);
        let message = format!(
            "The producer waits {} for each record before it sends the next, which limits it to \
             {per_second:.0} a second: do not call flush() or get() after each record.",
            duration(delay)
        );
        Finding {
            figure: per_second,
            unit: "requests_per_second",
            ..Finding::of_delay("flush_per_record", delay, message)
        }
    })
}

fn connection_per_record(client: &ClientSum) -> Option<Finding> {
    let (recent, seconds) = (&client.recent, recent_seconds(client.seconds));
    let uses = recent[Count::SingleUses];
    let connected = mean_seconds(recent[Count::SingleUseMicros], uses)?;
    let ack = mean_seconds(recent[Count::ProduceMicros], recent[Count::Produces])?;
    (seconds >= SECONDS_MIN && rate(uses, seconds) >= 0.5).then(|| {
        let delay = connected.max(ack + age_seconds(recent).unwrap_or(0.0));
        let opened = rate(recent[Count::OpenedConnections], seconds);
        let message = format!(
            "The client connects again for each record, which takes {}, with {opened:.1} \
             connections and {:.1} producer ids a second: create one producer and keep it.",
            duration(delay),
            rate(recent[Count::ProducerIds], seconds)
        );
        Finding {
            figure: opened,
            unit: "connections_per_second",
            ..Finding::of_delay("connection_per_record", delay, message)
        }
    })
}

/// Returns the mean age of records on arrival, if that is known of most of them.
pub(super) fn age_seconds(counts: &ClientCounts) -> Option<f64> {
    let is_known = counts[Count::AgedRecords] > counts[Count::BatchRecords] / 2;
    mean_seconds(counts[Count::AgeMicros], counts[Count::AgedRecords]).filter(|_| is_known)
}

pub(super) fn slow_member(group: &Arc<str>, member: &SlowMember) -> Finding {
    let delay = member.delay_ms as f64 / 1e3;
    let message = format!(
        "The commits of member {} of group {group} are {} behind on {}-{}, while another member \
         keeps up: check how long it takes for each record, unless it is paused or commits rarely.",
        member.member_id,
        duration(delay),
        member.topic,
        member.partition
    );
    Finding {
        client_id: Some(member.client_id.clone()),
        host: Some(member.host.clone()),
        topic: Some(member.topic.clone()),
        partition: Some(member.partition.into()),
        group: Some(group.clone()),
        member_id: Some(member.member_id.clone()),
        ..Finding::of_delay("slow_member", delay, message)
    }
}

/// Returns a topic's hot partition, and names its cause if the user may see `clients`.
pub(super) fn hot_partition(
    shape: &TopicShape,
    topic: &TopicSum,
    clients: &BTreeMap<&ClientKey, ClientSum>,
    names_client: bool,
) -> Option<Finding> {
    let (&partition, &[hot, active]) = topic.hottest.iter().max_by_key(|it| *it.1)?;
    let (seconds, count) = (recent_seconds(topic.seconds), f64::from(shape.partitions));
    let elsewhere = topic.recent[0].saturating_sub(hot);
    let share = hot as f64 / hot.saturating_add(elsewhere) as f64;
    let is_hot = share >= 0.5 && share * (count - 1.0) >= 3.0 * (1.0 - share);
    // A single burst is over before anybody can act.
    let lasts = seconds >= SECONDS_MIN && active >= 5;
    if !is_hot || !lasts || rate(hot, seconds) < RECORDS_PER_SECOND_MIN {
        return None;
    }
    // Most of this client's records must be in the hot partition, since the others have too few.
    let records_of = |client: &ClientSum| client.recent[Count::ProducedRecords];
    let cause = clients.iter().find(|(_, client)| {
        client.row.produces == [shape.name.clone()] && records_of(client) / 2 > elsewhere
    });
    // One sticky producer writes to one partition at a time.
    let is_alone = cause.is_some_and(|(_, it)| records_of(it) >= hot.saturating_add(elsewhere / 2));
    let is_parallel = active as f64 >= 0.9 * seconds && topic.recent[4] as f64 >= 1.8 * seconds;
    let mut finding = Finding {
        kind: "hot_partition",
        message: format!(
            "Partition {partition} of {} gets {:.0} % of the records, though there are {count} \
             partitions: check the producers' keys and partitioner.",
            shape.name,
            share * 100.0
        ),
        figure: (share * 1e3).round() / 1e3,
        unit: "share",
        topic: Some(shape.name.clone()),
        partition: Some(partition.into()),
        ..Finding::default()
    };
    if let Some((key, _)) = cause.filter(|_| names_client) {
        finding.name(key);
    }
    (is_alone && is_parallel || exceeds_chance(topic, share, 1.0 / count)).then_some(finding)
}

/// Returns whether a partition's share is further from an `even` one than chance would take it.
/// Records without keys stay with a partition for a while, so few of them are always uneven.
fn exceeds_chance(topic: &TopicSum, share: f64, even: f64) -> bool {
    let [records, bytes, batches, keyed, _] = topic.recent.map(|it| it as f64);
    let choices = match keyed >= batches / 2.0 {
        true => records,
        false => batches.min((bytes - batches * BATCH_HEADER_BYTES as f64) / STICKY_BYTES),
    };
    share * choices >= 5.0 && share - even > 4.5 * (even * (1.0 - even) / choices).sqrt()
}

fn duration(seconds: f64) -> String {
    match seconds {
        ..0.01 => format!("{:.1} ms", seconds * 1e3),
        ..2.0 => format!("{:.0} ms", seconds * 1e3),
        _ => format!("{seconds:.1} s"),
    }
}
