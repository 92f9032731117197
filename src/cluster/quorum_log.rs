//! The metadata of several nodes: proposed on any of them, decided by the one that leads the
//! quorum, durable on most, applied on all in the same order.
//!
//! A node that does not lead sends its commands to the one that does. An entry of the quorum names
//! who asked for it, so that a proposer learns of its success by applying it; only refusals are
//! answered, with the version that they rest on, and found again by the proposer itself. After a
//! change of leaders everything that is still open is asked anew, once all that the former leader
//! had decided is known here: so nothing is done twice.
//!
//! What is decided is kept in the metadata's stream as on a single node; the quorum's own stream
//! has votes and entries, and begins anew when it has become long.

use std::collections::{BTreeMap, VecDeque};

use super::belonging::Belonging;
use super::change::{Change, ChangeKind};
use super::command::Command;
use super::encode::{Logged, change_of, decode, encode_change};
use super::metadata::Metadata;
use super::metadata_log::{MetadataError, MetadataLog, ProposalToken, Settlement};
use super::quorum::{
    Agreed, Change as VoterChange, In, Odd, Out, Quorum, Standing, Voters, split_record,
};
use super::snapshot;
use crate::base::NodeId;
use crate::base::crc::crc32c;
use crate::journal::{Entry, Index, Journal, JournalError, Sequence, StreamId, Term};
use crate::runtime::Directory;

const RAFT: u8 = 0;
const ASK: u8 = 1;
const REFUSED: u8 = 2;
/// A longer record of the Raft log is split into several journal entries.
const RECORD_BYTES_MAX: usize = 64 << 10;

/// What one node of the quorum sends to another.
pub type Letter = (NodeId, Vec<u8>);

/// Who asked for an entry: `id` is unique in the life of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Origin {
    node: NodeId,
    id: u64,
}

/// A command of this node that is not answered.
struct Open {
    token: ProposalToken,
    command: Command,
    /// The term whose leader was asked.
    asked_in: Option<u64>,
    /// The ids under which it was sent, the present one last. A success under any of them settles
    /// it, but a refusal only under the last: a later request may be accepted after an earlier one
    /// was refused.
    sent_as: Vec<u64>,
}

/// A refusal that holds once everything it rests on is applied.
struct Refused {
    version: u64,
    origin: Origin,
}

/// A step of the quorum on its way to the disk.
struct Unkept {
    number: u64,
    /// None: it waits for room in the journal.
    group: Option<Sequence>,
    /// The parts of its record that are not staged yet.
    records: VecDeque<Vec<u8>>,
}

/// The quorum, what it has decided, and what this node wants of it.
pub struct QuorumLog {
    own: NodeId,
    quorum: Quorum,
    /// Everything that is decided and applied here.
    archive: MetadataLog,
    /// For the leader: what will be once all that it has proposed is decided.
    ahead: Option<Metadata>,
    /// Decided, and not yet in the archive.
    decided: VecDeque<Agreed>,
    /// The term of the last entry that is applied here: whatever earlier leaders decided is known.
    settled_term: u64,
    /// Commands that came while this leader could not decide.
    early: Vec<(Origin, Command)>,
    open: BTreeMap<u64, Open>,
    next_id: u64,
    refused: Vec<Refused>,
    unkept: VecDeque<Unkept>,
    /// The quorum's stream.
    next: Index,
    records_bytes: u64,
    /// The stream has records of a former place in the quorum, readable or not.
    has_past: bool,
    /// Something was decided that only a newer version understands.
    is_outdated: bool,
    letters: Vec<Letter>,
    settled: Vec<Settlement>,
    is_replaced: bool,
    /// Planted by a test: what was on its way over a lost link is not asked again.
    #[cfg(test)]
    asks_once: bool,
}

