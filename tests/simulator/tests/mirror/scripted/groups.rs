//! The offsets that follow the source, and when `move-group` refuses.

use super::super::consumers::{Member, committed_offsets};
use super::super::operator::TIMING;
use super::*;
use simulator::broker::configs::{SET, describe_of, edit_of};
use simulator::broker::share_lag::offsets_request;
use simulator::broker::{name, text};
use thalweg_base::failure::{FAILED, TRY_AGAIN};
use thalweg_mirror::MoveOptions;
use thalweg_wire::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use thalweg_wire::messages::{AlterShareGroupOffsetsRequest, DeleteGroupsRequest, GroupId};

pub(super) const GROUP: &str = "g";

impl Script {
    pub(super) async fn offset(&self, site: Site) -> i64 {
        let found = committed_offsets(&mut self.client(site), GROUP).await;
        found.expect("it is read")[0]
    }

    pub(super) async fn check_not_moved(&self, code: u8, text: &str) {
        check_fails(self.operator.move_group(GROUP, false).await, code, text);
    }

    pub(super) async fn delete_group(&self, site: Site) {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(GROUP))]);
        let response = self.client(site).call(None, &request, 2).await;
        assert_eq!(response.map(|it| it.results[0].error_code), Some(0));
    }

    pub(super) async fn set_start_offset(&self, offset: i64) {
        let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(offset);
        let topic = AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(name(ORDERS))
            .with_partitions(vec![partition]);
        let request = AlterShareGroupOffsetsRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_topics(vec![topic]);
        let mut client = self.client(OLD);
        let response = client.call_coordinator((0, GROUP), (&request, 0), |it| it.error_code);
        assert_eq!(response.await.map(|it| it.error_code), Some(0));
    }

    async fn start_offset_on_target(&self) -> Option<i64> {
        let (mut client, request) = (self.client(NEW), offsets_request());
        let response =
            client.call_coordinator((0, GROUP), (&request, 0), |it| it.groups[0].error_code);
        let response = response.await?;
        Some(
            response.groups[0]
                .topics
                .first()?
                .partitions
                .first()?
                .start_offset,
        )
    }
}

#[test]
fn offsets_follow_the_source_until_the_group_has_moved() {
    script(async |it| {
        it.write(OLD, ORDERS, 5).await;
        let _mirror = it.operator.supervise(false);
        it.commit(OLD, GROUP, (ORDERS, 2)).await;
        it.until(async || it.has_copy(ORDERS) && it.offset(NEW).await == 2)
            .await;

        it.commit(OLD, GROUP, (ORDERS, 3)).await;
        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it moves");
        assert_eq!(it.offset(NEW).await, 3);
        it.commit(OLD, GROUP, (ORDERS, 5)).await;

        check_fails(
            it.try_copy(&it.operator).await,
            FAILED,
            "reads on at the source",
        );
        assert_eq!(it.offset(NEW).await, 3);
    });
}

#[test]
fn commands_wait_for_a_copy_that_has_just_been_created() {
    script(async |it| {
        it.write(OLD, ORDERS, 5).await;
        it.commit(OLD, GROUP, (ORDERS, 3)).await;
        // The first round of `run` leaves this.
        let configs = [("mirror.state", "mirroring")];
        it.admin(NEW).create(ORDERS, 2, &configs).await;

        it.check_not_moved(TRY_AGAIN, "is no copy yet").await;
        check_fails(it.promote(ORDERS).await, TRY_AGAIN, "is no copy yet");
        let _mirror = it.operator.supervise(false);
        let moved = it.operator.move_group(GROUP, false).await;

        moved.expect("it waits for the copy");
        assert_eq!(it.offset(NEW).await, 3);
    });
}

#[test]
fn a_copied_offset_is_not_beyond_the_copy() {
    script(async |it| {
        it.commit(OLD, GROUP, (ORDERS, 7)).await;

        it.copy_orders().await;

        assert_eq!(it.offset(NEW).await, 3);
        it.check_not_moved(FAILED, "which ends at 3 on the source")
            .await;
        it.check_all_refuse("reset-offsets").await;
        it.write(OLD, ORDERS, 4).await;
        it.check_not_moved(
            TRY_AGAIN,
            "at offset 7 of orders:0, which is copied up to 3",
        )
        .await;
    });
}

