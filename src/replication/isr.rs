//! The leader's decisions about a set: when its high watermark advances, and when the controller is
//! asked to expand or shrink its ISR.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::frame::Frame;
use super::leading::{LeaderState, Phase};
use super::replicator::{IsrChange, Link, Replicator, Role, ShardStorage};
use crate::base::{NodeId, Now, Span, Ticks, is_planted};
use crate::cluster::SetId;
use crate::journal::CopyNumber;
use crate::log::SetNumber;

/// A follower whose link has been down for this long is removed from the ISR.
const LINK_LOST_MAX: Span = Span::millis(100);
/// A leader that has reached no follower for this long lets another replica try.
const ISOLATION_MAX: Span = Span::seconds(3);

impl Replicator {
    /// Advances the high watermark of each set that is led here, and proposes followers that have
    /// caught up for the ISR.
    pub(super) fn commit(&mut self, seat: &mut ShardStorage<'_>) {
        let flushed = seat.journal.flushed();
        let sent_counts = planted!(self, SentCounts);
        let passes_mark = planted!(self, MarkPassedOver);
        let forgets_entrant = planted!(self, EntrantForgotten);
        for (id, role) in &mut self.roles {
            let Role::Leads(led) = role else { continue };
            // Most sets have no partitions, and this runs in every turn.
            if !led.has_partitions && led.set.is_whole() {
                continue;
            }
            for (node, Link { sending, .. }) in &self.links {
                let reached = if sent_counts {
                    sending.sent
                } else {
                    sending.reached()
                };
                if let Some(Phase::Live(mark)) = sending.sets.get(id)
                    && (reached >= *mark || passes_mark)
                {
                    let known = led.reached.entry(*node).or_default();
                    *known = reached.max(*known);
                }
            }
            if led.commit(flushed) {
                seat.partitions.commit_set(SetNumber(id.0), led.committed);
            }
            if led.set.is_relaxed {
                let followers = led.awaited_followers();
                let copies = followers.map(|node| buffered(&self.links, *node, *id));
                let own = seat
                    .journal
                    .stored_copy()
                    .min(seat.partitions.last_led_copy());
                if led.commit_copies(copies.fold(own, CopyNumber::min)) {
                    seat.partitions
                        .commit_copies(SetNumber(id.0), led.committed_copy);
                }
            }
            let enters = |node: &&NodeId| {
                let is_in = led.set.is_in_sync(**node) || led.entering.contains(node);
                !is_in && !self.leaving.contains(node) && has_caught_up(led, &self.links, **node)
            };
            let next = led.set.nodes.iter().find(enters).copied();
            if let Some(node) = next
                && let Some(version) = led.begin_proposal()
            {
                if !forgets_entrant {
                    led.entering.insert(node);
                }
                let set = *id;
                self.proposals.push(IsrChange::Enter { set, version, node });
            }
        }
    }

    /// The controller has refused a proposal. `tick` makes it again if its reason remains.
    pub fn refused(&mut self, change: IsrChange) {
        let (IsrChange::Enter { set, .. }
        | IsrChange::Leave { set, .. }
        | IsrChange::Distrust { set, .. }
        | IsrChange::Resign { set, .. }) = change;
        let Some(Role::Leads(led)) = self.roles.get_mut(&set) else {
            return;
        };
        match change {
            IsrChange::Enter { version, node, .. } if version == led.set.version => {
                led.is_refused = true;
                led.entering.remove(&node);
            }
            IsrChange::Leave { version, .. } if version == led.set.version => led.is_refused = true,
            IsrChange::Resign { epoch, .. } if epoch == led.set.epoch => led.is_refused = true,
            _ => {}
        }
    }

    /// Called several times a second. Shrinks ISRs, repeats comparisons that came to nothing, and
    /// tells followers what is committed.
    pub fn tick(&mut self, now: Now) {
        self.inputs += 1;
        let is_due = self.resting.is_due(now.ticks);
        let mut begins = Vec::new();
        let mut roles = std::mem::take(&mut self.roles);
        for (id, role) in &mut roles {
            let Role::Leads(led) = role else { continue };
            if std::mem::take(&mut led.is_refused) {
                led.asked = None;
            }
            let set = led.set.clone();
            for node in set
                .nodes
                .iter()
                .copied()
                .filter(|it| Some(*it) != set.leader)
            {
                let link = self.links.get(&node).filter(|link| link.is_up);
                let is_idle = link.is_some_and(|link| !link.sending.sets.contains_key(id));
                if is_idle && (is_due || !self.resting.contains(node)) {
                    begins.push((*id, node));
                }
                self.check_follower(led, node, now.ticks);
            }
            self.resign_if_isolated(led, now.ticks);
        }
        self.roles = roles;
        for (set, node) in begins {
            self.begin(set, node);
        }
    }

