//! A copy keeps what its source has, and its promotion takes no unread record from a moved group.

use super::super::consumers::Member;
use super::super::resets;
use super::groups::GROUP;
use super::*;
use simulator::broker::produce_of;
use simulator::clients::copied::outcome;
use thalweg_base::failure::FAILED;
use thalweg_wire::batch::BatchBuilder;

/// Runs a test with two records of this timestamp and three new ones, which the source keeps.
fn with_timestamp(timestamp: i64, test: impl AsyncFnOnce(&Script)) {
    let prepare = |world: &mut World| {
        let configs = &mut world.sims[OLD].cluster.broker_configs;
        configs.retain(|it| it.0 != "log.retention.check.interval.ms");
        configs.push(("log.retention.check.interval.ms", "3600000".to_owned()));
    };
    script_on(single_nodes(), prepare, async |it| {
        for offset in 0..2 {
            let batch = BatchBuilder::new().value(timestamp, b"old").build();
            let response = it.send(OLD, &produce_of(ORDERS, 0, -1, batch), 9).await;
            assert_eq!(outcome(&response), (0, offset));
        }
        it.commit(OLD, GROUP, (ORDERS, 1)).await;
        it.copy_orders().await;
        test(it).await;
    });
}

#[test]
fn expired_records_stay_until_a_moved_group_has_read_them() {
    with_timestamp(1, async |it| {
        it.check_all_refuse("reset-offsets` on the source").await;
        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it moves");

        it.check_all_refuse("reset-offsets` on the target").await;
        assert_eq!(it.log(NEW, ORDERS).await.start, 0);

        it.commit(NEW, GROUP, (ORDERS, 2)).await;
        let promoted = it.promote(ORDERS).await.expect("they are read");
        check_has(&promoted[0].notes, "deletes offsets 0 to 1 (retention.ms)");
        assert_eq!(it.config("retention.ms").as_deref(), Some("604800000"));
        it.check_late_group_is_refused().await;
    });
}

#[test]
fn an_active_group_that_is_behind_expired_records_is_only_a_warning() {
    with_timestamp(1, async |it| {
        let _member = Member::join_only(&it.shared, GROUP, OLD).await;

        let report = it.operator.check().await.expect("it is read");

        assert_eq!(report.problems, [""; 0]);
        check_has(&report.warnings, "the group 'g' has not read");
    });
}

#[test]
fn a_partition_without_an_offset_counts_as_unread() {
    with_timestamp(1, async |it| {
        it.commit(OLD, GROUP, (ORDERS, 5)).await;
        resets::commit(&mut it.client(OLD), "partial", (1, 0)).await;
        it.copy().await;

        it.check_all_refuse("the group 'partial' has not read")
            .await;
        let moved = it.operator.move_group("partial", false).await;
        moved.expect("it can read them on the target");
        it.check_all_refuse("--to-latest").await;

        it.commit(NEW, "partial", (ORDERS, 5)).await;
        assert_eq!(it.operator.check_agreement().await, None);
        resets::commit(&mut it.client(OLD), "late", (1, 0)).await;
        check_fails(
            it.operator.move_group("late", false).await,
            FAILED,
            "--to-latest",
        );
    });
}

#[test]
fn a_size_limit_counts_too_and_records_without_a_timestamp_do_not_expire() {
    with_timestamp(-1, async |it| {
        it.admin(OLD)
            .set_config(ORDERS, ("retention.bytes", "150"))
            .await;
        let report = it.operator.check().await.expect("it is read");
        check_has(&report.warnings, "bytes (retention.bytes)");
        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it moves");

        it.check_all_refuse("the group 'g' has not read").await;

        it.commit(NEW, GROUP, (ORDERS, 5)).await;
        let notes = it
            .promote(ORDERS)
            .await
            .expect("they are read")
            .remove(0)
            .notes;
        check_has(&notes, "(retention.bytes)");
        assert!(!notes.concat().contains("retention.ms"));
        it.check_late_group_is_refused().await;
    });
}

#[test]
fn a_forced_promotion_applies_the_last_retention_of_the_source() {
    script(async |it| {
        it.copy_orders().await;
        it.admin(OLD)
            .set_config(ORDERS, ("retention.ms", "7000000"))
            .await;
        it.copy().await;
        it.shared.with(|world| world.destroy(OLD));

        it.operator.force(&[]).await.expect("it is a copy");

        assert_eq!(it.config("retention.ms").as_deref(), Some("7000000"));
        assert_eq!(it.config("retention.bytes").as_deref(), Some("-1"));
    });
}

impl Script {
    async fn check_late_group_is_refused(&self) {
        self.commit(OLD, "late", (ORDERS, 0)).await;
        let result = self.operator.move_group("late", false).await;
        check_fails(result, FAILED, "let it read them first");
    }
}