#[test]
fn the_start_offsets_of_a_share_group_follow_and_move() {
    script(async |it| {
        it.set_start_offset(1).await;
        it.copy_orders().await;
        assert_eq!(it.start_offset_on_target().await, Some(1));

        it.set_start_offset(2).await;
        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it moves");

        assert_eq!(it.start_offset_on_target().await, Some(2));
        check_has(&it.messages(), "has no start offset in orders:1");
    });
}

#[test]
fn a_share_group_gets_its_configs_before_it_has_a_start_offset() {
    const GROUP_RESOURCE: i8 = 32;
    const KEY: &str = "share.auto.offset.reset";
    script(async |it| {
        let edit = edit_of(GROUP_RESOURCE, GROUP, &[(KEY, SET, Some("earliest"))]);
        it.client(OLD).call(None, &edit, 1).await;
        it.set_start_offset(0).await;
        it.create_orders_again().await;

        it.copy().await;

        let request = describe_of(GROUP_RESOURCE, GROUP, Some(&[KEY]));
        let response = it
            .client(NEW)
            .call(None, &request, 4)
            .await
            .expect("it is read");
        assert_eq!(response.results[0].configs[0].value, Some(text("earliest")));
    });
}

#[test]
fn a_group_that_does_not_exist_or_has_not_moved_is_refused() {
    script(async |it| {
        it.copy_orders().await;
        it.check_not_moved(FAILED, "the source has no such group")
            .await;

        it.commit(OLD, GROUP, (ORDERS, 1)).await;
        it.copy().await;

        check_fails(
            it.operator.move_group(GROUP, true).await,
            FAILED,
            "it has not moved",
        );
    });
}

#[test]
fn a_group_with_members_on_either_side_does_not_move() {
    script(async |it| {
        it.copy_orders().await;
        let member = Member::join_only(&it.shared, GROUP, OLD).await;
        it.check_not_moved(TRY_AGAIN, "it has members on the source")
            .await;

        it.shared.finish([member]).await;
        it.commit(OLD, GROUP, (ORDERS, 1)).await;
        let _member = Member::join_only(&it.shared, GROUP, NEW).await;

        it.check_not_moved(TRY_AGAIN, "it has members on the target")
            .await;
    });
}

#[test]
fn a_group_that_still_commits_does_not_move() {
    script(async |it| {
        it.write(OLD, ORDERS, 60).await;
        it.copy_orders().await;
        it.commit(OLD, GROUP, (ORDERS, 0)).await;
        let script = it.clone();
        let _consumer = it.shared.spawn(async move |_, _| {
            for offset in 1..=i64::MAX {
                script.commit(OLD, GROUP, (ORDERS, offset)).await;
            }
        });

        it.check_not_moved(TRY_AGAIN, "still commits offsets").await;
    });
}

#[test]
fn offsets_in_topics_without_a_copy_are_left_out_only_on_request() {
    script(async |it| {
        it.copy_orders().await;
        it.admin(OLD).create("other", 1, &[]).await;
        it.commit(OLD, GROUP, ("other", 0)).await;
        let only_mirrored = MoveOptions {
            groups: names(&[GROUP]),
            only_mirrored: true,
            ..MoveOptions::default()
        };
        let result = it.operator.move_with(only_mirrored.clone()).await;
        check_fails(result, FAILED, "it has no offsets in mirrored topics");
        it.commit(OLD, GROUP, (ORDERS, 2)).await;

        it.check_not_moved(FAILED, "would lose its position there: other")
            .await;
        it.operator
            .move_with(only_mirrored)
            .await
            .expect("it moves");

        assert_eq!(it.offset(NEW).await, 2);
    });
}

#[test]
fn a_group_does_not_move_to_records_that_the_target_has_deleted() {
    script(async |it| {
        it.commit(OLD, GROUP, (ORDERS, 1)).await;
        it.promote_orders().await;

        it.admin(NEW).delete_records(ORDERS, 0, 0).await;

        (it.check_not_moved(FAILED, "it would skip offsets 1 to 2 of orders:0")).await;
    });
}