impl QuorumLog {
    /// Goes on where this node was before. Err: it has no place in a quorum.
    pub fn open(
        own: NodeId,
        mut archive: MetadataLog,
        journal: &mut Journal,
        directory: &mut dyn Directory,
        seed: u64,
    ) -> Result<Result<Self, MetadataLog>, MetadataError> {
        let Some((first, end)) = journal.range(StreamId::QUORUM) else {
            return Ok(Err(archive));
        };
        let slices = match journal.read_at_boot(directory, StreamId::QUORUM, first) {
            Ok(slices) => slices,
            Err(error) => {
                // A lost vote could be given twice.
                tracing::error!(
                    ?error,
                    "this node's votes are damaged: the others take it in again"
                );
                return Ok(Err(archive));
            }
        };
        let records: Vec<&[u8]> = slices.iter().map(|slice| &slice.payload[..]).collect();
        let version = archive.metadata().version();
        let Some(quorum) = Quorum::restored(own, &records, version) else {
            let belongs = Belonging::judge(own, &archive, Standing::of(&records));
            archive.belongs = Some(match belongs {
                // It stopped after it had taken the metadata over, and before it had noted so.
                Belonging::Strayed if !archive.has_changes() => Belonging::Shared,
                belongs => belongs,
            });
            return Ok(Err(archive));
        };
        let bytes = records.iter().map(|record| record.len() as u64).sum();
        let mut log = Self::new(own, quorum, archive, seed);
        (log.next, log.records_bytes) = (end, bytes);
        Ok(Ok(log))
    }

    /// This node begins a cluster of its own, with the metadata that it has. Others join it.
    pub fn found(
        own: NodeId,
        mut archive: MetadataLog,
        cluster_id: &str,
        journal: &mut Journal,
        seed: u64,
    ) -> Result<Self, JournalError> {
        if archive.metadata().version() == 0 {
            let cluster_id = cluster_id.into();
            let kind = ChangeKind::ClusterNamed { cluster_id };
            archive.follow(journal, &Change { version: 1, kind })?;
        }
        let (quorum, record) = Quorum::found(own, archive.metadata().version());
        let mut log = Self::new(own, quorum, archive, seed);
        log.follow_past(journal);
        log.stage(journal, &record)?;
        Ok(log)
    }

    /// This node has nothing, and waits to be taken in.
    pub fn join(own: NodeId, archive: MetadataLog, journal: &Journal, seed: u64) -> Self {
        let mut log = Self::new(own, Quorum::joining(own), archive, seed);
        log.follow_past(journal);
        log
    }

    fn new(own: NodeId, quorum: Quorum, archive: MetadataLog, seed: u64) -> Self {
        let settled_term = quorum.applied_term();
        Self {
            own,
            quorum,
            archive,
            ahead: None,
            decided: VecDeque::new(),
            settled_term,
            early: Vec::new(),
            open: BTreeMap::new(),
            // Of another process of this node, entries may still be on their way.
            next_id: seed & (u64::MAX >> 1),
            refused: Vec::new(),
            unkept: VecDeque::new(),
            next: Index(0),
            records_bytes: 0,
            has_past: false,
            is_outdated: false,
            letters: Vec::new(),
            settled: Vec::new(),
            is_replaced: false,
            #[cfg(test)]
            asks_once: false,
        }
    }

    /// What is decided and applied here.
    pub fn metadata(&self) -> &Metadata {
        self.archive.metadata()
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.quorum.leader()
    }

    pub fn leads(&self) -> bool {
        self.quorum.leads()
    }

    pub fn term(&self) -> u64 {
        self.quorum.term()
    }

    pub fn voters(&self) -> &Voters {
        self.quorum.voters()
    }

    /// How far a follower's entries reach, as the leader knows.
    pub fn reached(&self, follower: NodeId) -> Option<u64> {
        self.quorum.reached(follower)
    }

    /// The last entry here, decided or not.
    pub fn last(&self) -> u64 {
        self.quorum.last()
    }

    pub fn tick(&mut self) {
        self.quorum.tick();
    }

