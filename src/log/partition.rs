//! The state and rules of one partition. `Partitions` does the staging and tracks waiters.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::admit::{BatchMetadata, RecordCheck, Role, Stamped, admit, claim_of, decode_note};
use super::config::TopicConfig;
use super::decompression::Decompression;
use super::epochs::Epochs;
use super::error::LogError;
use super::future::CopyState;
use super::mirror::CopiedNote;
use super::offset::{LeaderEpoch, Offset};
use super::producer_expiry::LastWrite;
use super::producers::{CachedBatch, FirstSequence, ProducerBatch, Producers};
use super::replicated::SetId;
use super::retention_arrivals::Arrivals;
use super::settled::Decided;
use super::transactions::{Transactions, copied_key};
use thalweg_base::{Now, Span, Ticks, is_planted};
use thalweg_journal::{Entry, EntryHead, StreamId};
use thalweg_wire::batch::{CheckedBatch, Marker};
use thalweg_wire::mirror::MirrorState;

/// The `set` of an unreplicated partition.
const NO_SET: u32 = u32::MAX;

/// The state of one partition: about 150 bytes when idle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    pub stream: StreamId,
    /// The first offset in the journal. Unless the partition is tiered, it is the log start offset.
    pub local_start: Offset,
    /// The log end offset: the next offset to assign.
    pub end: Offset,
    /// The end of the records visible to consumers. `local_start <= high_watermark <= end`.
    pub high_watermark: Offset,
    /// The epoch that new batches are written in.
    pub epoch: LeaderEpoch,
    /// The records appended since the last batch that required a flush, for `flush.messages`.
    unflushed: u32,
    pub config: Arc<TopicConfig>,
    pub epochs: Epochs,
    pub producers: Producers,
    /// Open and aborted transactions, or `None` if there are none to track.
    pub transactions: Option<Box<Transactions>>,
    pub arrivals: Arrivals,
    /// Whether the partition is listed in `Partitions::short_retention`.
    pub has_short_retention: bool,
    pub copy: CopyState,
    /// The partition's replica set, or `NO_SET`. An `Option` would take four more bytes.
    set: u32,
    /// The log end offset at startup. Records below it may have been committed, even if no
    /// surviving node knows that.
    pub recovered_end: Offset,
}

/// The result of validating a batch for append.
pub(super) enum Verdict {
    /// The batch is valid. Stage it, then call `Partition::appended`.
    Append(Stamped),
    /// The batch duplicates one that is already in the log.
    Duplicate(CachedBatch),
    /// Record validation needs another turn.
    Unfinished,
    /// The batch is a marker that is acknowledged without taking an offset.
    Skip,
}

impl Partition {
    /// Returns whether another node is the leader. `led` holds the replica sets that this node
    /// leads.
    pub fn is_led_elsewhere(&self, led: &BTreeSet<SetId>) -> bool {
        self.set().is_some_and(|set| !led.contains(&set))
    }

    /// Returns the replica set, or `None` if the partition is unreplicated.
    pub fn set(&self) -> Option<SetId> {
        (self.set != NO_SET).then_some(SetId(self.set))
    }

    pub fn enter(&mut self, set: SetId) {
        self.set = set.0;
    }

    pub fn leave_set(&mut self) {
        self.set = NO_SET;
    }

    pub fn new(stream: StreamId, epoch: LeaderEpoch, config: Arc<TopicConfig>) -> Self {
        Self {
            stream,
            local_start: Offset(0),
            end: Offset(0),
            high_watermark: Offset(0),
            epoch,
            unflushed: 0,
            config,
            epochs: Epochs::default(),
            producers: Producers::default(),
            transactions: None,
            arrivals: Arrivals::default(),
            has_short_retention: false,
            copy: CopyState::None,
            set: NO_SET,
            recovered_end: Offset(0),
        }
    }

    /// Returns the start offset of the current leader epoch, or the log end if it has no records.
    pub fn epoch_start(&self) -> Offset {
        let current = self.epochs.find(self.epoch);
        current.map_or(self.end, |(current, _)| current.start)
    }

    /// Returns whether the high watermark has reached the start of the current leader epoch.
    pub fn knows_high_watermark(&self) -> bool {
        self.high_watermark == self.end || self.high_watermark >= self.epoch_start()
    }

