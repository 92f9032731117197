//! Which topics a move is about, after runs have stopped and topics were deleted.

use super::groups::GROUP;
use super::*;
use thalweg_base::failure::{FAILED, TRY_AGAIN};
use thalweg_mirror::{MoveOptions, Selection};

impl Script {
    async fn copy_only(&self, topics: &str, exclude: Option<&str>) {
        let selection = Selection::new(Some(topics), exclude).expect("it is valid");
        let operator = self.operator.with(|it| it.topics = selection);
        assert_eq!(self.try_copy(&operator).await, Ok(()));
    }
}

#[test]
fn the_selection_of_a_stopped_run_counts_until_later_runs_select_or_exclude_its_copies() {
    script(async |it| {
        for name in ["a1", "a3"] {
            it.admin(OLD).create(name, 1, &[]).await;
        }
        it.copy_only("a.*", None).await;
        it.admin(OLD).create("a2", 1, &[]).await;
        it.shared.sleep(it.operator.options.timing.stale).await;

        for (topics, exclude) in [("o.*", None), (".*", Some("a.*")), ("a1", None)] {
            it.copy_only(topics, exclude).await;

            check_fails(it.operator.promote(&[]).await, TRY_AGAIN, "a2 has no copy");
            let report = it.operator.check().await.expect("it is read");
            check_has(&report.warnings, "a2 has no copy");
            let status = it.operator.status(true).await.expect("it is read");
            let verified = it.operator.verify(&[]).await.expect("it is read");
            assert!(!status.is_caught_up() && !verified.is_equal());
        }
        it.copy_only("a1", Some("a3")).await;
        assert_eq!(it.operator.check_agreement().await, None);
    });
}

#[test]
fn a_dot_in_a_plain_name_matches_only_a_dot() {
    script(async |it| {
        for name in ["b.log", "b-log", "c-log"] {
            it.admin(OLD).create(name, 1, &[]).await;
        }

        it.copy_only("b.{1,2}log,orders", Some("b.log, x")).await;

        assert!(it.has_copy("b-log") && it.has_copy(ORDERS) && !it.has_copy("b.log"));
        let selection = Selection::new(Some("c.log,(x)"), None).expect("it is valid");
        assert!(selection.contains("c.log") && !selection.contains("c-log"));
    });
}

#[test]
fn a_deleted_topic_holds_up_nothing_if_its_copy_is_promoted_or_a_backup() {
    for keep in [false, true] {
        script(async |it| {
            it.admin(OLD).create(OTHER, 1, &[]).await;
            let operator = it.operator.with(|it| it.keep = keep);
            assert_eq!(it.try_copy(&operator).await, Ok(()));
            if !keep {
                it.promote(OTHER).await.expect("it is complete");
            }

            it.admin(OLD).delete(OTHER).await;

            assert_eq!(operator.check_agreement().await, None);
            check_has(&it.messages(), "other is not compared");
        });
    }
}

#[test]
fn check_names_a_group_that_also_has_offsets_in_an_unselected_topic() {
    script(async |it| {
        it.admin(OLD).create(OTHER, 1, &[]).await;
        for topic in [ORDERS, OTHER] {
            it.commit(OLD, GROUP, (topic, 0)).await;
        }
        let text = "other. Mirror them too, or move it with --only-mirrored";

        let report = it.operator.excluding(OTHER).check().await;

        check_has(&report.expect("it is read").warnings, text);
        it.copy_only(ORDERS, None).await;
        let moved = it.operator.move_with(MoveOptions::default()).await;
        check_fails(moved, FAILED, text);
        assert_eq!(it.operator.check_agreement().await, None);
    });
}

#[test]
fn check_names_the_copy_of_a_stopped_trial_until_it_is_deleted() {
    script(async |it| {
        it.admin(OLD).create(OTHER, 1, &[]).await;
        it.copy_only(OTHER, None).await;
        let _mirror = it.operator.excluding(OTHER).supervise(false);
        it.write(OLD, OTHER, 1).await;
        it.shared
            .sleep(Span(3 * it.operator.options.timing.stale.0))
            .await;

        let report = it.operator.check().await.expect("it is read");

        check_has(&report.warnings, "delete their copies on the target: other");
        it.admin(NEW).delete(OTHER).await;
        assert_eq!(it.operator.check_agreement().await, None);
    });
}