#[test]
fn a_group_that_is_further_on_the_target_keeps_its_offsets() {
    script(async |it| {
        it.copy_orders().await;
        it.commit(NEW, GROUP, (ORDERS, 3)).await;
        it.commit(OLD, GROUP, (ORDERS, 1)).await;

        it.copy().await;

        check_has(
            &it.messages(),
            "is used on the target, and no longer copied",
        );
        it.check_not_moved(FAILED, "is further there: at offset 3")
            .await;
        assert_eq!(it.offset(NEW).await, 3);
    });
}

#[test]
fn a_group_does_not_move_with_offsets_beyond_a_promotion() {
    script(async |it| {
        it.promote_orders().await;
        for site in [OLD, NEW] {
            it.write(site, ORDERS, 2).await;
            it.commit(site, GROUP, (ORDERS, 5)).await;
        }

        (it.check_not_moved(FAILED, "from 3 on the promoted topic has other records")).await;
        let back = it.operator.move_group(GROUP, true).await;
        check_fails(back, TRY_AGAIN, "which the source has up to 3");
    });
}

#[test]
fn a_group_does_not_move_in_a_topic_that_has_diverged() {
    script(async |it| {
        it.copy_orders().await;
        it.create_orders_again().await;
        it.commit(OLD, GROUP, (ORDERS, 2)).await;

        it.check_not_moved(FAILED, "the copy of orders is stopped")
            .await;
        check_fails(it.try_copy(&it.operator).await, FAILED, "not copied");
        assert_eq!(it.offset(NEW).await, -1);
    });
}

#[test]
fn restart_refuses_a_copy_that_a_group_is_reading() {
    script(async |it| {
        it.copy_orders().await;
        it.commit(NEW, GROUP, (ORDERS, 1)).await;
        let _member = Member::join_only(&it.shared, GROUP, NEW).await;

        it.create_orders_again().await;

        check_fails(
            it.operator.restart(ORDERS, true).await,
            FAILED,
            "reads orders on the target",
        );
    });
}

#[test]
fn a_group_that_has_gone_on_at_the_source_moves_again() {
    script(async |it| {
        it.copy_orders().await;
        for offset in [1, 3] {
            it.commit(OLD, GROUP, (ORDERS, offset)).await;

            it.operator
                .move_group(GROUP, false)
                .await
                .expect("it moves");

            assert_eq!(it.offset(NEW).await, offset);
        }
    });
}

#[test]
fn a_moved_group_gets_offsets_in_a_copy_that_was_made_again() {
    script(async |it| {
        it.copy_orders().await;
        it.commit(OLD, GROUP, (ORDERS, 1)).await;
        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it moves");

        it.admin(NEW).delete(ORDERS).await;
        it.commit(OLD, GROUP, (ORDERS, 2)).await;
        it.copy().await;

        assert_eq!(it.offset(NEW).await, 2);
    });
}

#[test]
fn a_mirror_does_not_take_the_commits_of_another_for_those_of_consumers() {
    script(async |it| {
        it.copy_orders().await;
        for number in 0..20 {
            it.commit(OLD, &format!("g{number}"), (ORDERS, 1)).await;
        }

        // The second reads the state while the first is in the middle of its round.
        let _first = it.operator.supervise(false);
        it.shared.sleep(Span::millis(150)).await;
        let _second = it.operator.supervise(false);
        it.shared.sleep(Span(3 * TIMING.groups.0)).await;

        let status = it.operator.status(false).await.expect("it is read");
        assert_eq!(
            (status.copied_groups.len(), status.moved_groups),
            (20, Vec::new())
        );
    });
}

#[test]
fn one_round_copies_all_groups_to_a_distant_target() {
    script(async |it| {
        it.copy_orders().await;
        for number in 0..50 {
            it.commit(OLD, &format!("g{number}"), (ORDERS, 1)).await;
        }
        it.shared
            .with(|world| world.transit.latency[NEW] = Span::millis(70));

        it.copy().await;

        let verified = it.operator.verify(&[]).await.expect("it is read");
        assert_eq!(verified.groups.equal, 50);
    });
}