    pub fn change_voters(&mut self, change: VoterChange) -> bool {
        let Some(ahead) = &mut self.ahead else {
            return false;
        };
        let changed = self.quorum.propose_voters(change);
        if changed {
            // Its entry has the version that the next change would have had.
            let version = ahead.version() + 1;
            let kind = ChangeKind::QuorumMoved;
            ahead.apply_change(&Change { version, kind });
        }
        changed
    }

    pub fn hand_over(&mut self, to: NodeId) {
        self.quorum.hand_over(to);
    }

    /// This process of the leader has surely ended.
    pub fn leader_is_gone(&mut self, leader: NodeId) {
        self.quorum.leader_is_gone(leader);
    }

    /// There is a new link to this node: what was sent before may not have arrived. A command that
    /// it has heard twice is refused the second time, or changes nothing.
    pub fn link_began(&mut self, to: NodeId) {
        self.quorum.link_was_lost(to);
        self.quorum.greet();
        self.quorum.tell_term(to);
        #[cfg(test)]
        if self.asks_once {
            return;
        }
        // It may lead without this node's knowing it again yet.
        self.open.values_mut().for_each(|open| open.asked_in = None);
    }

    /// The answer comes from `settle`, whoever decides.
    pub fn propose(&mut self, command: &Command, token: ProposalToken) {
        self.next_id += 1;
        let open = Open {
            token,
            command: command.clone(),
            asked_in: None,
            sent_as: Vec::new(),
        };
        self.open.insert(self.next_id, open);
    }

    /// True for a leader that knows all that was decided before.
    pub fn decides(&self) -> bool {
        self.ahead.is_some()
    }

    /// The leader wants this itself, for what it sees of the others. If it does not lead any more,
    /// nothing comes of it: the next leader sees for itself. False: it changes nothing.
    pub fn decree(&mut self, command: &Command) -> bool {
        let may = self.ahead.as_ref().map(|ahead| ahead.decide(command));
        if !matches!(may, Some(Ok(_))) {
            return false;
        }
        self.next_id += 1;
        let (node, id) = (self.own, self.next_id);
        self.decide(Origin { node, id }, command);
        true
    }

    /// Another node of the cluster has written.
    pub fn hear(&mut self, from: NodeId, letter: &[u8]) -> Result<(), Odd> {
        let (kind, rest) = letter.split_first().ok_or(Odd::Malformed)?;
        let mut bytes = In(rest);
        match *kind {
            RAFT => self.quorum.hear(from, rest),
            ASK => {
                let id = bytes.u64().ok_or(Odd::Malformed)?;
                let origin = Origin { node: from, id };
                match serde_json::from_slice(bytes.0) {
                    Ok(command) => self.decide(origin, &command),
                    Err(_) => self.refuse_unknown(origin),
                }
                Ok(())
            }
            REFUSED => {
                let (id, version) = (bytes.u64(), bytes.u64());
                let (id, version) = id.zip(version).ok_or(Odd::Malformed)?;
                let node = self.own;
                let origin = Origin { node, id };
                self.refused.push(Refused { version, origin });
                Ok(())
            }
            _ => Err(Odd::Malformed),
        }
    }

    /// The leader decides. Of a node that does not lead any more nobody hears: the proposer asks
    /// the next one.
    fn decide(&mut self, origin: Origin, command: &Command) {
        let Some(ahead) = &mut self.ahead else {
            if self.quorum.leads() {
                self.early.push((origin, command.clone()));
            }
            return;
        };
        match ahead.decide(command) {
            Ok(change) => {
                let mut data = Out::default();
                data.u16(origin.node.0);
                data.u64(origin.id);
                data.0.extend_from_slice(&encode_change(&change));
                if self.quorum.propose(data.0) {
                    ahead.apply_change(&change);
                } else {
                    // It hands over. If nobody takes over, it goes on in the same term.
                    self.early.push((origin, command.clone()));
                }
            }
            Err(_) => {
                let version = ahead.version();
                self.refused.push(Refused { version, origin });
            }
        }
    }

