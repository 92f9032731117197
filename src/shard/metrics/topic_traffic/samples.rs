//! Measures the delays of sampled requests, for their topics and their clients.

use crate::connection::client_row::ClientRow;
use crate::message::FetchedPart;
use crate::metadata::MetadataCopy;
use crate::partitions::ReplicaManager;
use thalweg_base::Ticks;
use thalweg_base::client_activity::Count;
use thalweg_base::delays::Delay;
use thalweg_cluster::Uuid;
use thalweg_wire::fetch_reply::TopicReply;

use super::TopicTraffic;

/// A Fetch request that stands for `weight` requests.
#[derive(Clone, Copy, Debug)]
pub struct FetchSample {
    pub weight: u64,
    pub arrived: Ticks,
    pub min_bytes: i32,
    pub now: Ticks,
}

impl TopicTraffic {
    /// Counts how long the records of one partition of a Fetch response have been readable.
    pub fn measure_read(
        &mut self,
        metadata: &MetadataCopy,
        topic: &TopicReply,
        read: &FetchedPart,
        sample: FetchSample,
        client: &mut ClientRow,
    ) {
        let is_tailing = client.is_tailing(&read.plan, read.is_cut_off, sample.now);
        let Some(readable) = read.readable.filter(|_| is_tailing) else {
            return;
        };
        let records = u64::from(readable.records.get()) * sample.weight;
        let [mean, longest] = [readable.mean, readable.first].map(|at| sample.now.since(at));
        let counts = &mut client.activity.counts;
        counts[Count::ReadRecords] += records;
        counts.add_weighted(Count::ReadableMicros, mean.0 / 1_000, records);
        if sample.min_bytes > 1 && sample.arrived <= readable.mean {
            counts[Count::WithheldRecords] += records;
            counts.add_weighted(Count::WithheldMicros, mean.0 / 1_000, records);
        }
        if let Ok(topic) = metadata.find_topic(&topic.name, Uuid::from_bytes(topic.id)) {
            self.change(&topic.name, |row| {
                let delays = row.recent.delay(Delay::UntilFetch);
                delays.note_spread(mean, longest, records);
            });
        }
    }

    /// Takes over the commits that this shard has sampled as their partitions' owner.
    pub(super) fn take_commits(&mut self, replicas: &mut ReplicaManager) {
        let times = replicas.commit_times.get_or_insert_default();
        for sample in std::mem::take(&mut times.samples) {
            if let Some(name) = self.topic_of(sample.stream).cloned() {
                self.change(&name, |row| {
                    let delays = row.recent.delay(Delay::UntilCommit);
                    delays.note(sample.took, sample.records);
                });
            }
        }
    }
}
