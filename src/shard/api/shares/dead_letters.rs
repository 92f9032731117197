//! Builds dead-letter records and writes them to the dead-letter topic (KIP-1191).
//!
//! A missing topic is created if the broker config allows it; an existing one must opt in. Dead
//! letters are dropped with a warning in the same cases as in Kafka. Failed writes are retried
//! until they succeed.

use std::sync::Arc;

use bytes::Bytes;

use crate::api::calls::Proposer;
use crate::machine::Shard;
use crate::message::{DeadLetterBatch, DeadLetterRecord, Message, PartIndex};
use crate::peer_protocol::request::PeerRequest;
use crate::timers::Token;
use crate::view::BrokerView;
use thalweg_base::{Quoted, Span};
use thalweg_cluster::{PartitionLocation, Topic, Uuid, check_topic_name};
use thalweg_journal::JournalError;
use thalweg_log::LogError;
use thalweg_shares::{Cause, ShareError, ShareResponse};
use thalweg_wire::batch::{BatchBuilder, CheckedBatch, NewRecord};

/// The topic config that allows a topic to receive dead letters.
const DLQ_ENABLE: &str = "errors.deadletterqueue.group.enable";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const CREATES: &str = "errors.deadletterqueue.auto.create.topics.enable";
/// The configs of an auto-created dead-letter topic.
const CONFIGS: &[(&str, &str)] = &[
    (DLQ_ENABLE, "true"),
    ("message.timestamp.type", "CreateTime"),
];

/// The minimum interval between warnings about one group's dead letters.
const WARNING_INTERVAL: Span = Span::seconds(60);

/// The dead-letter partition and its maximum batch size.
struct DlqTarget {
    topic: Uuid,
    location: PartitionLocation,
    bytes_max: usize,
}

/// The reason that dead letters cannot be written.
enum DlqError {
    /// The topic is missing and may be created. The write is retried.
    TopicToCreate,
    /// A transient condition, so the write is retried.
    Retriable,
    /// A configuration error, so the dead letters are dropped.
    Permanent(String),
}

impl Shard {
    /// Writes dead letters and reports the result to the share partition manager.
    pub(crate) fn write_dead_letters(&mut self, token: Token, letters: &DeadLetterBatch) {
        let result = match dlq_target(&self.view(), letters) {
            Ok(target) => {
                let batch = self.build_dlq_batch(token, letters, target.bytes_max);
                return self.send_dlq_batch(token, &target, batch);
            }
            Err(DlqError::TopicToCreate) => {
                let id = self.turn.new_topic_id();
                let command = self
                    .view()
                    .default_topic_creation(&letters.topic, id, CONFIGS);
                self.audit_creation(None, &letters.topic);
                self.propose_placed(vec![command], Proposer::Detached);
                Err(ShareError::NotAvailable)
            }
            Err(DlqError::Retriable) => Err(ShareError::NotAvailable),
            Err(DlqError::Permanent(reason)) => {
                self.warn_of_letters(&letters.group, &format!("are dropped: {reason}"));
                Ok(())
            }
        };
        self.on_share_response((token, PartIndex(0)), ShareResponse::Done(result));
    }

    /// Builds a batch of as many letters as fit in `bytes_max`, and leaves the others to the next
    /// write. A letter that does not fit alone is written without its copy.
    fn build_dlq_batch(
        &mut self,
        token: Token,
        letters: &DeadLetterBatch,
        bytes_max: usize,
    ) -> Bytes {
        let image = self.metadata.image();
        let source = image.and_then(|it| it.topic_by_id(letters.from.0));
        let source = source.map_or("<UNKNOWN>", |topic| &topic.name);
        let now = self.turn.now.wall.0;
        let build = |part: &[DeadLetterRecord]| batch_within(letters, part, source, now, bytes_max);
        let (batch, count) = build(&letters.all);
        let last = letters.all[count.max(1) - 1].offset;
        let batch = match count {
            _ if count == letters.all.len() => batch,
            0 => {
                let (offset, key, value) = (last, None, None);
                let (batch, _) = build(&[DeadLetterRecord { offset, key, value }]);
                let what = format!(
                    "lack the keys and values of records that are too large for topic {}, such as \
                     offset {last} of {source}-{}: raise its max.message.bytes",
                    letters.topic, letters.from.1
                );
                self.warn_of_letters(&letters.group, &what);
                batch
            }
            _ => build(&letters.all[..count]).0,
        };
        self.share_partitions.shorten_dead_letters(token, last);
        batch.build()
    }

    /// Sends the batch to the leader of the dead-letter partition, on this node or another.
    fn send_dlq_batch(&mut self, token: Token, target: &DlqTarget, batch: Bytes) {
        if self.metadata.is_led_here(target.location) {
            return self.append_dlq_batch(token, target.location, batch);
        }
        let request = PeerRequest::DeadLetters {
            topic: target.topic,
            partition: target.location.partition,
            batch,
        };
        self.send_to_leader(target.location, (token, PartIndex(0)), request);
    }