    /// Validates a batch without changing the partition. See `admit` for `check` and `work`.
    pub fn validate(
        &self,
        batch: &CheckedBatch,
        first: FirstSequence,
        check: &mut Option<Box<RecordCheck>>,
        now: Now,
        expiration: Span,
        work: &mut Decompression,
    ) -> Result<Verdict, LogError> {
        if batch.header.is_control() {
            return self.validate_marker(batch, now);
        }
        let claim = claim_of(&batch.header);
        // Check for a duplicate first: a retry gets the same response even if the configuration or
        // the clock has changed.
        if let Some(kept) = claim.and_then(|claim| self.producers.find_duplicate(&claim))
            && self.may_be_retry(batch, kept.base_offset)
        {
            return Ok(Verdict::Duplicate(kept));
        }
        if self.config.mirror != MirrorState::None {
            return Err(LogError::Mirrored(self.config.mirror));
        }
        let admitted = admit(&self.config, batch, check, now.wall, work)?;
        let Some(latest) = admitted else {
            return Ok(Verdict::Unfinished);
        };
        if let Some(claim) = claim {
            let checked = self.producers.check(&claim, first, now.ticks, expiration);
            checked.map_err(|error| self.unless_duplicate(error, batch, &claim))?;
            if batch.header.is_transactional() {
                // Consumers know only the id, and would apply one marker to both transactions.
                if self.has_copied_transaction(claim.id) {
                    return Err(LogError::Mirrored(MirrorState::None));
                }
            } else if self.open_transaction(claim.id).is_some() {
                return Err(LogError::InvalidTransactionState);
            }
        }
        let position = (self.end, self.epoch);
        let stamped = Stamped::new(&self.config, batch, position, now.wall, latest);
        Ok(Verdict::Append(stamped))
    }

    /// Returns whether `batch` may repeat one that was appended no later than at `original`.
    ///
    /// No producer awaits a batch of a transaction that has ended. Its sequences come again with
    /// other records if `__transaction_state` has lost an epoch, and a second producer gets it.
    #[cold]
    fn may_be_retry(&self, batch: &CheckedBatch, original: Offset) -> bool {
        let open = self.open_transaction(batch.header.producer_id);
        !batch.header.is_transactional() || open.is_some_and(|first| first <= original)
    }

    /// Recognises the retry of a batch that is too old for the producer's batch cache.
    ///
    /// The Java client limits requests in flight per connection, not per partition. It sends new
    /// batches to a new leader while the previous leader has not responded, and retries the old
    /// ones afterwards. Only a replicated partition can conclude that it has them, because there no
    /// batch overtakes an earlier one, even from a new producer.
    #[cold]
    fn unless_duplicate(
        &self,
        error: LogError,
        batch: &CheckedBatch,
        claim: &ProducerBatch,
    ) -> LogError {
        let LogError::OutOfOrderSequence { expected, found } = error else {
            return error;
        };
        let applies = self.set().is_some() && !is_planted("an old retry is out of order");
        match self.producers.appended_below(claim).filter(|_| applies) {
            None => error,
            Some(end) if !self.may_be_retry(batch, Offset(end.0 - 1)) => error,
            Some(end) if end <= self.high_watermark => {
                LogError::DuplicateSequence { expected, found }
            }
            // A duplicate response counts as an acknowledgement, so the producer must retry until
            // the batch is committed.
            Some(_) => LogError::TimedOut,
        }
    }

    /// Validates a control batch. Only coordinators write them, and each is a transaction marker.
    fn validate_marker(&self, batch: &CheckedBatch, now: Now) -> Result<Verdict, LogError> {
        let marker = Marker::read(&batch.bytes).ok_or(LogError::InvalidRecord)?;
        // The next offset belongs to the source cluster, and for consumers the marker would end a
        // copied transaction with the same id.
        let id = marker.producer_id;
        let ends_local = || id >= 0 && self.open_transaction(id).is_some();
        if self.config.mirror != MirrorState::None && !ends_local()
            || self.has_copied_transaction(id)
        {
            return Ok(Verdict::Skip);
        }
        self.producers.check_marker(&marker)?;
        let position = (self.end, self.epoch);
        let stamped = Stamped::of_marker(&self.config, batch, position, now.wall, marker);
        Ok(Verdict::Append(stamped))
    }

    /// Returns the first offset of the producer's open transaction.
    pub fn open_transaction(&self, producer: i64) -> Option<Offset> {
        self.transactions.as_ref()?.open_of(producer)
    }

    /// Returns whether a copied transaction with this producer id is open.
    fn has_copied_transaction(&self, producer: i64) -> bool {
        producer >= 0 && self.open_transaction(copied_key(producer)).is_some()
    }

    /// Returns the last stable offset (LSO), at which `read_committed` consumers stop.
    pub fn last_stable_offset(&self) -> Offset {
        let Some(transactions) = &self.transactions else {
            return self.high_watermark;
        };
        let end = transactions.last_stable_offset(self.high_watermark);
        end.max(self.local_start)
    }

    /// Returns how long a batch may stay unflushed (`TopicConfig::flush_within`). A replicated
    /// partition may defer flushes only if its set is in `relaxed`.
    pub fn flush_within(&self, unflushed: u64, relaxed: &BTreeSet<SetId>) -> Option<Span> {
        let within = self.config.flush_within(unflushed);
        within.filter(|_| self.set().is_none_or(|set| relaxed.contains(&set)))
    }

