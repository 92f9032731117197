//! Deletes the objects of topics that are deleted or no longer tiered.
//!
//! A prefix is emptied twice, an hour apart, because a leader that has not yet learnt of the change
//! may still upload. Its tombstone is removed after that. A new process begins with the first time.
//! A prefix whose objects stay is tried again later, and holds up no other.

use std::collections::BTreeMap;
use std::ops::Range;

use super::identity::Verdict;
use super::key::Object;
use super::store::{Kind, Purpose, Response, unexpected_output};
use super::tiering::{Context, Tiering};
use thalweg_base::{Span, Ticks};
use thalweg_cluster::TierCommand;
use thalweg_log::TierId;
use thalweg_runtime::store::{StoreOp, StoreOutput};

const SECOND_PASS_DELAY: Span = Span::seconds(3_600);
/// The objects that are listed and deleted at a time.
const LISTED_MAX: usize = 1_000;
/// The refused deletes after which a pass gives way to the next prefix.
const FAILURES_MAX: u32 = 16;
/// The wait after a failed pass grows in these steps, and stays within the time for which a
/// failure is reported.
const RETRY_WAIT_STEP: Span = Span::seconds(4);
const RETRY_WAIT_MAX: Span = Span::seconds(20);

#[derive(Debug, Default)]
pub(super) struct Tombstones {
    progress: BTreeMap<TierId, Progress>,
    pass: Option<Pass>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// When the prefix was first found empty.
    emptied_at: Option<Ticks>,
    /// The earliest start of the next pass.
    due_at: Ticks,
    /// The wait after the last pass, if that has failed.
    retry_wait: Option<Span>,
}

/// The emptying of one prefix.
#[derive(Debug)]
struct Pass {
    id: TierId,
    step: Step,
    is_retry: bool,
    in_flight: usize,
    failures: u32,
    /// The lowest key of the last listing. If the next has it too, its deletion had no effect.
    lowest_key: Option<String>,
}

#[derive(Debug)]
enum Step {
    /// The prefix is to be listed, since that time.
    List(Ticks),
    Delete(Vec<String>),
    /// A listing during that time had no object. In another bucket, none has.
    Verify(Range<Ticks>),
}

impl Tombstones {
    pub fn on_listed(&mut self, listed: Option<Response>, during: Range<Ticks>) {
        let pass = self.pass.as_mut().expect("it awaits the listing");
        pass.in_flight -= 1;
        let Some(Response::Keys(keys, is_complete)) = listed else {
            pass.failures = FAILURES_MAX;
            return;
        };
        let lowest = keys.iter().min().cloned();
        if lowest.is_none() && is_complete {
            pass.step = Step::Verify(during);
            return;
        }
        let is_stuck = lowest.is_none() || lowest == pass.lowest_key;
        pass.failures += u32::from(is_stuck);
        (pass.step, pass.lowest_key) = (Step::Delete(keys), lowest);
    }

    pub fn on_deleted(&mut self, is_deleted: bool) {
        let pass = self.pass.as_mut().expect("it awaits the delete");
        pass.in_flight -= 1;
        pass.failures += u32::from(!is_deleted);
    }

    /// Begins a pass over the first prefix that is due, among those that sort after `after`.
    fn begin_pass(&mut self, context: &Context<'_>, after: Option<TierId>) {
        let all = context.metadata.tiers().tombstones.iter().copied();
        let mut later = all.filter(|id| Some(*id) > after);
        let progress = |id: &TierId| self.progress.get(id).copied().unwrap_or_default();
        let next = later.find(|id| progress(id).due_at <= context.now);
        self.pass = next.map(|id| Pass {
            id,
            step: Step::List(context.now),
            is_retry: progress(&id).retry_wait.is_some(),
            in_flight: 0,
            failures: 0,
            lowest_key: None,
        });
    }
}

