//! The application of a share group: its members process records until none is left.
//!
//! An empty fetch does not prove that nothing is left, and waiting would make the outcome depend on
//! the machine. So an end marker is appended to each partition. Records are acquired in offset
//! order: a partition is finished when its marker has arrived, and every record that was released
//! has come back or has reached the delivery limit.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_wire::batch::BatchBuilder;

use super::client::{Backoff, Fallible, succeeded};
use super::membership::Group;
use super::outcome::Outcome;
use super::share_session::{Acknowledgement, Acquired, FetchSize, Session};
use super::topics::Partition;

/// The default of `group.share.delivery.count.limit`.
const DELIVERY_LIMIT: i16 = 5;
const LOCK_DURATION: &str = "share.record.lock.duration.ms";
const LONG_LOCK_MS: i32 = 60_000;
const SHORT_LOCK_MS: i32 = 1_000;

/// The way the application handles a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handling {
    Accept,
    Reject,
    /// The worker releases the record the given number of times, and then accepts it.
    Release(i16),
    /// The worker fails, and releases this record and all others fetched with it from the
    /// partition.
    Fail,
}

/// A fault applied to the first acquired records, before normal processing starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    None,
    CloseSession,
    /// The records are not acknowledged, and are redelivered when their lock expires.
    LockTimeout,
}

/// The number and handling of each record by its offset. End markers are not listed. Their count
/// varies, so offsets differ between the brokers while numbers do not.
pub type Records = BTreeMap<(Partition, i64), (usize, Handling)>;

#[derive(Default)]
struct Progress {
    /// The offset of the last end marker.
    marker: i64,
    /// The highest offset delivered.
    reached: Option<i64>,
    /// Offsets that must be delivered again.
    pending: BTreeSet<i64>,
    /// The numbers of the records that were accepted, with the delivery count at that time.
    accepted: Vec<(usize, i16)>,
    /// The numbers of the other records, with their last delivery count.
    others: BTreeMap<usize, i16>,
    /// Whether delivery counts depend on how the broker grouped records, and so cannot be compared.
    has_free_counts: bool,
}

impl Progress {
    fn is_finished(&self) -> bool {
        self.reached >= Some(self.marker) && self.pending.is_empty()
    }

    /// Records a delivery and its acknowledgement.
    fn note(&mut self, (offset, count): (i64, i16), number: Option<usize>, ack: Acknowledgement) {
        self.reached = self.reached.max(Some(offset));
        if ack == Acknowledgement::Release && count < DELIVERY_LIMIT {
            self.pending.insert(offset);
        } else {
            self.pending.remove(&offset);
        }
        let Some(number) = number else { return };
        if ack == Acknowledgement::Accept {
            self.accepted.push((number, count));
            self.others.remove(&number);
        } else {
            self.others.insert(number, count);
        }
    }

    fn observe(mut self, partition: Partition, outcome: &mut Outcome) {
        if self.accepted.is_empty() && self.others.is_empty() {
            return;
        }
        self.accepted.sort_unstable();
        let (accepted, mut counts): (Vec<_>, Vec<_>) = self.accepted.into_iter().unzip();
        outcome.observe(format!("{partition:?} accepted"), accepted);
        outcome.observe(format!("{partition:?} given up"), self.others.keys());
        if !self.has_free_counts {
            counts.extend(self.others.values());
            outcome.observe(format!("{partition:?} deliveries"), counts);
        }
    }
}

struct Workers<'a> {
    group: &'a mut Group,
    records: &'a Records,
    progress: BTreeMap<Partition, Progress>,
}

/// Processes all records of the assigned partitions, and observes what became of each.
pub fn consume(
    group: &mut Group,
    records: &Records,
    (size, interruption): (FetchSize, Interruption),
    outcome: &mut Outcome,
) -> Fallible {
    let members = group.present().map(|member| &group.members[member]);
    let members: Vec<_> = members.filter(|it| !it.owned.is_empty()).collect();
    let partitions = members.iter().flat_map(|it| it.partitions());
    let progress = partitions.map(|it| (it, Progress::default())).collect();
    let sessions = (members.iter()).map(|it| Session::new(it.id.clone(), it.partitions()));
    let mut sessions: Vec<_> = sessions.collect();
    let mut workers = Workers {
        group,
        records,
        progress,
    };
    workers.append_markers()?;
    if let Some(session) = sessions.first_mut() {
        workers.interrupt(session, size, interruption)?;
    }
    workers.run(&mut sessions, size)?;
    for session in &mut sessions {
        session.close(&mut workers.group.client)?;
    }
    for (partition, progress) in workers.progress {
        progress.observe(partition, outcome);
    }
    Ok(())
}

