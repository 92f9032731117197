//! Dead letters (KIP-1191): undeliverable records are reported to a topic before being archived.
//!
//! Each share partition has at most one batch in flight. A failed write is retried, and its records
//! stay in the archiving state meanwhile, even across a crash.

use crate::message::{
    AcquireError, DeadLetterBatch, DeadLetterRecord, FetchedPart, Message, Results, ShareMessage,
};
use crate::partitions::ReplicaManager;
use crate::timers::{Token, TokenOwner};
use crate::turn::Turn;
use thalweg_base::limits::SHARE_READ_BYTES;
use thalweg_base::{Span, Ticks};
use thalweg_log::{LogError, Offset};
use thalweg_shares::{ArchivingRange, ShareResponse};

use super::copies::{Copies, CopySearch};
use super::{Key, SharePartitionManager};

/// The maximum number of dead letters per batch.
const LETTERS_MAX: i64 = 500;
/// The delay before a failed dead-letter write is retried.
const RETRY_BACKOFF: Span = Span::seconds(1);
/// The delay before records that are being loaded from the object store are read again.
const LOADING_BACKOFF: Span = Span::millis(200);
/// The pause between two steps of a search for copies, in which the shard serves its clients.
const SEARCH_PAUSE: Span = Span::millis(1);

/// The in-flight dead-letter write and retry time of one share partition.
#[derive(Debug, Default)]
pub struct DlqState {
    in_flight: Option<(Token, ArchivingRange)>,
    pub retry_at: Option<Ticks>,
}

impl SharePartitionManager {
    /// Starts the next dead-letter write of a share partition, unless one is in flight or backing
    /// off.
    pub(super) fn write_dead_letters(&mut self, key: &Key, turn: &mut Turn) {
        let config = self.config.of(&key.0).dead_letters.as_ref();
        let Some(state) = self.partitions.get_mut(key) else {
            return;
        };
        let is_busy = state.dlq.in_flight.is_some() || state.dlq.retry_at.is_some();
        let range = state.archiving().filter(|_| !is_busy);
        let Some(mut range) = range else {
            return;
        };
        let Some(config) = config else {
            // The group has no dead-letter topic, so archive the records directly.
            while let Some(range) = state.archiving() {
                state.finish_archiving(&range);
            }
            return;
        };
        range.last = range.last.min(range.first + LETTERS_MAX - 1);
        let copies = config.copies;
        let token = turn.next_token(TokenOwner::DeadLetters);
        state.dlq.in_flight = Some((token, range));
        self.dlq_writes.insert(token, key.clone());
        if !copies {
            return self.send_dead_letters(key, token, &Copies::new(), turn);
        }
        turn.read_log(token, key.1, Offset(range.first), SHARE_READ_BYTES);
    }

    /// Sends dead letters once the original records are read. Only a record that no longer exists
    /// is reported without its copy.
    pub fn on_dlq_source_read(
        &mut self,
        token: Token,
        parts: Results<FetchedPart>,
        replicas: &ReplicaManager,
        turn: &mut Turn,
    ) {
        let Some(key) = self.dlq_writes.get(&token).cloned() else {
            return;
        };
        let Some(range) = self.range_in_flight(token) else {
            self.dlq_writes.remove(&token);
            return;
        };
        let read = parts.into_iter().next().map(|(_, result)| result);
        let read = read.unwrap_or(Err(LogError::UnknownPartition));
        let error = match search_in(read, range) {
            Ok(search) => {
                self.dlq_searches.push_back((token, search));
                if self.dlq_searches.len() == 1 {
                    self.continue_copy_search(turn);
                }
                return;
            }
            Err(error) => error,
        };
        self.dlq_writes.remove(&token);
        match error {
            // The next leader writes the dead letters.
            LogError::NotLeader | LogError::UnknownPartition => {
                self.resume(&key, Err(AcquireError::Log(error)), replicas, turn);
            }
            LogError::Remote => self.retry_dead_letters(&key, LOADING_BACKOFF, turn),
            _ => self.retry_dead_letters(&key, RETRY_BACKOFF, turn),
        }
    }