    /// A node of a newer version asks for what this one does not know.
    fn refuse_unknown(&mut self, origin: Origin) {
        tracing::warn!(
            node = origin.node.0,
            "a node of a newer version wants a change of the metadata that this one does not know: \
             it is refused until this node runs the newer version, too"
        );
        if let Some(ahead) = &self.ahead {
            let version = ahead.version();
            self.refused.push(Refused { version, origin });
        }
    }

    /// This node can not follow the others: it is to end, and to be started in a newer version.
    fn note_outdated(&mut self, why: &'static str) {
        if !std::mem::replace(&mut self.is_outdated, true) {
            tracing::error!(
                why,
                "a change of the metadata can not be read: this node ends, and loses nothing"
            );
        }
    }

    /// Goes on with everything: call it whenever the journal has moved or something was heard.
    /// Returns what was decided, in order; settlements without a token are of other nodes.
    pub fn settle(&mut self, journal: &mut Journal) -> Vec<Settlement> {
        loop {
            self.note_kept(journal);
            self.apply(journal);
            self.lead_or_follow();
            self.ask();
            self.settle_refusals();
            if !self.step(journal) {
                break;
            }
        }
        let unsent = self.quorum.unsent();
        self.post(unsent);
        self.begin_records_anew(journal);
        // Its own proposals are none: this goes on with snapshots.
        let none = self.archive.settle(journal);
        debug_assert!(none.is_empty(), "{none:?}");
        std::mem::take(&mut self.settled)
    }

    /// True if the metadata came as a whole since the last call, and not as changes.
    pub fn take_replaced(&mut self) -> bool {
        std::mem::take(&mut self.is_replaced)
    }

    /// What is to be sent since the last call.
    pub fn letters(&mut self) -> Vec<Letter> {
        std::mem::take(&mut self.letters)
    }

    /// Takes one step of the quorum; false if there is none.
    fn step(&mut self, journal: &mut Journal) -> bool {
        if self.quorum.wants_snapshot() && self.decided.is_empty() {
            let data = snapshot::to_bytes(self.archive.metadata());
            self.quorum.offer_snapshot(data);
        }
        let Some(step) = self.quorum.step() else {
            return false;
        };
        self.post(step.messages);
        if let Some(snapshot) = step.snapshot
            && let Some(data) = snapshot.data
        {
            self.decided.clear();
            self.settled_term = snapshot.term;
            // The answers may be in it.
            self.open.values_mut().for_each(|open| open.asked_in = None);
            self.is_replaced = true;
            match snapshot::of_bytes(&data) {
                Ok(metadata) => self.archive.replace(metadata),
                Err(why) => self.note_outdated(why),
            }
        }
        self.decided.extend(step.committed);
        let parts = step.record.map(|it| split_record(it, RECORD_BYTES_MAX));
        self.unkept.push_back(Unkept {
            number: step.number,
            group: None,
            records: parts.unwrap_or_default().into(),
        });
        self.write(journal);
        true
    }

    /// Stages the records of steps, in their order; a snapshot must be whole before its record.
    fn write(&mut self, journal: &mut Journal) {
        let is_replacing = self.archive.is_replacing();
        let mut unkept = std::mem::take(&mut self.unkept);
        for step in unkept.iter_mut().filter(|step| step.group.is_none()) {
            let mut group = journal.flushed();
            while let Some(record) = step.records.front().filter(|_| !is_replacing)
                && let Ok(staged) = self.stage(journal, record)
            {
                group = staged;
                step.records.pop_front();
            }
            if !step.records.is_empty() {
                break;
            }
            step.group = Some(group);
        }
        self.unkept = unkept;
    }

    fn stage(&mut self, journal: &mut Journal, record: &[u8]) -> Result<Sequence, JournalError> {
        let placed = journal.stage(&Entry {
            stream: StreamId::QUORUM,
            first: self.next,
            term: Term(0),
            count: 1,
            time_max: -1,
            note: [0; 16],
            head: &[],
            body: record,
            body_sum: crc32c(record),
            flush_within: None,
        })?;
        self.next = Index(self.next.0 + 1);
        self.records_bytes += record.len() as u64;
        Ok(placed.group)
    }

