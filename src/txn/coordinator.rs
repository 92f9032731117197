//! All transactional ids whose partition of `__transaction_state` is on this shard.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::ask::{Answer, Ask, Caller, Id, Place, Producer};
use super::config::TxnConfig;
use super::dispatch::{accepted, first, judge};
use super::error::TxnError;
use super::held_up::{HeldUp, LONG_MS};
use super::invariants::assert_transition;
use super::records::Record;
use super::transaction::{State, Transaction, Verdict};
use crate::base::limits::TRANSACTION_MEMORY_BYTES;
use crate::base::{Now, Span, Ticks, WallMs, is_planted};

/// How long to wait before markers that were not confirmed are sent again, and clients that wait
/// for them are told to try again.
const MARKER_WAIT: Span = Span::millis(200);
/// How long to wait before the end of a late transaction is written again, if it could not be.
const RETRY_WAIT: Span = Span::seconds(1);
/// Questions about one id that wait for the end of its last transaction, or for one another: each
/// leader of a partition may ask for newer clients.
const WAITING_MAX: usize = 64;
/// What an id takes besides its name, and a partition of its transaction.
const ENTRY_BYTES: usize = 256;
const PLACE_BYTES: usize = 48;
/// Ids that a tick looks at for age.
const EXPIRY_PER_TICK: usize = 1_000;

/// The results of a question, of a write, or of time passing.
#[derive(Debug, Default)]
pub struct Effects {
    pub answers: Vec<(Caller, Answer)>,
    /// To be appended to `__transaction_state` in this order; `written` hears of each.
    pub writes: Vec<Write>,
    /// To be appended to the partitions that they name; `marked` hears of each.
    pub marks: Vec<Mark>,
    /// To be said in the log.
    pub held_up: Vec<HeldUp>,
}

impl Effects {
    /// Says in the log who holds up consumers.
    pub fn tell(&self) {
        for by in &self.held_up {
            tracing::warn!(
                id = &*by.id,
                client = &*by.client,
                producer = by.producer,
                began = %by.began(),
                seconds = by.seconds,
                partitions = &*by.partitions,
                "{}",
                by.words()
            );
        }
    }
}

/// Names one write. Given in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub u64);

/// One batch for one partition of `__transaction_state`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub id: WriteId,
    pub partition: u32,
    pub records: Vec<Record>,
}

/// The end of a transaction, to be written where the transaction wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    pub id: Id,
    /// Of `__transaction_state`: its leader epoch is the coordinator's.
    pub partition: u32,
    pub place: Place,
    pub producer: Producer,
    pub commits: bool,
}

/// A write under way: the id's next state, and who is answered then. None: the id is forgotten.
type Open = (Id, Option<Transaction>, Option<(Caller, Answer)>);

/// One transactional id.
#[derive(Debug)]
pub(super) struct Entry {
    pub partition: u32,
    /// As it is on disk; None: its first record is on its way.
    pub transaction: Option<Transaction>,
    /// The write of its next state, until that is durable.
    writing: Option<WriteId>,
    /// Partitions that have not confirmed the end of the transaction.
    unmarked: BTreeSet<Place>,
    waiting: VecDeque<(Caller, Ask)>,
    alarm: Option<Ticks>,
    /// When the transaction began of which operators were last told.
    told: Option<WallMs>,
}

/// One partition of `__transaction_state`.
#[derive(Debug, Default)]
pub(super) struct Shelf {
    pub is_loaded: bool,
    /// It has replicas on other nodes, one of which may have become its leader.
    is_shared: bool,
}

/// The coordinator of one shard.
#[derive(Debug)]
pub struct Transactions {
    config: TxnConfig,
    pub(super) entries: BTreeMap<Id, Entry>,
    pub(super) shelves: BTreeMap<u32, Shelf>,
    alarms: BTreeSet<(Ticks, Id)>,
    writes: BTreeMap<WriteId, Open>,
    /// Memory that the ids take, roughly.
    usage: usize,
    next_write: u64,
    /// Where the search for old ids goes on.
    expiry_at: Id,
}

impl Entry {
    pub fn new(partition: u32, transaction: Option<Transaction>) -> Self {
        Self {
            partition,
            transaction,
            writing: None,
            unmarked: BTreeSet::new(),
            waiting: VecDeque::new(),
            alarm: None,
            told: None,
        }
    }

    fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// What it takes under this name.
    fn bytes(&self, id: &Id) -> usize {
        let own = self.transaction.as_ref();
        let own = own.map_or(0, |own| own.places.len() * PLACE_BYTES + own.client.len());
        ENTRY_BYTES + 2 * id.len() + own
    }
}

impl Transactions {
    pub fn new(config: TxnConfig) -> Self {
        Self {
            config,
            entries: BTreeMap::new(),
            shelves: BTreeMap::new(),
            alarms: BTreeSet::new(),
            writes: BTreeMap::new(),
            usage: 0,
            next_write: 0,
            expiry_at: "".into(),
        }
    }