    /// Takes a step of the oldest search. The others wait, so that only one decoder has memory.
    pub(super) fn continue_copy_search(&mut self, turn: &mut Turn) {
        let Some((token, mut search)) = self.dlq_searches.pop_front() else {
            return;
        };
        match self.range_in_flight(token).map(|it| search.step(it)) {
            None => drop(self.dlq_writes.remove(&token)),
            Some(false) => self.dlq_searches.push_front((token, search)),
            Some(true) => {
                let key = self.dlq_writes[&token].clone();
                self.send_dead_letters(&key, token, &search.copies, turn);
            }
        }
        if !self.dlq_searches.is_empty() {
            self.alarm.set(Some(turn.now.ticks + SEARCH_PAUSE), turn);
        }
    }

    fn send_dead_letters(&mut self, key: &Key, token: Token, copies: &Copies, turn: &mut Turn) {
        let config = self.config.of(&key.0).dead_letters.as_ref();
        let Some(state) = self.partitions.get(key) else {
            return;
        };
        let Some((_, range)) = &state.dlq.in_flight else {
            return;
        };
        let letter = |offset: i64| {
            let (key, value) = copies.get(&offset).cloned().unwrap_or_default();
            DeadLetterRecord { offset, key, value }
        };
        let letters = DeadLetterBatch {
            group: key.0.clone(),
            topic: config.map_or_else(|| "".into(), |config| config.topic.clone()),
            from: state.id,
            deliveries: range.deliveries,
            cause: range.cause,
            all: (range.first..=range.last).map(letter).collect(),
        };
        let letters = Box::new(letters);
        turn.send(
            turn.shard_id,
            Message::Share(ShareMessage::WriteDeadLetters { token, letters }),
        );
    }

    /// Ends the write in flight at offset `last`. The later records go into the next batch.
    pub fn shorten_dead_letters(&mut self, token: Token, last: i64) {
        if let Some(range) = self.range_in_flight(token) {
            range.last = range.last.min(last);
        }
    }

    fn range_in_flight(&mut self, token: Token) -> Option<&mut ArchivingRange> {
        let state = self.partitions.get_mut(self.dlq_writes.get(&token)?)?;
        let (sent, range) = state.dlq.in_flight.as_mut()?;
        (*sent == token).then_some(range)
    }

    /// Archives the records after a dead-letter write, or schedules a retry.
    pub fn on_dlq_written(&mut self, token: Token, response: &ShareResponse, turn: &mut Turn) {
        let Some(key) = self.dlq_writes.remove(&token) else {
            return;
        };
        let Some(state) = self.partitions.get_mut(&key) else {
            return;
        };
        let in_flight = (state.dlq.in_flight).take_if(|(sent, _)| *sent == token);
        let Some((_, range)) = in_flight else {
            return;
        };
        if matches!(response, ShareResponse::Done(Ok(()))) {
            state.finish_archiving(&range);
            self.persist(&key, turn);
            self.wake_members(&key, turn);
        } else {
            self.retry_dead_letters(&key, RETRY_BACKOFF, turn);
        }
        self.close_if_idle(&key);
    }

    fn retry_dead_letters(&mut self, key: &Key, backoff: Span, turn: &mut Turn) {
        if let Some(state) = self.partitions.get_mut(key) {
            let at = turn.now.ticks + backoff;
            (state.dlq.in_flight, state.dlq.retry_at) = (None, Some(at));
            self.alarm.set(Some(at), turn);
        }
    }
}

/// Returns the search for copies in what a read has found, shortening `range` to what it covers.
///
/// # Errors
/// The records exist, but cannot be read now.
fn search_in(
    read: Result<FetchedPart, LogError>,
    range: &mut ArchivingRange,
) -> Result<CopySearch, LogError> {
    match read {
        Ok(fetched) if fetched.batches.is_empty() && fetched.is_remote => Err(LogError::Remote),
        // A new leader's high watermark may be behind records that were delivered.
        Ok(fetched) if fetched.batches.is_empty() && fetched.plan.until.0 <= range.first => {
            Err(LogError::EndNotKnown)
        }
        Ok(fetched) => Ok(CopySearch::new(&fetched, range)),
        Err(
            LogError::OffsetOutOfRange { start: next, .. }
            | LogError::RemoteMissing { end: next, .. },
        ) if next.0 > range.first => {
            range.last = range.last.min(next.0 - 1);
            Ok(CopySearch::default())
        }
        Err(error) => Err(error),
    }
}