    pub(crate) fn append_dlq_batch(
        &mut self,
        token: Token,
        location: PartitionLocation,
        batch: Bytes,
    ) {
        let Ok(batch) = CheckedBatch::of_broker(batch) else {
            let refused = ShareResponse::Done(Err(ShareError::NotAvailable));
            return self.on_share_response((token, PartIndex(0)), refused);
        };
        let message = Message::internal_batch(token, location.stream, batch);
        self.turn.send(location.shard, message);
    }

    /// Reports the result of `append_dlq_batch` to the share partition's leader.
    pub(crate) fn on_dead_letters_appended(&mut self, token: Token, result: Result<(), LogError>) {
        let result = match result {
            Err(error) if is_permanent(error) => {
                thalweg_base::warn!(?error, "dead letters are dropped: their topic rejects them");
                Ok(())
            }
            result => result.map_err(|_| ShareError::NotAvailable),
        };
        self.on_share_response((token, PartIndex(0)), ShareResponse::Done(result));
    }

    fn warn_of_letters(&mut self, group: &Arc<str>, what: &str) {
        let warnings = &mut self.requests.dead_letter_warnings;
        let throttle = warnings.entry(group.clone()).or_default();
        if throttle.allow(self.turn.now.ticks, WARNING_INTERVAL) {
            let group = Quoted(group);
            thalweg_base::warn!("dead letters of share group {group} {what}");
        }
    }
}

fn dlq_target(view: &BrokerView<'_>, letters: &DeadLetterBatch) -> Result<DlqTarget, DlqError> {
    let name = &letters.topic;
    let broker = view.metadata.broker_config(view.config);
    let prefix = broker.value_of(PREFIX).unwrap_or("");
    if !name.starts_with(prefix) {
        let reason = format!("the name of {name} does not begin with {prefix} ({PREFIX})");
        return Err(DlqError::Permanent(reason));
    }
    if let Err(bad) = check_topic_name(name) {
        return Err(DlqError::Permanent(bad.to_string()));
    }
    let creates = broker.number(CREATES) == Some(1);
    let image = view.metadata.image().ok_or(DlqError::Retriable)?;
    let Some(topic) = image.topic(name) else {
        if creates {
            return Err(DlqError::TopicToCreate);
        }
        let reason = format!("there is no topic {name}, and {CREATES} is not set");
        return Err(DlqError::Permanent(reason));
    };
    let is_enabled = |topic: &Topic| {
        let set = topic.overrides.get(DLQ_ENABLE);
        set.is_some_and(|set| set.trim().eq_ignore_ascii_case("true"))
    };
    if !is_enabled(topic) {
        let reason = format!("{DLQ_ENABLE} is not set for topic {name}");
        return Err(DlqError::Permanent(reason));
    }
    let index = letters.from.1.unsigned_abs() % topic.partition_count().max(1);
    let location = topic.partition(index).ok_or(DlqError::Retriable)?;
    let config = view.metadata.topic_configs.of(topic);
    Ok(DlqTarget {
        topic: topic.id,
        location,
        bytes_max: config.batch_bytes_max() as usize,
    })
}

/// Returns true if a retry would fail too: the topic is compacted or the batch is too large.
fn is_permanent(error: LogError) -> bool {
    matches!(
        error,
        LogError::NoKey { .. }
            | LogError::TooLarge { .. }
            | LogError::TooLargeInside { .. }
            | LogError::Journal(JournalError::TooLarge { .. })
    )
}

/// Adds `part` of the letters to a batch, up to and including the first that exceeds `bytes_max`.
/// Returns the batch, and the number of letters that fit.
fn batch_within(
    letters: &DeadLetterBatch,
    part: &[DeadLetterRecord],
    source: &str,
    now: i64,
    bytes_max: usize,
) -> (BatchBuilder, usize) {
    let cause = match letters.cause {
        Cause::Rejected => "Offset rejected by client.",
        Cause::Exhausted => "Offset delivery count exceeded the threshold.",
    };
    let partition = letters.from.1.to_string();
    let deliveries = letters.deliveries.to_string();
    let mut builder = BatchBuilder::new();
    for (index, letter) in part.iter().enumerate() {
        let offset = letter.offset.to_string();
        let headers = [
            ("__dlq.errors.topic", source),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &offset),
            ("__dlq.errors.group", &letters.group),
            ("__dlq.errors.delivery.count", &deliveries),
            ("__dlq.errors.message", cause),
        ];
        builder.push(NewRecord {
            timestamp: now,
            key: letter.key.as_deref(),
            value: letter.value.as_deref(),
            headers: &headers.map(|(name, value)| (name, Some(value.as_bytes()))),
        });
        if builder.size() > bytes_max {
            return (builder, index);
        }
    }
    (builder, part.len())
}
