//! Reading batches, and waiting for them.

use crate::base::limits::{FETCH_BATCHES_MAX, FETCH_BATCHES_MIN};
use crate::base::{ByteCount, ShardId};
use crate::journal::{ReadDone, Slice, StreamId};
use crate::log::{LogError, Offset};
use crate::shard::message::{FetchAsk, FetchPart, FetchedPart, Message, Outbox, Wait};
use crate::shard::timers::Token;

use super::reads::{Gather, GatherId, ReadFor};
use super::{Owner, wait_token, watch_token};

/// What planning and reading one part came to.
enum Begun {
    Ended(Result<FetchedPart, LogError>),
    Reading(FetchedPart),
}

impl Owner {
    /// Reads what there is. If that is too little, waits for more: the wait is registered in the
    /// same step that planned the reads, so no commit falls between.
    pub fn fetch(&mut self, requester: ShardId, token: Token, ask: FetchAsk, out: &mut Outbox) {
        let id = self.reads.next_gather();
        let streams: Vec<StreamId> = ask.parts.iter().map(|part| part.stream).collect();
        let mut gather = Gather {
            requester,
            token,
            parts: Vec::with_capacity(ask.parts.len()),
            missing: 0,
            waits: false,
        };
        let mut left = ask.bytes_max.0;
        let mut batches_left = FETCH_BATCHES_MAX;
        let mut parts_left = ask.parts.len();
        // The first batch is sent whatever the limit, even a limit of nothing: who asks again for
        // what never comes would not get on (KIP-74). The fetch may have it already.
        let mut first = ask.parts.iter().all(|part| part.ask.first_whole);
        let mut found = 0;
        let watch = ask.watch.map(|session| watch_token(requester, session));
        for (index, part) in ask.parts.into_iter().enumerate() {
            let place = part.place;
            let share = (batches_left / parts_left).max(FETCH_BATCHES_MIN);
            let batches_max = share.min(batches_left);
            parts_left -= 1;
            let begun = self.begin_read(id, index, part, (left, batches_max), first);
            let (result, taken) = match begun {
                Begun::Ended(result) => {
                    let batches = result.as_ref().map_or(0, |part| part.batches.len());
                    batches_left = batches_left.saturating_sub(batches);
                    let bytes = result.as_ref().map_or(0, FetchedPart::bytes) as u64;
                    found += bytes;
                    (result, bytes)
                }
                Begun::Reading(part) => {
                    gather.missing += 1;
                    // How much it brings is not known yet; count what it may bring.
                    let plan = part.plan;
                    let (bytes, batches) = self.journal.size_from(plan.stream, plan.from.into());
                    batches_left = batches_left.saturating_sub(batches.min(batches_max).max(1));
                    (Ok(part), bytes.min(plan.bytes_max).0.max(1))
                }
            };
            if let (Some(token), Ok(part)) = (watch, &result) {
                self.partitions.watch(token, part.plan.stream);
            }
            left = left.saturating_sub(taken);
            first &= taken == 0;
            gather.parts.push((place, result));
        }
        gather.waits = self.wait_for_more(&gather, ask.wait, found, &streams);
        if gather.missing == 0 {
            return answer(gather, out);
        }
        self.reads.fetches.insert(id, gather);
    }

    /// The fetch waits no longer.
    pub fn unwatch(&mut self, requester: ShardId, token: Token) {
        self.partitions.cancel(wait_token(requester, token));
    }

    /// The session watches this stream no longer, or any.
    pub fn end_watch(&mut self, requester: ShardId, session: i32, stream: Option<StreamId>) {
        self.partitions
            .end_watch(watch_token(requester, session), stream);
    }

    pub(super) fn read_finished(&mut self, done: ReadDone, out: &mut Outbox) {
        match self.reads.ended(done.token) {
            Some(ReadFor::Fetch {
                gather,
                index,
                aborted,
            }) => {
                self.fetch_read_finished(gather, index, aborted, done, out);
            }
            Some(ReadFor::Offset(query)) => {
                self.search_finished(*query, done, out);
                self.continue_searches(out);
            }
            None => {}
        }
    }