    /// Answers a question about an id of this partition, now or later.
    pub fn ask(&mut self, caller: Caller, partition: u32, ask: Ask, now: Now, out: &mut Effects) {
        if let Err(error) = self.check(partition, &ask) {
            return out.answers.push((caller, ask.refused(error)));
        }
        let answer = match &ask {
            Ask::Describe { id } => Answer::Described(self.described(id)),
            Ask::List(filter) => Answer::Listed(Ok(self.listed(filter, now.wall))),
            Ask::Begin(_) | Ask::Add { .. } | Ask::Verify { .. } | Ask::End { .. } => {
                return self.consider(caller, partition, ask, now, out);
            }
        };
        out.answers.push((caller, answer));
    }

    fn check(&self, partition: u32, ask: &Ask) -> Result<(), TxnError> {
        if ask.id().is_some_and(|id| id.is_empty()) {
            return Err(TxnError::NoId);
        }
        if let Ask::Begin(ask) = ask
            && !(1..=self.config.timeout_ms_max).contains(&ask.timeout_ms)
        {
            return Err(TxnError::InvalidTimeout);
        }
        let mut all = self.shelves.values();
        let is_loaded = match ask.id() {
            None => all.all(|shelf| shelf.is_loaded),
            Some(_) => match self.shelves.get(&partition) {
                Some(shelf) => shelf.is_loaded,
                None => return Err(TxnError::NotCoordinator),
            },
        };
        is_loaded.then_some(()).ok_or(TxnError::Loading)
    }

    /// Decides about an id, unless it has to wait for what was decided before.
    fn consider(&mut self, caller: Caller, partition: u32, ask: Ask, now: Now, out: &mut Effects) {
        let Some(id) = ask.id().cloned() else {
            return;
        };
        if matches!(ask, Ask::Begin(_)) && !self.entries.contains_key(&id) {
            if self.usage >= TRANSACTION_MEMORY_BYTES.as_usize() {
                return out.answers.push((caller, ask.refused(TxnError::Full)));
            }
            self.keep(id.clone(), Entry::new(partition, None));
        }
        let Some(entry) = self.entries.get_mut(&id) else {
            return self.refuse(
                caller,
                partition,
                ask.refused(TxnError::InvalidMapping),
                out,
            );
        };
        let verdict = match &entry.transaction {
            _ if entry.is_writing() => Ok(Verdict::Wait),
            Some(known) => judge(known, &ask, now.wall),
            None => first(&ask, now.wall),
        };
        match verdict {
            Err(error) => self.refuse(caller, partition, ask.refused(error), out),
            Ok(Verdict::Known) => {
                let known = entry.transaction.as_ref();
                let answer = known.map_or_else(
                    || ask.refused(TxnError::InvalidMapping),
                    |known| accepted(&ask, known),
                );
                out.answers.push((caller, answer));
            }
            Ok(Verdict::Wait) if entry.waiting.len() >= WAITING_MAX => {
                out.answers
                    .push((caller, ask.refused(TxnError::Concurrent)));
            }
            Ok(Verdict::Wait) => entry.waiting.push_back((caller, ask)),
            Ok(Verdict::First(next)) => {
                entry.waiting.push_front((caller, ask));
                self.write(id, Some(next), None, out);
            }
            Ok(Verdict::Becomes(next)) => {
                let mut answer = Some((caller, accepted(&ask, &next)));
                if is_planted("decision answered before it is flushed") {
                    out.answers.extend(answer.take());
                }
                self.write(id, Some(next), answer, out);
            }
        }
    }

    fn write(
        &mut self,
        id: Id,
        next: Option<Transaction>,
        answer: Option<(Caller, Answer)>,
        out: &mut Effects,
    ) {
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        assert_eq!(entry.writing, None, "{id}: two writes at a time");
        assert!(
            entry.unmarked.is_empty(),
            "{id}: a write while markers are missing"
        );
        assert_transition(&id, entry.transaction.as_ref(), next.as_ref());
        entry.writing = Some(WriteId(self.next_write + 1));
        let partition = entry.partition;
        self.append(partition, (id, next, answer), out);
    }

    fn append(&mut self, partition: u32, open: Open, out: &mut Effects) {
        self.next_write += 1;
        let id = WriteId(self.next_write);
        let records = vec![Record::of(&open.0, open.1.as_ref())];
        out.writes.push(Write {
            id,
            partition,
            records,
        });
        self.writes.insert(id, open);
    }

