//! Offset lookups with ListOffsets, which follow the leaders.

use std::collections::BTreeMap;

use crate::admin::groups::Offsets;
use crate::{Admin, Cluster, Failure, LATEST, Round, requests, responses};
use thalweg_wire::ErrorCode;

/// Kafka's isolation levels, with their wire values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[cfg_attr(feature = "clap", value(rename_all = "snake_case"))]
pub enum IsolationLevel {
    #[default]
    ReadUncommitted = 0,
    ReadCommitted = 1,
}

/// A ListOffsets lookup for partitions of one topic, which may take several rounds.
#[derive(Debug, Default)]
pub struct OffsetLookup {
    /// The timestamp (or `LATEST`, `EARLIEST`) of each partition that is not resolved yet.
    pub wanted: BTreeMap<i32, i64>,
    pub found: BTreeMap<i32, i64>,
    /// The isolation level. With `read_committed`, the latest offset is the last stable offset.
    pub isolation: IsolationLevel,
}

impl OffsetLookup {
    pub fn at(timestamp: i64, partitions: Vec<i32>) -> Self {
        let wanted = partitions.into_iter().map(|number| (number, timestamp));
        Self {
            wanted: wanted.collect(),
            ..Self::default()
        }
    }

    fn named(self, topic: &str) -> Offsets {
        let found = self.found.into_iter();
        let named = found.map(|(number, offset)| ((topic.to_owned(), number), offset));
        named.collect()
    }

    /// Polls until every offset is resolved, retrying unavailable leaders.
    pub fn find_all(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        while !self.wanted.is_empty() {
            let mut round = Round::default();
            self.poll(cluster, &mut round)?;
            cluster.after(round)?;
        }
        Ok(())
    }

    /// Sends one ListOffsets to each leader. A timestamp after the last record falls back to
    /// `LATEST` in the next round.
    pub fn poll(&mut self, cluster: &mut Cluster, round: &mut Round) -> Result<(), Failure> {
        let partitions: Vec<i32> = self.wanted.keys().copied().collect();
        for (leader, partitions) in cluster.by_leader(&partitions) {
            let wanted = |it: &i32| (&cluster.topic, *it, self.wanted[it]);
            let request = requests::list_offsets(partitions.iter().map(wanted))
                .with_isolation_level(self.isolation as i8);
            let result = cluster.client(leader).and_then(|it| it.call(&request));
            let Some((_, reply)) = round.note(result)? else {
                continue;
            };
            for listed in responses::offsets(&reply) {
                let number = listed.index;
                let mut what = format!("{} partition {number}", cluster.topic);
                if listed.code == ErrorCode::OffsetNotAvailable.code() {
                    what += " has a new leader, or waits for the object store (see 'thalweg \
                             cluster status')";
                }
                if !round.note_code(cluster.connector(), listed.code, &what)? {
                    continue;
                }
                if listed.value < 0 {
                    self.wanted.insert(number, LATEST);
                } else {
                    self.wanted.remove(&number);
                    self.found.insert(number, listed.value);
                }
            }
        }
        Ok(())
    }
}

impl Admin {
    /// Returns each partition's offset at `timestamp` (or `LATEST`, `EARLIEST`), or its end offset
    /// if no record is that recent.
    pub fn offsets_at(&self, topic: &str, timestamp: i64) -> Result<Offsets, Failure> {
        let mut cluster = self.leaders_of(topic)?;
        let mut lookup = OffsetLookup::at(timestamp, cluster.partitions());
        lookup.find_all(&mut cluster)?;
        Ok(lookup.named(topic))
    }

    /// Returns the end offsets of those partitions of `topic` whose leaders respond.
    pub fn end_offsets(&self, topic: &str) -> Result<Offsets, Failure> {
        let mut cluster = self.leaders_of(topic)?;
        let mut lookup = OffsetLookup::at(LATEST, cluster.partitions());
        lookup.poll(&mut cluster, &mut Round::default())?;
        Ok(lookup.named(topic))
    }
}