impl Workers<'_> {
    /// Acquires records and does not acknowledge them.
    fn interrupt(&mut self, session: &mut Session, size: FetchSize, how: Interruption) -> Fallible {
        match how {
            Interruption::None => return Ok(()),
            Interruption::CloseSession => {}
            Interruption::LockTimeout => self.set_lock_duration(SHORT_LOCK_MS)?,
        }
        let mut backoff = Backoff::new();
        let fetched = loop {
            let fetched = session.fetch(&mut self.group.client, &self.group.topics, size)?;
            if !fetched.is_empty() {
                break fetched;
            }
            if !backoff.pause() {
                return Err("no record is delivered".into());
            }
            self.append_markers()?;
        };
        for (partition, acquired) in fetched {
            let progress = (self.progress.get_mut(&partition)).ok_or("an unassigned partition")?;
            for delivery in acquired {
                progress.note(delivery, None, Acknowledgement::Release);
            }
        }
        (self.progress.values_mut()).for_each(|it| it.has_free_counts = true);
        match how {
            Interruption::LockTimeout => self.set_lock_duration(LONG_LOCK_MS),
            _ => session.close(&mut self.group.client),
        }
    }

    fn run(&mut self, sessions: &mut [Session], size: FetchSize) -> Fallible {
        let mut backoff = Backoff::new();
        while let Some(unfinished) = self.unfinished() {
            let mut is_idle = true;
            for session in sessions.iter_mut() {
                let Group { client, topics, .. } = &mut *self.group;
                let fetched = session.fetch(client, topics, size)?;
                is_idle &= fetched.is_empty();
                self.process(session, fetched)?;
            }
            if backoff.is_expired() {
                return Err(unfinished);
            }
            if is_idle {
                backoff.pause();
                self.append_markers()?;
            }
        }
        Ok(())
    }

    fn unfinished(&self) -> Option<String> {
        let (partition, it) = self.progress.iter().find(|(_, it)| !it.is_finished())?;
        let (reached, marker, pending) = (it.reached, it.marker, &it.pending);
        Some(format!(
            "{partition:?} is delivered up to {reached:?} of {marker}, and {pending:?} not again"
        ))
    }

    /// Appends an end marker to each partition that has delivered nothing yet. A partition that
    /// starts at the latest offset skips the markers written before its first fetch.
    fn append_markers(&mut self) -> Fallible {
        let Group { client, topics, .. } = &mut *self.group;
        for (partition, progress) in &mut self.progress {
            if progress.reached.is_none() {
                let batch = BatchBuilder::new().value(client.now, b"end").build();
                progress.marker = topics.append(client, *partition, batch)?;
            }
        }
        Ok(())
    }

    fn set_lock_duration(&mut self, ms: i32) -> Fallible {
        let client = &mut self.group.client;
        client.configure_group(&[(LOCK_DURATION, ms.to_string())])?;
        Session::await_lock_duration(client, &self.group.topics, ms)
    }

    fn process(&mut self, session: &mut Session, fetched: Vec<(Partition, Acquired)>) -> Fallible {
        for (partition, acquired) in fetched {
            let acks = self.handle(partition, &acquired)?;
            let Group { client, topics, .. } = &mut *self.group;
            let code = session.acknowledge(client, topics, partition, &acks)?;
            succeeded("the acknowledgement", code)?;
        }
        Ok(())
    }

    /// Decides how to acknowledge the records of one fetch from one partition.
    fn handle(
        &mut self,
        partition: Partition,
        acquired: &Acquired,
    ) -> Fallible<Vec<(i64, Acknowledgement)>> {
        let progress = (self.progress.get_mut(&partition)).ok_or("an unassigned partition")?;
        let record = |offset: i64| self.records.get(&(partition, offset)).copied().unzip();
        let fails = (acquired.iter()).any(|it| record(it.0).1 == Some(Handling::Fail));
        progress.has_free_counts |= fails;
        let acknowledge = |&(offset, count): &(i64, i16)| {
            let (number, handling) = record(offset);
            let ack = match handling {
                _ if fails => Acknowledgement::Release,
                Some(Handling::Release(times)) if count <= times => Acknowledgement::Release,
                Some(Handling::Reject) => Acknowledgement::Reject,
                _ => Acknowledgement::Accept,
            };
            progress.note((offset, count), number, ack);
            (offset, ack)
        };
        Ok(acquired.iter().map(acknowledge).collect())
    }
}
