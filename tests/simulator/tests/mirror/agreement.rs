//! Checks that `check`, `status`, `verify`, `move-group --all` and `promote --all` judge the same
//! clusters alike.

use super::admin::Admin;
use super::client::Client;
use super::consumers::committed_offsets;
use super::ledger::{ORDERS, TEMPORARY};
use super::operator::Operator;
use super::resets::{commit, delete_offsets};
use super::run::{GROUPS, Run};
use super::world::{NEW, OLD};
use thalweg_base::Span;
use thalweg_mirror::MoveOptions;

pub const ALL_ACCEPT: &str = "check: all commands accept";
pub const ALL_REFUSE: &str = "check: all commands refuse";
const DISAGREE: &str = "the commands judge by different rules";

impl Operator {
    /// Runs the commands while nothing is written, and returns the refusal of `promote`.
    pub async fn check_agreement(&self) -> Option<String> {
        let report = self.check().await.expect("there are no faults");
        let status = self.status(true).await.expect("there are no faults");
        let verified = self.verify(&[]).await.expect("there are no faults");
        if report.problems.is_empty() && !self.options.skips_groups {
            self.check_moves(&report.warnings).await;
        }
        let promoted = self.promote(&[]).await;
        let succeeds = promoted
            .as_ref()
            .is_ok_and(|all| all.iter().all(|it| !it.has_later_writes));
        let verdicts = [
            report.problems.is_empty(),
            status.is_caught_up(),
            verified.is_equal(),
        ];
        let refusal = promoted.err().map(|it| it.message);
        let problems = report.problems.join("\n");
        let mut lines = refusal.iter().flat_map(|it| it.lines());
        if verdicts != [succeeds; 3] || !lines.all(|it| problems.contains(it)) {
            let detail = format!("{verdicts:?} {refusal:?} {problems} {status:?} {verified:?}");
            self.shared.violate(DISAGREE, detail);
        }
        self.shared
            .count(if succeeds { ALL_ACCEPT } else { ALL_REFUSE });
        refusal
    }

    /// Moves all groups after `check` has passed, which must have warned of a lasting refusal.
    async fn check_moves(&self, warnings: &[String]) {
        let moved = self.move_with(MoveOptions::default()).await;
        if let Some(failure) = moved.err().filter(|it| !it.is_retriable())
            && !warnings.iter().any(|it| failure.message.contains(it))
        {
            let detail = format!("{failure:?} {warnings:?}");
            self.shared.violate(DISAGREE, detail);
        }
    }
}

impl Run {
    /// Ends a run that has caught up with a promotion, which may have an obstacle.
    pub async fn end_with_agreement(&mut self) -> Option<()> {
        let shared = &self.shared;
        self.consumers.clear();
        // `status` also shows what `run` has reported during the faults.
        let has_no_errors = async {
            while !self.operator.status(false).await.is_ok_and(|it| {
                it.errors
                    .iter()
                    .all(|it| it.contains("promoted topic lacks"))
            }) {
                shared.sleep_up_to(500).await;
            }
        };
        shared
            .require("run keeps reporting errors", has_no_errors)
            .await?;
        let mut client = Client::new(shared, OLD);
        match shared.below(9) {
            0 => {
                for site in [NEW, OLD] {
                    Admin::new(shared, site).create("taken", 1, &[]).await;
                }
            }
            1 => Admin::new(shared, NEW).delete_records(ORDERS, 0, 0).await,
            2 => commit(&mut client, "ahead", (0, 1 << 40)).await,
            3 => self.expire_offsets(&[0]).await?,
            4 => self.expire_offsets(&[0, 1]).await?,
            5 => Admin::new(shared, OLD).delete(TEMPORARY).await,
            6 => self.check_own_offset_stays().await,
            _ => {}
        }
        self.operator.check_agreement().await;
        Some(())
    }

    /// Commits on the target without leaving a trace, in a partition that the source's group lacks.
    async fn check_own_offset_stays(&self) {
        const GROUP: &str = "split";
        let shared = &self.shared;
        let mut target = Client::new(shared, NEW);
        commit(&mut target, GROUP, (0, 0)).await;
        commit(&mut Client::new(shared, OLD), GROUP, (1, 0)).await;
        shared
            .sleep(Span(3 * self.operator.options.timing.groups.0))
            .await;
        if let Some([-1, _]) = committed_offsets(&mut target, GROUP).await {
            shared.violate("a consumer's own offset was deleted", GROUP);
        }
    }

    /// Deletes offsets on the source, and waits until a copy that still follows has lost them too.
    async fn expire_offsets(&self, partitions: &[i32]) -> Option<()> {
        let shared = &self.shared;
        delete_offsets(&mut Client::new(shared, OLD), GROUPS[0], partitions).await;
        let is_copied = async {
            while !self.operator.status(true).await.is_ok_and(|status| {
                status
                    .errors
                    .iter()
                    .all(|it| !it.contains("only the target has an offset"))
            }) {
                shared.sleep_up_to(500).await;
            }
        };
        shared
            .require("an expired offset needs the operator", is_copied)
            .await
    }
}
