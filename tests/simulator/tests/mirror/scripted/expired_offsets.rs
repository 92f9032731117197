//! Offsets that a group loses on the source after they were copied.

use super::super::consumers::committed_offsets;
use super::super::operator::TIMING;
use super::super::resets;
use super::groups::GROUP;
use super::*;
use thalweg_base::failure::{FAILED, TRY_AGAIN};
use thalweg_mirror::MoveOptions;

const OUTDATED: &str = "only the target has an offset for it in orders:0";

impl Script {
    /// Commits on the target with a leader epoch, as most consumers do.
    async fn commit_with_epoch(&self, position: (i32, i64)) {
        let mut request = commit_of(GROUP, ORDERS, &[position]);
        request.topics[0].partitions[0].committed_leader_epoch = 0;
        let response = self.client(NEW).call(None, &request, 7).await;
        assert_eq!(
            response.map(|it| it.topics[0].partitions[0].error_code),
            Some(0)
        );
    }

    async fn move_and_return(&self) {
        for back in [false, true] {
            self.operator
                .move_group(GROUP, back)
                .await
                .expect("it moves");
        }
    }

    async fn expire(&self, partitions: &[i32]) {
        resets::delete_offsets(&mut self.client(OLD), GROUP, partitions).await;
    }

    /// Copies a group that is at offset 2 of `ORDERS`, and also has an offset in `OTHER`.
    async fn copy_group_of_two_topics(&self) {
        self.admin(OLD).create(OTHER, 1, &[]).await;
        self.commit(OLD, GROUP, (OTHER, 0)).await;
        self.commit(OLD, GROUP, (ORDERS, 2)).await;
        self.copy_orders().await;
    }
}

#[test]
fn offsets_that_the_source_has_deleted_fail_every_command_until_run_deletes_them() {
    for partitions in [&[0][..], &[0, 1]] {
        script(async |it| {
            // This offset keeps the group in existence, and is not copied.
            it.admin(OLD).create(OTHER, 1, &[]).await;
            if partitions.len() == 2 {
                it.commit(OLD, GROUP, (OTHER, 0)).await;
            }
            it.write(OLD, ORDERS, 3).await;
            for position in [(0, 2), (1, 0)] {
                resets::commit(&mut it.client(OLD), GROUP, position).await;
            }
            assert_eq!(it.try_copy(&it.operator.excluding(OTHER)).await, Ok(()));

            it.expire(partitions).await;

            let moved = it.operator.move_with(MoveOptions::default()).await;
            check_fails(moved, TRY_AGAIN, OUTDATED);
            it.check_all_refuse(OUTDATED).await;
            assert_eq!(it.try_copy(&it.operator.excluding(OTHER)).await, Ok(()));
            assert_eq!(it.operator.check_agreement().await, None);
            assert_eq!(it.offset(NEW).await, -1);
        });
    }
}

#[test]
fn a_named_group_that_has_lost_all_offsets_on_the_source_does_not_move() {
    script(async |it| {
        it.commit(OLD, GROUP, (ORDERS, 2)).await;
        it.copy_orders().await;

        it.expire(&[0]).await;

        it.check_not_moved(TRY_AGAIN, OUTDATED).await;
    });
}

#[test]
fn a_running_standby_follows_each_expiry_without_the_operator() {
    script(async |it| {
        it.copy_group_of_two_topics().await;
        let _mirror = it.operator.supervise(false);
        for _ in 0..3 {
            it.commit(OLD, GROUP, (ORDERS, 3)).await;
            it.until(async || it.offset(NEW).await == 3).await;

            it.expire(&[0]).await;

            let report = it.operator.check().await.expect("it is read");
            assert_eq!(report.problems, [""; 0]);
            assert_eq!(it.offset(NEW).await, -1);
            let status = it.operator.status(true).await.expect("it is read");
            assert!(status.is_caught_up(), "{status:?}");
        }
        check_has(&it.messages(), "has lost on the source: 3 of orders:0");
    });
}

#[test]
fn the_copy_of_a_deleted_topic_keeps_its_offsets() {
    // The deletion falls into each part of a round, also before the mirror has noticed it.
    for tenth in 0..20 {
        script(async |it| {
            it.copy_group_of_two_topics().await;
            let _mirror = it.operator.supervise(false);
            it.shared
                .sleep(Span(TIMING.groups.0 / 10 * (10 + tenth)))
                .await;

            it.admin(OLD).delete(ORDERS).await;
            if tenth >= 10 {
                it.admin(OLD).create(ORDERS, 2, &[]).await;
            }

            it.shared.sleep(Span(3 * TIMING.groups.0)).await;
            assert_eq!([it.offset(OLD).await, it.offset(NEW).await], [-1, 2]);
        });
    }
}

#[test]
fn a_moved_group_keeps_the_offsets_that_expire_on_the_source() {
    script(async |it| {
        it.copy_group_of_two_topics().await;
        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it moves");

        it.expire(&[0]).await;

        it.copy().await;
        assert_eq!(it.offset(NEW).await, 2);
    });
}

#[test]
fn an_offset_in_a_promoted_topic_is_left_to_the_operator() {
    script(async |it| {
        it.copy_group_of_two_topics().await;
        it.promote(ORDERS).await.expect("it is complete");

        it.expire(&[0]).await;

        it.copy().await;
        assert_eq!(it.offset(NEW).await, 2);
        let report = it.operator.check().await.expect("it is read");
        check_has(&report.warnings, OUTDATED);
        it.check_not_moved(FAILED, OUTDATED).await;
    });
}

#[test]
fn an_offset_that_the_mirror_has_never_copied_is_not_deleted() {
    script(async |it| {
        resets::commit(&mut it.client(OLD), GROUP, (1, 0)).await;
        it.copy_orders().await;

        it.commit(NEW, GROUP, (ORDERS, 3)).await;

        it.copy().await;
        assert_eq!(it.offset(NEW).await, 3);
        it.check_not_moved(FAILED, OUTDATED).await;
    });
}

#[test]
fn a_consumer_of_another_partition_on_the_target_does_not_hold_up_a_deletion() {
    script(async |it| {
        it.copy_group_of_two_topics().await;
        it.commit_with_epoch((1, 0)).await;

        it.expire(&[0]).await;

        it.copy().await;
        let found = committed_offsets(&mut it.client(NEW), GROUP).await;
        assert_eq!(found, Some([-1, 0]));
    });
}

#[test]
fn a_returned_group_that_is_further_on_the_target_keeps_that_offset_after_the_expiry() {
    script(async |it| {
        it.copy_group_of_two_topics().await;
        it.move_and_return().await;
        it.copy().await;
        it.commit(NEW, GROUP, (ORDERS, 3)).await;
        check_fails(
            it.try_copy(&it.operator).await,
            FAILED,
            "further on the target",
        );

        it.expire(&[0]).await;

        it.copy().await;
        assert_eq!(it.offset(NEW).await, 3);
    });
}

#[test]
fn an_offset_from_before_a_groups_return_is_reported_once_the_source_lacks_it() {
    script(async |it| {
        it.copy_group_of_two_topics().await;
        it.move_and_return().await;
        it.commit_with_epoch((0, 2)).await;

        it.expire(&[0]).await;

        it.copy().await;
        it.check_all_refuse(OUTDATED).await;
    });
}