#[test]
fn verify_compares_the_offsets_of_groups() {
    script(async |it| {
        it.commit(OLD, GROUP, (ORDERS, 2)).await;
        it.copy_orders().await;
        let verify_at = async |offset| {
            it.commit(OLD, GROUP, (ORDERS, offset)).await;
            it.operator.verify(&[]).await.expect("it is read").groups
        };

        check_has(&verify_at(1).await.differences, "would skip records");
        assert_eq!(verify_at(2).await.equal, 1);
        check_has(&verify_at(3).await.unverified, "is not copied yet");
    });
}

#[test]
fn a_group_that_is_further_on_the_other_side_is_not_rewound() {
    script(async |it| {
        it.commit(OLD, GROUP, (ORDERS, 1)).await;
        it.copy_orders().await;
        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it moves");

        it.commit(OLD, GROUP, (ORDERS, 2)).await;
        it.operator
            .move_group(GROUP, true)
            .await
            .expect("it returns");
        it.commit(NEW, GROUP, (ORDERS, 3)).await;

        check_fails(
            it.try_copy(&it.operator).await,
            FAILED,
            "it is further on the target",
        );
        it.check_not_moved(FAILED, "is further there").await;
        assert_eq!((it.offset(OLD).await, it.offset(NEW).await), (2, 3));
    });
}

#[test]
fn a_group_that_was_tried_on_a_standby_is_reported_until_it_follows_again() {
    script(async |it| {
        it.commit(OLD, GROUP, (ORDERS, 1)).await;
        it.write(OLD, ORDERS, 3).await;
        let _mirror = it.operator.supervise(false);
        it.until(async || it.has_copy(ORDERS) && it.offset(NEW).await == 1)
            .await;
        let trial = Member::join_only(&it.shared, GROUP, NEW).await;
        it.until_reported("is used on the target").await;
        it.shared.finish([trial]).await;

        it.commit(OLD, GROUP, (ORDERS, 3)).await;
        let _member = Member::join_only(&it.shared, GROUP, OLD).await;

        it.until_reported("reads on at the source").await;
        it.delete_group(NEW).await;
        it.until(async || it.offset(NEW).await == 3).await;
    });
}

#[test]
fn a_moved_group_can_leave_a_copy_that_has_missed_a_tombstone() {
    script(async |it| {
        it.miss_tombstone().await;
        check_fails(it.try_copy(&it.operator).await, FAILED, "not copied");
        it.commit(NEW, GROUP, (KEYS, 2)).await;

        let moved = it.operator.move_group(GROUP, true).await;

        assert_eq!(moved.expect("it returns")[0].offsets, [(KEYS.into(), 0, 2)]);
    });
}

/// Moves a group, and commits on the target, before a slow round of `run` gets to that group.
fn check_not_rewound_by_long_round(was_copied: bool) {
    script(async |it| {
        for name in (0..40)
            .map(|number| format!("a{number}"))
            .chain([GROUP.to_owned()])
        {
            it.commit(OLD, &name, (ORDERS, 1)).await;
        }
        it.write(OLD, ORDERS, 3).await;
        let first = it.operator.with(|it| it.skips_groups = !was_copied);
        assert_eq!(it.try_copy(&first).await, Ok(()));
        it.shared
            .with(|world| world.transit.latency[NEW] = Span::millis(300));
        let _mirror = it.operator.supervise(false);
        let progress = || it.shared.with(|world| world.transit.progress.clone());
        it.until(async || progress().lag.is_none()).await;
        it.until(async || progress().lag == Some(0)).await;

        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it moves");
        it.commit(NEW, GROUP, (ORDERS, 3)).await;

        it.shared.with(|world| world.transit.latency[NEW] = Span(0));
        let before = progress().groups_copied_ms;
        it.until(async || progress().groups_copied_ms > before)
            .await;
        assert_eq!(it.offset(NEW).await, 3);
    });
}

#[test]
fn a_group_that_moves_during_a_long_round_is_not_rewound() {
    check_not_rewound_by_long_round(true);
}

#[test]
fn a_group_that_moves_before_its_first_copy_is_not_rewound() {
    check_not_rewound_by_long_round(false);
}
