//! Counts a completed Produce request for its topics, its partitions and its client.

use crate::connection::client_row::{ClientRow, ProduceSample};
use crate::connection::producer_samples::BatchSample;
use crate::message::AckWait;
use crate::metadata::MetadataCopy;
use crate::metrics::topic_traffic::TopicTraffic;
use thalweg_base::activity::{PartitionCounts, TopicCounts};
use thalweg_base::client_activity::ProducerSettings;
use thalweg_base::delays::Delay;
use thalweg_base::{Now, Span, WallMs};

use super::call::{Part, ProduceCall};

impl Part {
    /// Returns false for an error, and for a retry that was not appended again.
    #[inline]
    fn is_appended(&self) -> bool {
        matches!(&self.outcome, Some(Ok(appended)) if !appended.duplicate)
    }
}

impl ProduceCall {
    pub fn count_traffic(
        &self,
        traffic: &mut TopicTraffic,
        metadata: &MetadataCopy,
        mut client: Option<&mut ClientRow>,
        now: Now,
    ) {
        for (position, topic) in self.request.topics.iter().enumerate() {
            let (name, id) = self.request.topic(position);
            let Ok(found) = metadata.find_topic(name, id) else {
                // Clients could otherwise create any number of rows.
                ClientRow::note_errors(client.as_deref_mut(), topic.partitions.len() as u64);
                continue;
            };
            let mut counts = TopicCounts::default();
            traffic.change(&found.name, |row| {
                for index in topic.partitions.clone() {
                    let part = &self.parts[index];
                    if !part.is_appended() {
                        counts.errors += u64::from(!matches!(part.outcome, Some(Ok(_))));
                        continue;
                    }
                    let (records, bytes) = (u64::from(part.records), u64::from(part.bytes));
                    counts.in_records += records;
                    counts.in_bytes += bytes;
                    let partition = self.request.partitions[index].index.cast_unsigned();
                    *row.recent.partitions.entry(partition).or_default() += PartitionCounts {
                        records,
                        bytes,
                        batches: 1,
                        keyed_batches: u64::from(part.has_key),
                    };
                }
                row.counts += counts;
            });
            if let Some(client) = &mut client {
                client.note_topic(&found.name, counts);
            }
        }
        // A mirror keeps the timestamps and the batches of another cluster.
        if let Some(client) = client.filter(|_| !self.request.is_mirror_append())
            && let Some(sample) = client.on_produced(self.context.since, now.ticks)
        {
            self.measure(sample, traffic, metadata, client, now);
        }
    }

    #[inline(never)]
    fn measure(
        &self,
        sample: ProduceSample,
        traffic: &mut TopicTraffic,
        metadata: &MetadataCopy,
        client: &mut ClientRow,
        now: Now,
    ) {
        let (took, mut records) = (now.ticks.since(sample.arrived), 0);
        let arrived_wall = WallMs(now.wall.0 - (took.0 / 1_000_000) as i64);
        for (position, topic) in self.request.topics.iter().enumerate() {
            let (name, id) = self.request.topic(position);
            let Ok(found) = metadata.find_topic(name, id) else {
                continue;
            };
            let indexes = topic.partitions.clone();
            traffic.change(&found.name, |row| {
                for index in indexes.filter(|index| self.parts[*index].is_appended()) {
                    let (part, activity) = (&self.parts[index], &mut client.activity);
                    let partition = self.request.partitions[index].index.cast_unsigned();
                    let batch = BatchSample {
                        partition: found.id.as_u64_pair().1.wrapping_add(partition.into()),
                        records: part.records.into(),
                        first: part.first_timestamp,
                        newest: part.max_timestamp,
                        arrived: (sample.arrived, arrived_wall),
                    };
                    let timestamps = client.timestamps.get_or_insert_default();
                    let ages = row.recent.delay(Delay::BeforeBroker);
                    timestamps.measure(batch, sample.weight, &mut activity.counts, ages);
                    // The owners sample the other batches, whose responses precede their commits.
                    if matches!(self.wait, AckWait::Replicas(_)) {
                        let commits = row.recent.delay(Delay::UntilCommit);
                        commits.note(took, batch.records * sample.weight);
                    }
                    // Libraries leave a batch uncompressed if that is smaller.
                    let codec = activity.producer.map_or(0, |it| it.codec).max(part.codec);
                    let acks = self.request.acks;
                    activity.producer = Some(ProducerSettings { acks, codec });
                    records += batch.records;
                }
            });
        }
        if records > 0 {
            let age_ms = now.wall.0.saturating_sub(self.parts[0].first_timestamp.0);
            let age = Span::millis(age_ms.try_into().unwrap_or(0));
            client.measure_produce(sample, records, age, now.ticks);
        }
    }
}
