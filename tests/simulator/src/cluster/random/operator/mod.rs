//! An operator who makes mistakes, and whose cluster has a long history.
//!
//! `commands` sends admin requests to any node during all faults, and checks their deadlines. The
//! other modules have procedures. Each begins in a healthy cluster, has topics of its own, draws
//! its nodes, sizes and waits, and heals the cluster again. `tools` has what they share.

pub mod acks_one;
pub mod backups;
pub mod clean_stops;
pub mod cleanup;
pub mod commands;
pub mod coordinator;
pub mod dead_leader;
pub mod deposed;
pub mod disks;
pub mod disputed_tail;
pub mod elections;
pub mod history;
pub mod shrink;
pub mod status;
pub mod stranded;
mod tools;

use super::features::Feature;
use super::run::{DAMAGE_BEGINS, Run};
use thalweg_base::random::Random;

pub use acks_one::AcksOneWriter;
pub use commands::Commands;

/// The prefix of the operator's topics. The workload does not use them.
pub const TOPIC_PREFIX: &str = "operator-";

/// A procedure returns `None` if the run cannot go on.
type Procedure = fn(&mut Run, &mut Random) -> Option<()>;

/// The procedures that run under the workload, which must lose nothing by them.
const UNDER_LOAD: &[(Feature, Procedure)] = &[
    (Feature::Commands, Run::command_a_cut_off_node),
    (Feature::StrandedBatches, Run::strand_batches),
    (Feature::LeaderChanges, Run::change_leaders_without_faults),
];

/// The procedures that may damage disks or lose partitions of the workload. They come after all
/// other checks. The last three leave a cluster that the others do not expect.
const FINAL: &[(Feature, Procedure)] = &[
    (Feature::CleanStops, Run::shut_down_relaxed_replicas),
    (Feature::DisputedTail, Run::return_with_another_tail),
    (Feature::DisputedTail, Run::replace_running_leader),
    (Feature::CleanupConfigs, Run::change_cleanup_configs),
    (
        Feature::ThrottledMove,
        Run::restart_target_of_throttled_move,
    ),
    (Feature::CutOffCoordinator, Run::cut_off_coordinator),
    (Feature::LongHistory, Run::outlive_many_epochs),
    (Feature::HiddenFault, Run::check_status_during_fault),
    (Feature::ScatteredElection, Run::elect_scattered_partitions),
    (Feature::DeposedLeader, Run::depose_compacted_leader),
    (Feature::EmptyDirectory, Run::start_on_empty_directory),
    (Feature::OldDirectory, Run::start_leader_on_backup),
    (Feature::DeadLeader, Run::return_to_dead_leader),
    (Feature::ReplacedMachine, Run::replace_machine),
    (Feature::ShrinkToTwo, Run::shrink_to_two_nodes),
    (Feature::Recovery, Run::recover_from_one_node),
    (Feature::RestoredVoter, Run::start_only_voter_on_backup),
];

/// The events that a long range of seeds must reach.
pub const EVENTS: &[&[&str]] = &[
    acks_one::EVENTS,
    backups::EVENTS,
    clean_stops::EVENTS,
    cleanup::EVENTS,
    commands::EVENTS,
    coordinator::EVENTS,
    dead_leader::EVENTS,
    deposed::EVENTS,
    disks::EVENTS,
    disputed_tail::EVENTS,
    elections::EVENTS,
    history::EVENTS,
    shrink::EVENTS,
    status::EVENTS,
];

impl Run {
    pub fn operate_under_load(&mut self) -> Option<()> {
        self.operate(UNDER_LOAD)
    }

    pub fn has_final_procedure(&self) -> bool {
        FINAL.iter().any(|(it, _)| self.sim.scenario.has(*it))
    }

    /// Stops all other clients, and runs the final procedures.
    pub fn operate_finally(&mut self) -> Option<()> {
        (self.may_connect, self.members, self.metrics) = (false, None, None);
        tracing::info!("{DAMAGE_BEGINS}");
        self.operate(FINAL)
    }

    fn operate(&mut self, procedures: &[(Feature, Procedure)]) -> Option<()> {
        for (feature, procedure) in procedures {
            if let Some(mut random) = self.sim.scenario.stream_of(*feature) {
                self.sim
                    .event("operator: procedure", format_args!("{feature:?}"));
                procedure(self, &mut random)?;
                self.heal()?;
            }
        }
        Some(())
    }
}