    fn note_kept(&mut self, journal: &mut Journal) {
        self.write(journal);
        let flushed = journal.flushed();
        let is_kept = |step: &mut Unkept| step.group.is_some_and(|group| group <= flushed);
        while let Some(step) = self.unkept.pop_front_if(|step| is_kept(step)) {
            let messages = self.quorum.kept(step.number);
            self.post(messages);
        }
    }

    fn post(&mut self, messages: Vec<Letter>) {
        let letters = messages.into_iter().map(|(to, message)| {
            let mut letter = vec![RAFT];
            letter.extend_from_slice(&message);
            (to, letter)
        });
        self.letters.extend(letters);
    }

    /// Follows what is decided, and tells whom it concerns.
    fn apply(&mut self, journal: &mut Journal) {
        // A start must find the entries of the quorum before what was made of them.
        let is_written = self.unkept.iter().all(|step| step.group.is_some());
        if self.archive.is_replacing() || !is_written {
            return;
        }
        while let Some(agreed) = self.decided.front() {
            let (origin, change) = match read(agreed, self.archive.metadata()) {
                Ok(read) => read,
                Err(why) => return self.note_outdated(why),
            };
            // It is decided; only the archive has no room yet.
            if self.archive.follow(journal, &change).is_err() {
                return;
            }
            self.settled_term = agreed.term;
            self.decided.pop_front();
            let own = origin.filter(|origin| origin.node == self.own);
            let open = own.and_then(|origin| self.take_open(origin.id));
            self.settled.push(Settlement {
                token: open.map(|open| open.token),
                outcome: Ok(change),
            });
        }
    }

    /// A new leader decides once it has applied all that was decided before.
    fn lead_or_follow(&mut self) {
        let is_settled = self.quorum.last() == self.archive.metadata().version();
        let may = self.decided.is_empty() && self.quorum.may_decide() && is_settled;
        match (&self.ahead, may) {
            (None, true) if self.settled_term == self.quorum.term() => {
                self.ahead = Some(self.archive.metadata().clone());
            }
            _ if !self.quorum.leads() => {
                if self.ahead.take().is_some() {
                    // They may rest on changes that are never decided. The next leader is asked.
                    self.refused.clear();
                }
                self.early.clear();
            }
            _ => {}
        }
        if self.ahead.is_some() {
            for (origin, command) in std::mem::take(&mut self.early) {
                self.decide(origin, &command);
            }
        }
    }

    /// The journal has failed: nothing that waits is answered by this node.
    pub fn abandon(&mut self) -> Vec<ProposalToken> {
        let open = std::mem::take(&mut self.open);
        open.into_values().map(|open| open.token).collect()
    }
}

/// The change that an entry speaks of, given the state before it, and who asked for it.
fn read(agreed: &Agreed, before: &Metadata) -> Result<(Option<Origin>, Change), &'static str> {
    let Some(data) = &agreed.data else {
        let version = agreed.index;
        let kind = ChangeKind::QuorumMoved;
        return Ok((None, Change { version, kind }));
    };
    let mut bytes = In(data);
    let origin = bytes
        .u16()
        .zip(bytes.u64())
        .ok_or("the entry is too short")?;
    let Logged::Change(record) = decode(bytes.0)? else {
        return Err("the entry is no change");
    };
    let change = change_of(record, before)?;
    if change.version != agreed.index || change.version != before.version() + 1 {
        return Err("the entry is of another version");
    }
    let (node, id) = (NodeId(origin.0), origin.1);
    Ok((Some(Origin { node, id }), change))
}

#[path = "quorum_asks.rs"]
mod asks;
#[path = "quorum_lost.rs"]
mod lost;
#[path = "quorum_recover.rs"]
mod recover;
#[path = "quorum_refused.rs"]
mod refused;

#[cfg(test)]
#[path = "quorum_log_tests.rs"]
mod tests;