    /// Sends an error that is final for a producer. A deposed coordinator would derive it from
    /// outdated state, so it is sent only after a write has been replicated, which proves that this
    /// node still leads. The write is a tombstone of the empty id, which no producer can have.
    fn refuse(&mut self, caller: Caller, partition: u32, refusal: Answer, out: &mut Effects) {
        match self.shelves.get(&partition).is_some_and(|it| it.is_shared) {
            true => self.append(partition, ("".into(), None, Some((caller, refusal))), out),
            false => out.answers.push((caller, refusal)),
        }
    }

    /// Notes whether the partition has replicas on other nodes.
    pub fn set_shared(&mut self, partition: u32, is_shared: bool) {
        if let Some(shelf) = self.shelves.get_mut(&partition) {
            shelf.is_shared = is_shared;
        }
    }

    /// The write is durable, or can not be made. Called for every write, for those of one partition
    /// in their order.
    pub fn written(
        &mut self,
        write: WriteId,
        result: Result<(), TxnError>,
        now: Now,
        out: &mut Effects,
    ) {
        let Some((id, next, answer)) = self.writes.remove(&write) else {
            return;
        };
        if let Some((caller, answer)) = answer {
            let answer = match result {
                Ok(()) => answer,
                Err(error) => answer.failed(error),
            };
            out.answers.push((caller, answer));
        }
        // Another node may coordinate the id by now, or the id was loaded again since the write.
        let entry = self.entries.get_mut(&id);
        let Some(entry) = entry.filter(|entry| entry.writing == Some(write)) else {
            return;
        };
        entry.writing = None;
        match result {
            Ok(()) => {
                self.usage -= entry.bytes(&id);
                entry.transaction = next;
                self.usage += entry.bytes(&id);
                self.carry_out(&id, now, out);
            }
            Err(_) => self.set_alarm(&id, Some(now.ticks + RETRY_WAIT)),
        }
        self.go_on(&id, now, out);
    }