impl Tiering {
    pub(super) fn tick_tombstones(&mut self, context: &Context<'_>) {
        let all = &context.metadata.tiers().tombstones;
        self.tombstones.progress.retain(|id, _| all.contains(id));
        if self.tombstones.pass.is_none() && self.empties_prefixes() {
            self.tombstones.begin_pass(context, None);
        }
    }

    fn empties_prefixes(&self) -> bool {
        self.settings.maintains_bucket && !self.settings.is_read_only
    }

    pub(super) fn advance_tombstones(&mut self, context: &mut Context<'_>) {
        while let Some(mut pass) = self.tombstones.pass.take() {
            let exists = context.metadata.tiers().tombstones.contains(&pass.id);
            if !(exists && self.empties_prefixes()) {
                self.tombstones.pass = Some(pass).filter(|it| it.in_flight > 0);
                return;
            }
            let Some(is_empty) = self.continue_pass(&mut pass, context) else {
                self.tombstones.pass = Some(pass);
                return;
            };
            self.end_pass(pass.id, is_empty, context.now);
            self.tombstones.begin_pass(context, Some(pass.id));
        }
    }

    /// Starts the next requests of a pass. Once it has ended, returns whether the prefix is empty.
    fn continue_pass(&mut self, pass: &mut Pass, context: &mut Context<'_>) -> Option<bool> {
        let now = context.now;
        if let Step::Delete(keys) = &mut pass.step {
            while !keys.is_empty() && pass.failures < FAILURES_MAX {
                if !self.may_write(Kind::Delete.lane(pass.is_retry), now) {
                    return None;
                }
                // In a fixed order, the refused objects could keep all others.
                let key = keys.swap_remove(context.random.below(keys.len() as u64) as usize);
                let purpose = (Purpose::DeleteOfTombstone, pass.is_retry);
                self.store.start(purpose, StoreOp::Delete { key }, now);
                pass.in_flight += 1;
            }
            if pass.in_flight == 0 {
                pass.step = Step::List(now);
            }
        }
        match &pass.step {
            _ if pass.in_flight > 0 => None,
            _ if pass.failures > 0 => Some(false),
            Step::Verify(during) => match self.identity.verdict(during.clone()) {
                Verdict::Pending => None,
                verdict => Some(verdict == Verdict::Own),
            },
            Step::List(since) if self.identity.is_verified_since(*since) => {
                self.list_tombstone(pass, now);
                None
            }
            Step::List(_) | Step::Delete(_) => None,
        }
    }

    fn list_tombstone(&mut self, pass: &mut Pass, now: Ticks) {
        if !self.store.may_start(Kind::List.lane(pass.is_retry), now) {
            return;
        }
        let op = StoreOp::List {
            prefix: pass.id.to_string(),
            count_max: LISTED_MAX,
        };
        let parse = |output| {
            let StoreOutput::Listing(listed) = output else {
                return Err(unexpected_output());
            };
            let is_complete = listed.len() < LISTED_MAX;
            // Other keys, such as the folder objects of a copying tool, are not ours to delete.
            let parsed = (listed.into_iter()).filter(|it| Object::parse(&it.0, it.1).is_some());
            Ok(Response::Keys(parsed.map(|it| it.0).collect(), is_complete))
        };
        (self.store).start_parsed((Purpose::ListTombstone, pass.is_retry), op, now, parse);
        pass.in_flight += 1;
    }

    fn end_pass(&mut self, id: TierId, is_empty: bool, now: Ticks) {
        let progress = self.tombstones.progress.entry(id).or_default();
        if !is_empty {
            let wait = Span(progress.retry_wait.map_or(0, |it| it.0) + RETRY_WAIT_STEP.0);
            let wait = wait.min(RETRY_WAIT_MAX);
            (progress.due_at, progress.retry_wait) = (now + wait, Some(wait));
            return;
        }
        progress.retry_wait = None;
        progress.due_at = *progress.emptied_at.get_or_insert(now) + SECOND_PASS_DELAY;
        if progress.due_at <= now {
            self.output.commands.push(TierCommand::RemoveTombstone(id));
        }
    }
}
