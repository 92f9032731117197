//! One partition's state. It decides; staging and waiting are `Partitions`' affair.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::admit::{Noted, RecordCheck, Role, Stamped, admit, claim_of, decode_note};
use super::config::TopicConfig;
use super::epochs::Epochs;
use super::error::LogError;
use super::offset::{LeaderEpoch, Offset};
use super::producers::{Claim, FirstSequence, Kept, Producers};
use super::replicated::SetNumber;
use super::retention_arrivals::Arrivals;
use super::settled::Decided;
use super::transactions::Transactions;
use crate::base::{Now, Span, Ticks, is_planted};
use crate::journal::{Entry, EntryHead, StreamId};
use crate::wire::batch::{CheckedBatch, Marker};

/// The number of no replica set.
const NO_SET: u32 = u32::MAX;

/// One partition. Idle, it takes about a hundred and fifty bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    pub stream: StreamId,
    /// Records below it are gone.
    pub log_start: Offset,
    /// The next offset to be given.
    pub end: Offset,
    /// Records below it may be read. `log_start <= high_watermark <= end`.
    pub high_watermark: Offset,
    /// The epoch that new batches are written in.
    pub epoch: LeaderEpoch,
    /// Records since the last batch that asked for a flush, as far as this counts.
    unflushed: u32,
    pub config: Arc<TopicConfig>,
    pub epochs: Epochs,
    pub producers: Producers,
    /// None: none of its records ever was in one that matters still.
    pub transactions: Option<Box<Transactions>>,
    pub arrivals: Arrivals,
    /// Its stream is in `Partitions::brief`.
    pub is_brief: bool,
    /// The replica set that it belongs to, or `NO_SET`: an `Option` would take four bytes more.
    set: u32,
    /// Records below this offset were on disk when the process started. They may have been
    /// committed before, even if no node that is left knows it.
    pub found: Offset,
}

/// What to do with a batch.
pub(super) enum Verdict {
    /// Stage this, then `Partition::appended`.
    Append(Stamped),
    /// It is here already.
    Repeated(Kept),
    /// Its records take more than one turn to check.
    Unfinished,
}

impl Partition {
    /// Whether another node leads it. `led`: the sets that are led here.
    pub fn is_led_elsewhere(&self, led: &BTreeSet<SetNumber>) -> bool {
        self.set().is_some_and(|set| !led.contains(&set))
    }

    /// None: this node alone has it.
    pub fn set(&self) -> Option<SetNumber> {
        (self.set != NO_SET).then_some(SetNumber(self.set))
    }

    pub fn enter(&mut self, set: SetNumber) {
        self.set = set.0;
    }

    pub fn new(stream: StreamId, epoch: LeaderEpoch, config: Arc<TopicConfig>) -> Self {
        Self {
            stream,
            log_start: Offset(0),
            end: Offset(0),
            high_watermark: Offset(0),
            epoch,
            unflushed: 0,
            config,
            epochs: Epochs::default(),
            producers: Producers::default(),
            transactions: None,
            arrivals: Arrivals::default(),
            is_brief: false,
            set: NO_SET,
            found: Offset(0),
        }
    }

    /// Where the present epoch's records begin, or will.
    pub fn epoch_start(&self) -> Offset {
        let mut known = self.epochs.iter();
        let own = known.find(|known| known.epoch == self.epoch);
        own.map_or(self.end, |own| own.start)
    }

    /// False until the records of earlier leader epochs are committed in this one.
    pub fn knows_high_watermark(&self) -> bool {
        self.high_watermark == self.end || self.high_watermark >= self.epoch_start()
    }

    /// Judges a batch. Changes nothing here; `check` and `walked` as for `admit`.
    pub fn judge(
        &self,
        batch: &CheckedBatch,
        first: FirstSequence,
        check: &mut Option<Box<RecordCheck>>,
        now: Now,
        expiration: Span,
        walked: &mut usize,
    ) -> Result<Verdict, LogError> {
        if batch.header.is_control() {
            return self.judge_marker(batch, now);
        }
        let claim = claim_of(&batch.header);
        // Before all else: what was accepted once is answered the same again, whatever the topic's
        // configuration and the clock say by now.
        if let Some(kept) = claim.and_then(|claim| self.producers.repeated(&claim)) {
            return Ok(Verdict::Repeated(kept));
        }
        let admitted = admit(&self.config, batch, check, now.wall, walked)?;
        let Some(latest) = admitted else {
            return Ok(Verdict::Unfinished);
        };
        if let Some(claim) = claim {
            let checked = self.producers.check(&claim, first, now.ticks, expiration);
            checked.map_err(|error| self.unless_duplicate(error, &claim))?;
            if !batch.header.is_transactional() && self.open_transaction(claim.id).is_some() {
                return Err(LogError::InvalidTransactionState);
            }
        }
        let place = (self.end, self.epoch);
        let stamped = Stamped::new(&self.config, batch, place, now.wall, latest);
        Ok(Verdict::Append(stamped))
    }

    /// Recognises the retry of a batch that is too old to be remembered.
    ///
    /// Java limits its requests in flight per connection, not per partition. It sends new batches
    /// to a new leader while the previous leader has not answered, and retries those afterwards.
    /// Only a replicated partition can conclude that it has them: there no batch overtakes an
    /// earlier one, even if the producer is new to the partition.
    #[cold]
    fn unless_duplicate(&self, error: LogError, claim: &Claim) -> LogError {
        let LogError::OutOfOrderSequence { expected, found } = error else {
            return error;
        };
        let applies = self.set().is_some() && !is_planted("an old retry is out of order");
        match self.producers.appended_below(claim).filter(|_| applies) {
            None => error,
            Some(end) if end <= self.high_watermark => {
                LogError::DuplicateSequence { expected, found }
            }
            // The answer counts as an acknowledgement, so the producer must retry until then.
            Some(_) => LogError::TimedOut,
        }
    }

