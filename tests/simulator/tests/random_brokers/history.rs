//! Records the clients' writes, acknowledgements and reads. Invariants that can be checked
//! immediately are checked here, the rest in `checker`.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::{Span, Ticks};
use thalweg_runtime::sim::Tally;
use uuid::Uuid;

use super::damage::Anomaly;
use super::value::ValueId;

/// A topic partition. The topic is an index into `History::topics`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tp {
    pub topic: usize,
    pub partition: i32,
}

/// The outcome of producing a record. A timeout, lost connection or storage error leaves it
/// `Unknown`: the record may appear later, at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Unknown,
    Acked {
        at: Ticks,
    },
    /// The only attempt was refused, so the record must never appear.
    Refused,
}

#[derive(Clone, Debug)]
pub struct Written {
    pub tp: Tp,
    /// The time the record was first sent.
    pub sent: Ticks,
    pub outcome: Outcome,
    /// The ordering domain: one idempotent producer, or one connection of a plain producer. Its
    /// records in a partition must stay in order.
    pub lane: (u32, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicState {
    /// Creation was requested but not yet confirmed.
    Creating,
    Created,
    /// Deletion was requested, so the topic may or may not exist.
    Deleting,
    /// Deletion was confirmed.
    Deleted,
    /// Disk damage destroyed all or part of the topic.
    Damaged,
}

#[derive(Clone, Debug)]
pub struct Topic {
    pub name: String,
    pub id: Option<Uuid>,
    pub partitions: i32,
    pub state: TopicState,
    /// Whether records are acknowledged before the flush, so that a power cut may lose the newest.
    pub relaxed: bool,
}

#[derive(Debug, Default)]
pub struct History {
    pub topics: Vec<Topic>,
    pub written: BTreeMap<ValueId, Written>,
    /// The value read at each offset.
    pub seen: BTreeMap<Tp, BTreeMap<i64, ValueId>>,
    /// The value acknowledged at each offset.
    pub acked: BTreeMap<Tp, BTreeMap<i64, ValueId>>,
    /// A lower limit on each partition's high watermark, from acknowledgements and reads.
    pub floors: BTreeMap<Tp, i64>,
    /// The number of requests sent.
    pub operations: u64,
    pub tally: Tally,
    pub violations: Vec<String>,
    /// Anomalies that `Run::resolve_anomalies` has yet to excuse or turn into violations.
    pub anomalies: Vec<(Anomaly, String)>,
    /// Partitions with excused damage, which are no longer checked.
    pub damaged: BTreeSet<Tp>,
    /// Whether the broker has so little memory for producers that it may refuse new ones.
    pub may_refuse_producers: bool,
}

impl History {
    pub fn violate(&mut self, what: String) {
        self.violations.push(what);
    }

    /// Reports an anomaly, which becomes a violation unless disk damage explains it.
    pub fn report_anomaly(&mut self, anomaly: Anomaly, what: String) {
        self.anomalies.push((anomaly, what));
    }

    /// Returns the partitions that clients may use.
    pub fn usable(&self) -> Vec<Tp> {
        let created = self.topics.iter().enumerate();
        created
            .filter(|(_, topic)| topic.state == TopicState::Created && topic.id.is_some())
            .flat_map(|(index, topic)| {
                (0..topic.partitions).map(move |partition| Tp {
                    topic: index,
                    partition,
                })
            })
            .filter(|tp| !self.damaged.contains(tp))
            .collect()
    }

    /// Resets the possibly unflushed records of relaxed topics to `Unknown` after a power cut.
    /// Records acknowledged more than `flushed_within` ago must survive; with `None`, none must.
    pub fn excuse_relaxed(&mut self, now: Ticks, flushed_within: Option<Span>) {
        let relaxed: Vec<bool> = self.topics.iter().map(|topic| topic.relaxed).collect();
        let is_old = |written: &Written| match (written.outcome, flushed_within) {
            (Outcome::Acked { at }, Some(within)) => at + within < now,
            _ => false,
        };
        let mut kept: BTreeMap<Tp, i64> = BTreeMap::new();
        for (tp, ids) in self.acked.iter_mut().filter(|(tp, _)| relaxed[tp.topic]) {
            let mut old = ids.iter().rev();
            let last = old.find(|(_, id)| is_old(&self.written[id]));
            let end = last.map_or(0, |(offset, _)| offset + 1);
            drop(ids.split_off(&end));
            kept.insert(*tp, end);
        }
        for (tp, ids) in self.seen.iter_mut().filter(|(tp, _)| relaxed[tp.topic]) {
            drop(ids.split_off(kept.get(tp).unwrap_or(&0)));
        }
        for (tp, floor) in self.floors.iter_mut().filter(|(tp, _)| relaxed[tp.topic]) {
            *floor = kept.get(tp).copied().unwrap_or(0);
        }
        for written in self.written.values_mut() {
            let acked = matches!(written.outcome, Outcome::Acked { .. });
            if acked && relaxed[written.tp.topic] && !is_old(written) {
                written.outcome = Outcome::Unknown;
                self.tally.hit("relaxed: not held against a power cut");
            }
        }
    }

    pub fn topic_named(&self, name: &str) -> Option<usize> {
        self.topics.iter().position(|topic| topic.name == name)
    }

    pub fn topic_with(&self, id: Uuid) -> Option<usize> {
        let is_it = |topic: &Topic| topic.id == Some(id);
        self.topics.iter().position(is_it)
    }

    /// Returns whether the partition is exempt from checks because of deletion or damage.
    pub fn is_exempt(&self, tp: Tp) -> bool {
        let state = self.topics[tp.topic].state;
        let gone = [
            TopicState::Deleting,
            TopicState::Deleted,
            TopicState::Damaged,
        ];
        gone.contains(&state) || self.damaged.contains(&tp)
    }

    /// Returns the first offset at or after `from` that was acknowledged or read.
    pub fn known_from(&self, tp: Tp, from: i64) -> Option<i64> {
        let sides = [&self.acked, &self.seen].into_iter();
        let firsts = sides.filter_map(|side| Some(*side.get(&tp)?.range(from..).next()?.0));
        firsts.min()
    }

    pub fn floor(&self, tp: Tp) -> i64 {
        self.floors.get(&tp).copied().unwrap_or(0)
    }

    pub fn raise_floor(&mut self, tp: Tp, end: i64) {
        let floor = self.floors.entry(tp).or_default();
        *floor = (*floor).max(end);
    }

    pub fn sent(&mut self, id: ValueId, written: Written) {
        let earlier = self.written.insert(id, written);
        assert!(earlier.is_none(), "{id:?} is written twice");
    }

    pub fn refused(&mut self, id: ValueId) {
        self.written.get_mut(&id).expect("it was sent").outcome = Outcome::Refused;
    }

    /// Records an acknowledgement. `offset` is `None` if the broker returned no offset.
    pub fn acked(&mut self, id: ValueId, offset: Option<i64>, at: Ticks) {
        let written = self.written.get_mut(&id).expect("it was sent");
        written.outcome = Outcome::Acked { at };
        let tp = written.tp;
        let Some(offset) = offset else { return };
        let earlier = self.acked.entry(tp).or_default().insert(offset, id);
        if let Some(earlier) = earlier.filter(|earlier| *earlier != id) {
            let what = format!(
                "{tp:?} offset {offset} was acknowledged twice: to {earlier:?} and to {id:?}"
            );
            self.report_anomaly(Anomaly::Truncated(tp, offset), what);
        }
        self.compare(tp, offset, id);
        self.raise_floor(tp, offset + 1);
    }

    /// Records that a client read value `id` at `offset`, and checks it against the history.
    pub fn saw(&mut self, tp: Tp, offset: i64, id: ValueId) {
        let earlier = self.seen.entry(tp).or_default().insert(offset, id);
        if let Some(earlier) = earlier.filter(|earlier| *earlier != id) {
            let what = format!("two values at {tp:?} offset {offset}: {earlier:?}, later {id:?}");
            self.report_anomaly(Anomaly::Truncated(tp, offset), what);
        }
        self.compare(tp, offset, id);
        match self.written.get(&id) {
            None => self.violate(format!("{id:?} was read, and never written")),
            Some(written) if written.tp != tp => {
                let wanted = written.tp;
                self.violate(format!(
                    "{id:?} was written to {wanted:?} and read in {tp:?}"
                ));
            }
            Some(_) => {}
        }
    }

    fn compare(&mut self, tp: Tp, offset: i64, id: ValueId) {
        let sides = [&self.acked, &self.seen];
        let other = sides
            .into_iter()
            .filter_map(|side| side.get(&tp)?.get(&offset).copied())
            .find(|other| *other != id);
        if let Some(other) = other {
            let what = format!("two values at {tp:?} offset {offset}: {other:?} and {id:?}");
            self.report_anomaly(Anomaly::Truncated(tp, offset), what);
        }
    }
}