    /// Builds the journal entry for a batch.
    pub fn entry<'a>(
        &self,
        stamped: &'a Stamped,
        batch: &'a CheckedBatch,
        relaxed: &BTreeSet<SetId>,
    ) -> Entry<'a> {
        let unflushed = u64::from(self.unflushed) + batch.header.count as u64;
        let flush_within = self.flush_within(unflushed, relaxed);
        Entry {
            stream: self.stream,
            first: self.end.into(),
            term: self.epoch.into(),
            count: batch.header.count as u32,
            time_max: stamped.time_max(),
            note: stamped.note(),
            head: stamped.head(),
            body: stamped.body(batch),
            body_sum: stamped.body_sum(),
            // A coordinator does not write a marker twice, so a lost one would leave its
            // transaction open for good.
            flush_within: flush_within.filter(|_| !batch.header.is_control()),
        }
    }

    /// Updates the state for a staged batch and returns its base offset.
    pub fn appended(&mut self, stamped: &Stamped, batch: &CheckedBatch, now: Now) -> Offset {
        let base = self.end;
        self.epochs.note(self.epoch, base);
        self.update_producer(&stamped.metadata(), base, LastWrite::Unsaved(now.ticks));
        let count = batch.header.count as u32;
        let unflushed = u64::from(self.unflushed) + u64::from(count);
        self.unflushed = match self.config.flush_within(unflushed) {
            Some(_) => u32::try_from(unflushed).unwrap_or(u32::MAX),
            None => 0,
        };
        self.end = base.plus(count);
        base
    }

    /// Applies a batch at `base` to the producer and transaction state.
    fn update_producer(&mut self, metadata: &BatchMetadata, base: Offset, at: LastWrite) {
        let Some(claim) = &metadata.claim else {
            return;
        };
        match metadata.role {
            Role::Plain => {}
            Role::Transactional => {
                let transactions = self.transactions.get_or_insert_default();
                transactions.note(claim.id, base);
            }
            Role::Marker {
                commits,
                coordinator_epoch,
            } => {
                if let Some(transactions) = &mut self.transactions {
                    transactions.end(claim.id, base, commits);
                }
                return self.producers.on_marker(claim, coordinator_epoch, at);
            }
        }
        self.producers.note(claim, base, metadata.append_time, at);
    }

    /// Raises the high watermark to `end`, up to which records are as durable as the topic
    /// requires. Returns whether it moved.
    pub fn advance_high_watermark(&mut self, end: Offset) -> bool {
        assert!(end <= self.end, "durable beyond the end: {end:?} {self:?}");
        let moves = end > self.high_watermark;
        if moves {
            self.high_watermark = end;
        }
        moves
    }

    /// Appends to `out` the transactions whose markers are now below the high watermark.
    pub fn settle_transactions(&mut self, out: &mut Vec<Decided>) {
        let Some(transactions) = &mut self.transactions else {
            return;
        };
        while let Some(ended) = transactions.settle(self.high_watermark) {
            out.push(Decided {
                stream: self.stream,
                producer: ended.producer,
                marker: ended.marker,
                commits: ended.commits,
            });
        }
        if transactions.is_empty() {
            self.transactions = None;
        }
    }

    /// Advances the log start offset, possibly past the log end if the leader deleted records
    /// before they were replicated. Those may have included markers and newer batches, so producer
    /// and transaction state is then reset.
    pub fn start_at(&mut self, start: Offset) {
        if start > self.end {
            self.end = start;
            self.producers = Producers::default();
            self.transactions = None;
        }
        self.trim(start);
    }

    /// Advances the local start to `start`.
    pub fn trim(&mut self, start: Offset) {
        if start <= self.local_start {
            return;
        }
        assert!(start <= self.end, "trimmed beyond the end: {start:?}");
        self.local_start = start;
        self.high_watermark = self.high_watermark.max(start);
        self.epochs.trim(start);
        if let Some(transactions) = &mut self.transactions {
            transactions.trim(start);
        }
    }

    /// Applies an entry replayed by recovery, unless the snapshot already covers it.
    pub fn recovered(&mut self, head: &EntryHead, started: Ticks) {
        if Offset::from(head.end()) > self.end {
            self.apply_entry(head, LastWrite::Unknown(started));
            // Recovered entries are durable: recovery rewrites and flushes any that may not be.
            self.high_watermark = self.end;
        }
    }

    /// Applies a replicated, recovered or mirrored entry at the log end.
    pub fn apply_entry(&mut self, head: &EntryHead, at: LastWrite) {
        let (first, end) = (Offset::from(head.first), Offset::from(head.end()));
        let epoch = LeaderEpoch::from(head.term);
        self.epochs.note(epoch, first);
        self.epoch = self.epoch.max(epoch);
        match CopiedNote::decode(&head.note) {
            Some(note) => note.apply(&mut self.transactions, first..end),
            None => {
                let metadata = decode_note(&head.note, head.count, head.time_max);
                self.update_producer(&metadata, first, at);
            }
        }
        self.end = end;
    }

    /// Validates the client's current leader epoch, if it sent one (KIP-320).
    pub fn check_epoch(&self, claimed: Option<LeaderEpoch>) -> Result<(), LogError> {
        let current = self.epoch;
        match claimed {
            Some(claimed) if claimed < current => Err(LogError::FencedLeaderEpoch { current }),
            Some(claimed) if claimed > current => Err(LogError::UnknownLeaderEpoch { current }),
            Some(_) | None => Ok(()),
        }
    }
}
