//! Groups that are reset, deleted or used where the mirror does not expect it.

use super::super::ledger::UNCLEAN;
use super::super::operator::TIMING;
use super::groups::GROUP;
use super::*;
use thalweg_base::failure::FAILED;

#[test]
fn a_copied_group_that_the_source_has_deleted_is_named_and_holds_up_nothing() {
    const TEXT: &str = "the source no longer has these groups";
    script(async |it| {
        it.commit(OLD, GROUP, (ORDERS, 2)).await;
        it.copy_orders().await;

        it.delete_group(OLD).await;

        check_has(
            &it.operator.check().await.expect("it is read").warnings,
            TEXT,
        );
        assert_eq!(it.operator.check_agreement().await, None);
        check_has(&it.messages(), TEXT);
    });
}

#[test]
fn a_moved_group_may_begin_to_read_another_copy_on_the_target() {
    script(async |it| {
        it.admin(OLD).create(OTHER, 1, &[]).await;
        it.commit(OLD, GROUP, (ORDERS, 2)).await;
        it.copy_orders().await;
        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it moves");

        it.commit(NEW, GROUP, (OTHER, 0)).await;

        assert_eq!(it.operator.check_agreement().await, None);
    });
}

#[test]
fn a_moved_group_that_is_reset_on_the_target_does_not_move_again() {
    script(async |it| {
        it.commit(OLD, GROUP, (ORDERS, 3)).await;
        it.copy_orders().await;
        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it moves");

        it.commit(NEW, GROUP, (ORDERS, 1)).await;

        it.copy().await;
        let promoted = it.promote(ORDERS).await.expect("it is complete");
        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it has moved");
        assert_eq!(promoted[0].notes, [""; 0]);
        assert_eq!(it.offset(NEW).await, 1);
    });
}

#[test]
fn commits_without_membership_in_a_promoted_topic_are_kept_and_can_return() {
    script(async |it| {
        it.commit(OLD, GROUP, (ORDERS, 1)).await;
        it.promote_orders().await;
        it.write(NEW, ORDERS, 2).await;

        it.commit(NEW, GROUP, (ORDERS, 5)).await;

        it.check_not_moved(FAILED, "is further there").await;
        let back = it.operator.with(|it| it.until_caught_up = true);
        assert_eq!(back.run(true, Stop::default()).await, Ok(()));
        it.operator
            .move_group(GROUP, true)
            .await
            .expect("it returns");
        assert_eq!(it.offset(OLD).await, 5);
    });
}

#[test]
fn a_group_returns_to_a_truncated_source_only_from_before_the_truncation() {
    let test = async |it: &Script| {
        it.lose_copied_records().await;
        let return_from = async |offset| {
            it.commit(NEW, GROUP, (UNCLEAN, offset)).await;
            it.operator.move_group(GROUP, true).await
        };

        check_fails(return_from(3).await, FAILED, "was truncated");
        let moved = return_from(2).await.expect("it returns");
        assert_eq!(moved[0].offsets, [(UNCLEAN.into(), 0, 2)]);
    };
    script_on([Outline::of(&[1; 3]), Outline::of(&[1])], |_| {}, test);
}

#[test]
fn offsets_that_the_target_has_lost_are_copied_again_within_a_few_rounds() {
    for deletes_group in [false, true] {
        script(async |it| {
            it.admin(OLD).create(OTHER, 1, &[]).await;
            it.commit(OLD, GROUP, (OTHER, 0)).await;
            it.commit(OLD, GROUP, (ORDERS, 0)).await;
            let _mirror = it.operator.supervise(false);
            let is_copied = async || it.has_copy(ORDERS) && it.offset(NEW).await == 0;
            it.until(&is_copied).await;

            match deletes_group {
                true => it.delete_group(NEW).await,
                false => it.admin(NEW).delete(ORDERS).await,
            }

            let copied = it
                .shared
                .within(Span(10 * TIMING.groups.0), it.until(&is_copied));
            assert!(copied.await.is_some());
        });
    }
}

#[test]
fn a_group_without_members_that_was_tried_on_the_target_is_reported_and_can_follow_again() {
    script(async |it| {
        it.copy_orders().await;
        it.commit(NEW, GROUP, (ORDERS, 1)).await;
        it.commit(OLD, GROUP, (ORDERS, 2)).await;
        // A lower offset on the target is no error while the source's stays the same.
        it.copy().await;
        it.copy().await;
        it.commit(OLD, GROUP, (ORDERS, 3)).await;
        let _mirror = it.operator.supervise(false);
        it.until_reported("reads on at the source").await;

        it.delete_group(NEW).await;

        it.until(async || it.offset(NEW).await == 3).await;
    });
}

#[test]
fn verify_and_promote_name_a_group_that_a_trial_has_left_further_on_the_target() {
    script(async |it| {
        it.copy_orders().await;
        it.commit(NEW, GROUP, (ORDERS, 3)).await;
        it.commit(OLD, GROUP, (ORDERS, 1)).await;

        it.copy().await;

        let verified = it.operator.verify(&[]).await.expect("it is read");
        check_has(&verified.groups.notes, "is further on the target");
        let report = it.operator.check().await.expect("it is read");
        check_has(&report.warnings, "is further there: at offset 3");
        let promoted = it.promote(ORDERS).await.expect("it is complete");
        check_has(&promoted[0].notes, "would skip records");
    });
}

#[test]
fn a_share_group_is_not_copied_into_a_consumer_group_of_its_name() {
    script(async |it| {
        it.commit(OLD, GROUP, (ORDERS, 1)).await;
        it.copy_orders().await;

        it.delete_group(OLD).await;
        it.set_start_offset(1).await;

        check_fails(it.try_copy(&it.operator).await, FAILED, "of another kind");
        let verified = it.operator.verify(&[]).await.expect("it is read");
        check_has(&verified.groups.unverified, "is not copied yet");
    });
}

#[test]
fn a_group_that_has_continued_on_both_sides_after_its_move_is_reported_and_does_not_move() {
    script(async |it| {
        it.commit(OLD, GROUP, (ORDERS, 1)).await;
        it.copy_orders().await;
        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it moves");

        it.commit(NEW, GROUP, (ORDERS, 3)).await;
        it.commit(OLD, GROUP, (ORDERS, 2)).await;

        check_fails(
            it.try_copy(&it.operator).await,
            FAILED,
            "reads on at the source",
        );
        it.check_not_moved(FAILED, "is further there").await;
        let promoted = it.promote(ORDERS).await.expect("it is complete");
        check_has(&promoted[0].notes, "would skip records");
    });
}