    fn begin_read(
        &mut self,
        id: GatherId,
        index: usize,
        part: FetchPart,
        (left, batches_max): (u64, usize),
        first: bool,
    ) -> Begun {
        let mut ask = part.ask;
        ask.bytes_max = ByteCount(ask.bytes_max.0.min(left));
        ask.first_whole = first;
        let plan = match self.partitions.plan_read(part.stream, &ask) {
            Ok(plan) => plan,
            Err(error @ LogError::OffsetOutOfRange { end, .. }) if ask.from > end => {
                return Begun::Ended(Err(self.unless_unsure(error, part.stream)));
            }
            Err(error) => return Begun::Ended(Err(error)),
        };
        let fetched = FetchedPart {
            plan,
            batches: Vec::new(),
            aborted: Vec::new(),
        };
        if (left == 0 || batches_max == 0) && !first {
            return Begun::Ended(Ok(fetched));
        }
        let token = self.reads.next_read();
        let Some(request) = plan.request(token, batches_max) else {
            return Begun::Ended(Ok(fetched));
        };
        match self.journal.read(request) {
            Some(done) => {
                let translate = |error| self.partitions.read_error(part.stream, error);
                let result = done.result.map_err(translate);
                Begun::Ended(result.map(|batches| self.with_batches(fetched, batches)))
            }
            None => {
                let aborted = self.partitions.count_aborted(&plan, None);
                let read = ReadFor::Fetch {
                    gather: id,
                    index,
                    aborted,
                };
                self.reads.started(token, read);
                Begun::Reading(fetched)
            }
        }
    }

    /// What was read, and which transactions in it were aborted.
    fn with_batches(&self, part: FetchedPart, mut batches: Vec<Slice>) -> FetchedPart {
        // A consumer gets what lies behind a hole.
        batches.retain(|batch| !batch.head.is_hole());
        let aborted = match batches.last() {
            Some(last) => {
                let end = Offset::from(last.head.end());
                self.partitions.aborted(&part.plan, end)
            }
            None => Vec::new(),
        };
        FetchedPart {
            plan: part.plan,
            batches,
            aborted,
        }
    }

    /// Returns whether a wait was registered.
    fn wait_for_more(
        &mut self,
        gather: &Gather<FetchedPart>,
        wait: Option<Wait>,
        found: u64,
        streams: &[StreamId],
    ) -> bool {
        let Some(wait) = wait else {
            return false;
        };
        let failed = gather.parts.iter().any(|(_, part)| part.is_err());
        if failed || found >= wait.bytes_min.0 {
            return false;
        }
        // Whoever takes no more than this would wait in vain.
        let mut parts = gather
            .parts
            .iter()
            .filter_map(|(_, part)| part.as_ref().ok());
        if gather.missing == 0 && found > 0 && parts.any(FetchedPart::has_more) {
            return false;
        }
        // What is being read may or may not be enough; any commit then wakes the fetch.
        let missing = if wait.alone && gather.missing == 0 {
            wait.bytes_min.0 - found
        } else {
            1
        };
        let token = wait_token(gather.requester, gather.token);
        self.partitions.wait(token, streams, ByteCount(missing));
        true
    }

    fn fetch_read_finished(
        &mut self,
        id: GatherId,
        index: usize,
        aborted: (usize, Offset),
        done: ReadDone,
        out: &mut Outbox,
    ) {
        let Some(gather) = self.reads.fetches.get(&id) else {
            return;
        };
        let has_forgotten = |plan| self.partitions.count_aborted(plan, Some(aborted.1)) != aborted;
        let read = match (done.result, &gather.parts[index].1) {
            // Retention, compaction or a deletion has removed aborted transactions during the read.
            // Their records would pass for committed ones, so the client is to fetch again.
            (Ok(_), Ok(fetched)) if has_forgotten(&fetched.plan) => Err(LogError::NotLeader),
            (Ok(batches), Ok(fetched)) => Ok(self.with_batches(fetched.clone(), batches)),
            (Err(error), Ok(fetched)) => {
                Err(self.partitions.read_error(fetched.plan.stream, error))
            }
            (_, Err(error)) => Err(*error),
        };
        let Some(gather) = self.reads.fetches.get_mut(&id) else {
            return;
        };
        gather.parts[index].1 = read;
        gather.missing -= 1;
        if gather.missing == 0
            && let Some(gather) = self.reads.fetches.remove(&id)
        {
            answer(gather, out);
        }
    }
}

fn answer(gather: Gather<FetchedPart>, out: &mut Outbox) {
    let message = Message::Fetched {
        token: gather.token,
        parts: gather.parts,
        waits: gather.waits,
    };
    out.push_back((gather.requester, message));
}