    /// Does what follows from a state: tells partitions how the transaction ends, or watches its
    /// time.
    pub(super) fn carry_out(&mut self, id: &Id, now: Now, out: &mut Effects) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        let Some(transaction) = &entry.transaction else {
            return;
        };
        let alarm = match transaction.state {
            State::PrepareCommit | State::PrepareAbort => {
                entry.unmarked = transaction.places.clone();
                return self.send_marks(id, now, out);
            }
            State::Ongoing => {
                let mut left = transaction.left_ms(now.wall);
                if entry.told != transaction.since {
                    let quiet = LONG_MS - transaction.age_ms(now.wall);
                    if quiet <= 0 && left > 0 {
                        entry.told = transaction.since;
                        out.held_up.push(HeldUp::by(id, transaction, now.wall));
                    } else {
                        left = left.min(quiet);
                    }
                }
                let left = u64::try_from(left).unwrap_or(0);
                Some(now.ticks + Span::millis(left.max(1)))
            }
            State::Empty | State::CompleteCommit | State::CompleteAbort => None,
        };
        self.set_alarm(id, alarm);
    }

    /// Sends the markers that are missing. If none is, the end is complete.
    fn send_marks(&mut self, id: &Id, now: Now, out: &mut Effects) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        let Some(transaction) = &entry.transaction else {
            return;
        };
        let Some(commits) = transaction.state.decision().filter(|_| !entry.is_writing()) else {
            return;
        };
        if entry.unmarked.is_empty() {
            let next = transaction.completed(now.wall);
            self.write(id.clone(), Some(next), None, out);
            return self.set_alarm(id, None);
        }
        out.marks.extend(entry.unmarked.iter().map(|place| Mark {
            id: id.clone(),
            partition: entry.partition,
            place: place.clone(),
            producer: transaction.producer,
            commits,
        }));
        if is_planted("marker counted before it is written") {
            entry.unmarked.clear();
            return self.send_marks(id, now, out);
        }
        self.set_alarm(id, Some(now.ticks + MARKER_WAIT));
    }

    /// The marker is durable, or its partition is gone.
    pub fn marked(&mut self, mark: &Mark, now: Now, out: &mut Effects) {
        let Some(entry) = self.entries.get_mut(&mark.id) else {
            return;
        };
        let known = entry.transaction.as_ref();
        let is_current = known.is_some_and(|known| {
            known.producer == mark.producer && known.state.decision() == Some(mark.commits)
        });
        if is_current && entry.unmarked.remove(&mark.place) && entry.unmarked.is_empty() {
            self.send_marks(&mark.id, now, out);
        }
    }

    /// Asks again for those who have waited.
    fn go_on(&mut self, id: &Id, now: Now, out: &mut Effects) {
        while let Some(entry) = self.entries.get_mut(id) {
            let known = entry.transaction.as_ref();
            let is_ending = known.is_some_and(|known| known.state.decision().is_some());
            if entry.is_writing() || is_ending {
                return;
            }
            let partition = entry.partition;
            match entry.waiting.pop_front() {
                Some((caller, ask)) => self.consider(caller, partition, ask, now, out),
                None if entry.transaction.is_none() => {
                    self.forget(id);
                }
                None => return,
            }
        }
    }

    pub(super) fn keep(&mut self, id: Id, entry: Entry) {
        self.forget(&id);
        self.usage += entry.bytes(&id);
        self.entries.insert(id, entry);
    }

    pub(super) fn forget(&mut self, id: &Id) -> Option<Entry> {
        self.set_alarm(id, None);
        let entry = self.entries.remove(id)?;
        self.usage -= entry.bytes(id);
        Some(entry)
    }

    fn set_alarm(&mut self, id: &Id, at: Option<Ticks>) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        if let Some(before) = std::mem::replace(&mut entry.alarm, at) {
            self.alarms.remove(&(before, id.clone()));
        }
        if let Some(at) = at {
            self.alarms.insert((at, id.clone()));
        }
    }

    /// When the oldest transaction began that is not over. Each of them has an alarm.
    pub fn oldest(&self) -> Option<WallMs> {
        let watched = self.alarms.iter();
        let watched = watched.filter_map(|(_, id)| self.entries.get(id)?.transaction.as_ref());
        let open = watched.filter(|it| it.state == State::Ongoing || it.state.decision().is_some());
        open.filter_map(|it| it.since).min()
    }

    /// When `wake` has something to do.
    pub fn wake_at(&self) -> Option<Ticks> {
        self.alarms.first().map(|(at, _)| *at)
    }

    /// Lets time pass: markers are sent again, transactions over their time end.
    pub fn wake(&mut self, now: Now, out: &mut Effects) {
        while self.wake_at().is_some_and(|at| at <= now.ticks) {
            let Some((_, id)) = self.alarms.pop_first() else {
                return;
            };
            let Some(entry) = self.entries.get_mut(&id) else {
                continue;
            };
            entry.alarm = None;
            let Some(transaction) = &entry.transaction else {
                continue;
            };
            if transaction.state.decision().is_some() {
                // They would wait for as long as a partition has no leader.
                for (caller, ask) in entry.waiting.drain(..) {
                    out.answers
                        .push((caller, ask.refused(TxnError::Concurrent)));
                }
                self.send_marks(&id, now, out);
            } else if transaction.is_overdue(now.wall) {
                self.end_overdue(&id, now, out);
            } else {
                self.carry_out(&id, now, out);
            }
        }
    }

    fn end_overdue(&mut self, id: &Id, now: Now, out: &mut Effects) {
        let Some(entry) = self.entries.get(id) else {
            return;
        };
        let Some(transaction) = entry.transaction.as_ref().filter(|_| !entry.is_writing()) else {
            return self.set_alarm(id, Some(now.ticks + RETRY_WAIT));
        };
        out.held_up.push(HeldUp::by(id, transaction, now.wall));
        let next = transaction.aborted_by_coordinator(now.wall);
        self.write(id.clone(), Some(next), None, out);
    }

    /// Forgets ids that nobody has used for long, a part at a time. `wall` is a clock that can not
    /// be pushed forward.
    pub fn tick(&mut self, wall: WallMs, out: &mut Effects) {
        let from = std::mem::replace(&mut self.expiry_at, "".into());
        let mut rest = self.entries.range(from..);
        let mut over = Vec::new();
        for (id, entry) in rest.by_ref().take(EXPIRY_PER_TICK) {
            let idle = entry.transaction.as_ref().filter(|known| {
                !entry.is_writing()
                    && known.state != State::Ongoing
                    && known.state.decision().is_none()
            });
            let is_loaded = |partition| self.shelves.get(partition).is_some_and(|it| it.is_loaded);
            if idle.is_some_and(|known| self.is_over(known, wall)) && is_loaded(&entry.partition) {
                over.push(id.clone());
            }
        }
        if let Some((next, _)) = rest.next() {
            self.expiry_at = next.clone();
        }
        for id in over {
            self.write(id, None, None, out);
        }
    }

    fn is_over(&self, known: &Transaction, wall: WallMs) -> bool {
        wall.0.saturating_sub(known.updated.0) >= self.config.expiration_ms
    }

    /// Another node coordinates the ids of this partition, or the broker stops: who waits is told
    /// to look for it.
    pub fn close(&mut self, partition: u32, out: &mut Effects) {
        let own = self
            .entries
            .iter()
            .filter(|(_, it)| it.partition == partition);
        let own: Vec<Id> = own.map(|(id, _)| id.clone()).collect();
        for id in own {
            if let Some(entry) = self.forget(&id) {
                let refused =
                    |(caller, ask): (Caller, Ask)| (caller, ask.refused(TxnError::NotCoordinator));
                out.answers.extend(entry.waiting.into_iter().map(refused));
            }
        }
        self.shelves.remove(&partition);
    }
}