    /// Only coordinators write control batches, each of which ends a transaction.
    fn judge_marker(&self, batch: &CheckedBatch, now: Now) -> Result<Verdict, LogError> {
        let marker = Marker::read(&batch.bytes).ok_or(LogError::InvalidRecord)?;
        self.producers.check_marker(&marker)?;
        let place = (self.end, self.epoch);
        let stamped = Stamped::of_marker(&self.config, batch, place, now.wall, marker);
        Ok(Verdict::Append(stamped))
    }

    /// Where the producer's open transaction begins in this partition.
    pub fn open_transaction(&self, producer: i64) -> Option<Offset> {
        self.transactions.as_ref()?.open_of(producer)
    }

    /// Who reads committed records only stops here: before the first transaction that is open.
    pub fn stable_end(&self) -> Offset {
        let Some(transactions) = &self.transactions else {
            return self.high_watermark;
        };
        let end = transactions.stable_end(self.high_watermark);
        end.max(self.log_start)
    }

    /// As `TopicConfig::flush_within`. Of replicated partitions, only those in the `relaxed` sets
    /// may have unflushed records.
    pub fn flush_within(&self, unflushed: u64, relaxed: &BTreeSet<SetNumber>) -> Option<Span> {
        let within = self.config.flush_within(unflushed);
        within.filter(|_| self.set().is_none_or(|set| relaxed.contains(&set)))
    }

    /// The batch as the journal takes it.
    pub fn entry<'a>(
        &self,
        stamped: &'a Stamped,
        batch: &'a CheckedBatch,
        relaxed: &BTreeSet<SetNumber>,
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

    /// The batch is staged: it has its offsets. Returns the first.
    pub fn appended(&mut self, stamped: &Stamped, batch: &CheckedBatch, now: Now) -> Offset {
        let base = self.end;
        self.epochs.note(self.epoch, base);
        self.remember(&stamped.noted(), base, now.ticks);
        let count = batch.header.count as u32;
        let unflushed = u64::from(self.unflushed) + u64::from(count);
        self.unflushed = match self.config.flush_within(unflushed) {
            Some(_) => u32::try_from(unflushed).unwrap_or(u32::MAX),
            None => 0,
        };
        self.end = base.plus(count);
        base
    }

    /// What a batch at `base` says of its producer, and of the producer's transaction.
    fn remember(&mut self, noted: &Noted, base: Offset, now: Ticks) {
        let Some(claim) = &noted.claim else {
            return;
        };
        match noted.role {
            Role::Plain => {}
            Role::Part => {
                let transactions = self.transactions.get_or_insert_default();
                transactions.note(claim.id, base);
            }
            Role::End {
                commits,
                coordinator_epoch,
            } => {
                if let Some(transactions) = &mut self.transactions {
                    transactions.end(claim.id, base, commits);
                }
                return self.producers.ended(claim, coordinator_epoch, now);
            }
        }
        self.producers.note(claim, base, noted.append_time, now);
    }

    /// Everything below `end` is as durable as the topic asks.
    pub fn advance(&mut self, end: Offset) -> bool {
        assert!(end <= self.end, "durable beyond the end: {end:?} {self:?}");
        let moves = end > self.high_watermark;
        if moves {
            self.high_watermark = end;
        }
        moves
    }

    /// Adds the transactions that have ended for good, as their markers are durable.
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

    /// The log begins at `start`. Beyond the end, that means that records were deleted before they
    /// were copied here. The ends of open transactions may have been among them, and newer batches
    /// of known producers: so both are forgotten.
    pub fn begin_at(&mut self, start: Offset) {
        if start > self.end {
            self.end = start;
            self.producers = Producers::default();
            self.transactions = None;
        }
        self.trim(start);
    }

    /// Records below `start` are given up.
    pub fn trim(&mut self, start: Offset) {
        if start <= self.log_start {
            return;
        }
        assert!(start <= self.end, "trimmed beyond the end: {start:?}");
        self.log_start = start;
        self.high_watermark = self.high_watermark.max(start);
        self.epochs.trim(start);
        if let Some(transactions) = &mut self.transactions {
            transactions.trim(start);
        }
    }

    /// An entry that recovery found. What a snapshot covered already changes nothing.
    pub fn recovered(&mut self, head: &EntryHead, now: Ticks) {
        if Offset::from(head.end()) > self.end {
            self.took(head, now);
            // What recovery keeps is on the device: it was, or it was written again before we are
            // told.
            self.high_watermark = self.end;
        }
    }

    /// An entry has its place behind the last, as it was written elsewhere or before.
    pub fn took(&mut self, head: &EntryHead, now: Ticks) {
        let (first, end) = (Offset::from(head.first), Offset::from(head.end()));
        let epoch = LeaderEpoch::from(head.term);
        self.epochs.note(epoch, first);
        self.epoch = self.epoch.max(epoch);
        let noted = decode_note(&head.note, head.count, head.time_max);
        self.remember(&noted, first, now);
        self.end = end;
    }

    /// The client's idea of the leader epoch, if it sends one (KIP-320).
    pub fn check_epoch(&self, claimed: Option<LeaderEpoch>) -> Result<(), LogError> {
        let current = self.epoch;
        match claimed {
            Some(claimed) if claimed < current => Err(LogError::FencedLeaderEpoch { current }),
            Some(claimed) if claimed > current => Err(LogError::UnknownLeaderEpoch { current }),
            Some(_) | None => Ok(()),
        }
    }
}
