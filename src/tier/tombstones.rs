//! Deletes the objects of topics that are deleted or no longer tiered.
//!
//! A prefix is emptied twice, an hour apart, because a leader that has not yet learnt of the change
//! may still upload. Its tombstone is removed after that. A new process begins with the first time.

use std::collections::BTreeMap;

use super::store::{Kind, Purpose, Response, unexpected_output};
use super::tiering::{Context, Tiering};
use thalweg_base::{Span, Ticks};
use thalweg_cluster::TierCommand;
use thalweg_log::TierId;
use thalweg_runtime::store::{StoreOp, StoreOutput};

const SECOND_PASS_DELAY: Span = Span::seconds(3_600);
/// The objects that are listed and deleted at a time.
const LISTED_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub(super) struct Tombstones {
    /// When each prefix was first found empty.
    emptied_at: BTreeMap<TierId, Ticks>,
    /// The prefix that is being emptied, and since when.
    current: Option<(TierId, Ticks)>,
    is_listing: bool,
    /// The prefix that the last listing has found empty, until the next one is selected.
    emptied: Option<TierId>,
}

impl Tiering {
    /// Selects the first prefix that is due, among those that sort after `after`.
    fn select_tombstone(&mut self, context: &Context<'_>, after: Option<TierId>) {
        let (state, all) = (&mut self.tombstones, &context.metadata.tiers().tombstones);
        let is_due = |id: &&TierId| {
            let emptied_at = state.emptied_at.get(id);
            emptied_at.is_none_or(|at| context.now.since(*at) >= SECOND_PASS_DELAY)
        };
        let mut later = match after {
            Some(after) => all.range(after..),
            None => all.range(..),
        };
        let next = later.find(|id| Some(**id) != after && is_due(id));
        state.current = next.map(|id| (*id, context.now));
    }

    pub(super) fn tick_tombstones(&mut self, context: &Context<'_>) {
        let all = &context.metadata.tiers().tombstones;
        self.tombstones.emptied_at.retain(|id, _| all.contains(id));
        if self.tombstones.current.is_none() {
            self.select_tombstone(context, None);
        }
    }

    pub(super) fn advance_tombstones(&mut self, context: &Context<'_>) {
        if let Some(emptied) = self.tombstones.emptied.take() {
            self.select_tombstone(context, Some(emptied));
        }
        let state = &mut self.tombstones;
        let Some((id, since)) = state.current.filter(|_| !state.is_listing) else {
            return;
        };
        if !self.settings.maintains_bucket || !context.metadata.tiers().tombstones.contains(&id) {
            state.current = None;
            return;
        }
        // In another bucket the prefix would seem to be empty.
        let is_deleting = self.deletions.obsolete.len() + self.store.in_flight(Kind::Delete) > 0;
        if is_deleting
            || !self.identity.is_verified_since(since)
            || !self.store.may_start(Kind::List, context.now)
        {
            return;
        }
        state.is_listing = true;
        let op = StoreOp::List {
            prefix: id.to_string(),
            count_max: LISTED_MAX,
        };
        let parse = |output| match output {
            StoreOutput::Listing(it) => Ok(Response::Keys(it.into_iter().map(|it| it.0).collect())),
            _ => Err(unexpected_output()),
        };
        (self.store).start_parsed(Purpose::ListTombstone(id), op, context.now, parse);
    }

    pub(super) fn on_tombstone_listed(&mut self, id: TierId, listed: Option<Response>, now: Ticks) {
        let state = &mut self.tombstones;
        state.is_listing = false;
        match listed {
            Some(Response::Keys(keys)) if keys.is_empty() => {
                state.emptied = Some(id);
                let first_pass = *state.emptied_at.entry(id).or_insert(now);
                if now.since(first_pass) >= SECOND_PASS_DELAY {
                    self.output.commands.push(TierCommand::RemoveTombstone(id));
                }
            }
            Some(Response::Keys(keys)) => self.deletions.obsolete.extend(keys),
            _ => {}
        }
    }
}