    fn check_follower(&mut self, led: &mut LeaderState, node: NodeId, now: Ticks) {
        let (set, epoch, group) = (led.set.id, led.set.epoch, led.committed);
        let is_live = is_live(&self.links, node, set);
        let is_available = self.live.contains(&node) && !self.leaving.contains(&node);
        led.track_rejoining(node, is_live && is_available, now);
        if is_live {
            led.unready.remove(&node);
            if led.told.insert(node, group) != Some(group) {
                self.out
                    .push((node, Frame::Committed { set, epoch, group }));
            }
        } else {
            led.unready.entry(node).or_insert(now);
        }
        if !led.set.may_lead(node) || has_caught_up(led, &self.links, node) {
            led.incomplete.remove(&node);
        }
        let unready = led.unready.get(&node).copied();
        let is_late = self
            .links
            .get(&node)
            .is_none_or(|it| is_late(it, unready, now));
        // A leader whose own journal takes nothing gains nothing by a smaller ISR.
        let holds_up = is_late && led.set.is_in_sync(node) && !self.resting.contains(self.own);
        if holds_up || led.incomplete.contains(&node) {
            let change = led.propose_shrink(node);
            if change.is_some() && planted!(self, LeaverForgotten) {
                Arc::make_mut(&mut led.set).in_sync.retain(|it| *it != node);
            }
            self.proposals.extend(change);
        }
    }

    /// A leader may reach the controller but none of its followers. If those are alive and enough
    /// to commit, one that is eligible is to lead (KIP-966). This replica stays eligible.
    fn resign_if_isolated(&mut self, led: &mut LeaderState, now: Ticks) {
        let set = &led.set;
        let others = set
            .nodes
            .iter()
            .filter(|it| **it != self.own && self.live.contains(it));
        let is_linked = |node: &NodeId| self.links.get(node).is_some_and(|link| link.is_up);
        let is_isolated = !set.has_minimum()
            && others.clone().count() >= usize::from(set.minimum())
            && others.clone().any(|node| set.may_lead(*node))
            && !others.clone().any(is_linked);
        led.isolated_since = is_isolated.then(|| led.isolated_since.unwrap_or(now));
        if led
            .isolated_since
            .is_some_and(|since| now.since(since) >= ISOLATION_MAX)
        {
            self.proposals.extend(led.propose_shrink(self.own));
        }
    }
}

/// True if the follower is sent every new entry of the set.
fn is_live(links: &BTreeMap<NodeId, Link>, node: NodeId, set: SetId) -> bool {
    let phase = links
        .get(&node)
        .and_then(|link| link.sending.sets.get(&set));
    matches!(phase, Some(Phase::Live(_)))
}

/// As `Sending::buffered`.
fn buffered(links: &BTreeMap<NodeId, Link>, node: NodeId, set: SetId) -> CopyNumber {
    let link = links.get(&node);
    link.map_or(CopyNumber(0), |link| link.sending.buffered(set))
}

/// True if the follower has everything up to the high watermark.
fn has_caught_up(led: &LeaderState, links: &BTreeMap<NodeId, Link>, node: NodeId) -> bool {
    let reached = led.reached.get(&node);
    let has_copies = buffered(links, node, led.set.id) >= led.committed_copy
        || is_planted("an entrant lacks copies");
    reached.is_some_and(|it| *it >= led.committed) && has_copies && is_live(links, node, led.set.id)
}

/// True if a follower has held up its set for too long. `unready`: since when it is being compared
/// or is catching up.
fn is_late(link: &Link, unready: Option<Ticks>, now: Ticks) -> bool {
    if link.is_up {
        link.sending.is_late(unready, now)
    } else {
        now.since(link.since) >= LINK_LOST_MAX
    }
}
