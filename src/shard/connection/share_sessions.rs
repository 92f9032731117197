//! The share sessions of a connection (KIP-932). A session tracks a member's partitions, so that
//! requests only list changes. As in Kafka, closing the connection ends its sessions and releases
//! their acquired records.

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_cluster::Uuid;

/// A topic's id and a partition.
type TopicIdPartition = (Uuid, i32);

/// The maximum number of sessions per connection. A normal client has one.
const SESSIONS_MAX: usize = 16;
/// The maximum number of partitions that one request reads. The next request continues with the
/// rest.
const PARTITIONS_PER_ROUND: usize = 1_000;

/// The session epoch that opens a session; `FINAL_EPOCH` closes it.
pub const INITIAL_EPOCH: i32 = 0;
pub const FINAL_EPOCH: i32 = -1;

#[derive(Debug, Default)]
pub struct ShareSessions(Vec<ShareSession>);

#[derive(Debug)]
pub struct ShareSession {
    pub group: Arc<str>,
    pub member: Arc<str>,
    next_epoch: i32,
    /// The partition at or after which the next request starts.
    next: TopicIdPartition,
    /// The session's partitions. The value is false for a forgotten partition, in which the member
    /// may still hold records.
    partitions: BTreeMap<TopicIdPartition, bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionError {
    NotFound,
    InvalidEpoch,
    TooMany,
    /// The shard's sessions have too many partitions.
    NoMemory,
}

impl ShareSessions {
    /// Validates a request's session epoch and advances it.
    ///
    /// # Errors
    /// The session does not exist, or the epoch is not the expected one.
    pub fn advance(
        &mut self,
        (group, member): (&str, &str),
        epoch: i32,
    ) -> Result<&mut ShareSession, SessionError> {
        let matches =
            |session: &&mut ShareSession| *session.group == *group && *session.member == *member;
        let session = self.0.iter_mut().find(matches);
        let session = session.ok_or(SessionError::NotFound)?;
        if epoch == FINAL_EPOCH {
            return Ok(session);
        }
        if epoch != session.next_epoch {
            return Err(SessionError::InvalidEpoch);
        }
        // The epoch wraps around to 1.
        session.next_epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(session)
    }

    /// Opens a session, and returns the member's previous one if it was replaced.
    ///
    /// # Errors
    /// The connection has too many sessions.
    pub fn begin(
        &mut self,
        group: Arc<str>,
        member: Arc<str>,
    ) -> Result<Option<ShareSession>, SessionError> {
        let before = self.end(&group, &member);
        if self.0.len() >= SESSIONS_MAX {
            return Err(SessionError::TooMany);
        }
        self.0.push(ShareSession {
            group,
            member,
            next_epoch: 1,
            next: (Uuid::nil(), 0),
            partitions: BTreeMap::new(),
        });
        Ok(before)
    }

    pub fn end(&mut self, group: &str, member: &str) -> Option<ShareSession> {
        let matches =
            |session: &ShareSession| *session.group == *group && *session.member == *member;
        let index = self.0.iter().position(matches)?;
        Some(self.0.remove(index))
    }

    /// Returns the partitions of all sessions. A session counts as one more, and as another for
    /// each 256 bytes of its names.
    pub fn size(&self) -> usize {
        let names = |it: &ShareSession| (it.group.len() + it.member.len()) / 256;
        let sizes = self.0.iter().map(|it| it.partitions.len() + 1 + names(it));
        sizes.sum()
    }

    /// Removes and returns all sessions when the connection closes.
    pub fn take(&mut self) -> Vec<ShareSession> {
        std::mem::take(&mut self.0)
    }
}

impl ShareSession {
    pub fn add(&mut self, partition: TopicIdPartition) {
        self.partitions.insert(partition, true);
    }

    pub fn remove(&mut self, partition: TopicIdPartition) {
        if let Some(is_read) = self.partitions.get_mut(&partition) {
            *is_read = false;
        }
    }

    /// Returns the partitions for the next fetch, rotating the start so that none is starved.
    pub fn next_round(&mut self) -> Vec<TopicIdPartition> {
        let from_next = self.partitions.range(self.next..);
        let in_turn = from_next.chain(self.partitions.range(..self.next));
        let read = in_turn.filter(|(_, is_read)| **is_read);
        let mut read = read.map(|(partition, _)| *partition);
        let round: Vec<TopicIdPartition> = read.by_ref().take(PARTITIONS_PER_ROUND).collect();
        let second = round.get(1).or(round.first()).copied();
        self.next = read.next().or(second).unwrap_or(self.next);
        round
    }

    /// Returns all partitions in which the member may hold acquired records.
    pub fn all(&self) -> impl Iterator<Item = TopicIdPartition> + '_ {
        self.partitions.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_reaches_every_partition_of_a_large_session() {
        let mut sessions = ShareSessions::default();
        sessions.begin("g".into(), "m".into()).expect("the first");
        let session = sessions.advance(("g", "m"), 1).expect("it has begun");
        (0..2_500).for_each(|index| session.add((Uuid::nil(), index)));

        let rounds = (0..3).flat_map(|_| session.next_round());
        let seen: std::collections::BTreeSet<TopicIdPartition> = rounds.collect();

        assert_eq!(seen.len(), 2_500);
    }

    #[test]
    fn a_session_requires_consecutive_epochs_until_it_is_closed() {
        let mut sessions = ShareSessions::default();
        let key = ("g", "m");
        let partition = |index| (Uuid::nil(), index);

        assert_eq!(sessions.advance(key, 1).err(), Some(SessionError::NotFound));
        assert!(sessions.begin("g".into(), "m".into()).unwrap().is_none());
        let session = sessions.advance(key, 1).unwrap();
        (0..3).for_each(|index| session.add(partition(index)));
        session.remove(partition(1));

        assert_eq!(session.next_round(), [partition(0), partition(2)]);
        assert_eq!(session.next_round(), [partition(2), partition(0)]);
        assert_eq!(session.next_round(), [partition(0), partition(2)]);
        assert_eq!(session.all().count(), 3);
        assert_eq!(
            sessions.advance(key, 1).err(),
            Some(SessionError::InvalidEpoch)
        );
        assert!(sessions.advance(key, FINAL_EPOCH).is_ok());
        assert!(sessions.end("g", "m").is_some());
        assert_eq!(sessions.advance(key, 2).err(), Some(SessionError::NotFound));
    }
}
