//! The controller's timeouts: how long fencing, elections and the deletion of replica sets wait.
//!
//! They are not part of the metadata. A new controller starts them again.

use std::collections::{BTreeMap, BTreeSet};

use super::command::Command;
use super::metadata::Metadata;
use super::replicas::{SetId, SetKind};
use thalweg_base::liveness::{FENCING_DELAY_MAX, REPORTS_WAIT, REPORTS_WAIT_MAX};
use thalweg_base::scale::sweep_interval;
use thalweg_base::{Span, Ticks};

/// The interval between scans for unused sets. A set is deleted when two consecutive scans find it,
/// which spares a set that was just prepared for a topic.
const SWEEP_INTERVAL: Span = Span::seconds(30);

/// The controller's running timers.
#[derive(Debug, Default)]
pub struct Timeouts {
    fencing_delayed_since: Option<Ticks>,
    /// For each leaderless set, the time of the first log report from an ELR member.
    reported_since: BTreeMap<SetId, Ticks>,
    /// The number of live nodes at the last check, and the time at which it last rose.
    live_nodes: usize,
    node_returned: Ticks,
    swept: Option<Ticks>,
    /// The sets that were unused at the last sweep.
    unused: BTreeSet<SetId>,
}

impl Timeouts {
    /// Returns true if fencing must wait. `is_undecided`: some nodes are due to be fenced, and
    /// others may be dead, too. Replicas that fail together must leave the ISR together: the first
    /// would otherwise lose its eligibility, though nothing was committed without it.
    pub fn delays_fencing(&mut self, is_undecided: bool, now: Ticks) -> bool {
        if !is_undecided {
            self.fencing_delayed_since = None;
            return false;
        }
        now.since(*self.fencing_delayed_since.get_or_insert(now)) < FENCING_DELAY_MAX
    }

    /// Returns the election for sets that have waited long enough for their eligible replicas.
    pub fn overdue_election(&mut self, metadata: &Metadata, now: Ticks) -> Option<Command> {
        let live = metadata.nodes().filter(|(node, _)| metadata.is_live(*node));
        let live = live.count();
        if std::mem::replace(&mut self.live_nodes, live) < live {
            self.node_returned = now;
        }
        let before = std::mem::take(&mut self.reported_since);
        let mut overdue = Vec::new();
        for set in metadata.sets().filter(|set| set.leader.is_none()) {
            // In a relaxed set the missing replica may be the only one with all committed records.
            if set.is_relaxed || set.reported_eligible().is_empty() {
                continue;
            }
            let since = before.get(&set.id).copied().unwrap_or(now);
            self.reported_since.insert(set.id, since);
            let is_quiet = now.since(since.max(self.node_returned)) >= REPORTS_WAIT;
            if is_quiet || now.since(since) >= REPORTS_WAIT_MAX {
                overdue.push(set.id);
            }
        }
        (!overdue.is_empty()).then_some(Command::ElectReported { overdue })
    }

    /// Returns the deletion of sets that have been unused for a while. `usual` is as for
    /// `Metadata::unused_sets`.
    pub fn sweep(
        &mut self,
        metadata: &Metadata,
        usual: &[(u16, SetKind)],
        now: Ticks,
    ) -> Option<Command> {
        let interval = sweep_interval().unwrap_or(SWEEP_INTERVAL);
        if self.swept.is_some_and(|at| now.since(at) < interval) {
            return None;
        }
        self.swept = Some(now);
        let before = std::mem::replace(&mut self.unused, metadata.unused_sets(usual));
        let sets: Vec<SetId> = before.intersection(&self.unused).copied().collect();
        (!sets.is_empty()).then_some(Command::DeleteSets { sets })
    }
}
