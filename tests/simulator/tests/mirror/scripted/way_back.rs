//! When `reverse` and `run --back` work, and why they refuse otherwise.

use super::super::consumers::Member;
use super::super::world::FAILBACK;
use super::*;
use thalweg_base::failure::{FAILED, TRY_AGAIN};
use thalweg_wire::mirror::MIRROR_STATE;

impl Script {
    async fn copy_back(&self) -> Result<(), Failure> {
        let operator = self.operator.with(|options| options.until_caught_up = true);
        operator.run(true, Stop::default()).await
    }

    /// Checks that `run --back` stops with this message, and that the source ends at `end`.
    async fn check_not_copied_back(&self, topic: &str, text: &str, end: i64) {
        check_fails(self.copy_back().await, FAILED, "not copied back");
        check_has(&self.messages(), text);
        assert_eq!(self.log(OLD, topic).await.end, end);
    }

    async fn check_not_reversed(&self, text: &str) {
        check_fails(self.operator.reverse(&names(&[ORDERS])).await, FAILED, text);
        self.write(OLD, ORDERS, 1).await;
    }
}

#[test]
fn a_reversed_source_gets_the_transactions_of_the_promoted_topic() {
    script(async |it| {
        it.promote_orders().await;
        let mut producer = it.begin_transaction(NEW, ORDERS).await;
        producer.end(false).await.expect("it aborts");
        it.until(async || it.log(NEW, ORDERS).await.end == 5).await;

        it.operator.reverse(&[]).await.expect("it was planned");
        assert_eq!(
            it.try_copy(&Operator::new(&it.shared, FAILBACK)).await,
            Ok(())
        );

        assert_eq!(it.operator.difference(ORDERS).await, None);
    });
}

#[test]
fn a_topic_that_is_not_promoted_has_no_way_back() {
    script(async |it| {
        it.copy_orders().await;

        check_fails(
            it.copy_back().await,
            FAILED,
            "no selected topic is promoted",
        );
        check_fails(
            it.operator.reverse(&[]).await,
            FAILED,
            "has no promoted topics",
        );
        it.check_not_reversed("it has not been promoted").await;
    });
}

#[test]
fn a_topic_that_was_promoted_by_force_has_no_way_back() {
    script(async |it| {
        it.copy_orders().await;
        it.operator.force(&[]).await.expect("it is a copy");
        it.write(NEW, ORDERS, 1).await;
        it.commit(NEW, "g", (ORDERS, 1)).await;

        it.check_not_copied_back(ORDERS, "promoted by force", 3)
            .await;
        check_fails(
            it.operator.move_group("g", true).await,
            FAILED,
            "promoted by force",
        );
        it.check_not_reversed("promoted by force").await;
    });
}

#[test]
fn a_source_with_later_writes_has_no_way_back() {
    script(async |it| {
        it.promote_orders().await;
        it.write(NEW, ORDERS, 2).await;

        it.write(OLD, ORDERS, 1).await;

        (it.check_not_copied_back(ORDERS, "that are not the promoted topic's", 4)).await;
        it.check_not_reversed("ends at offset 4, and was promoted at 3")
            .await;
    });
}

#[test]
fn the_way_back_to_kafka_keeps_offsets_and_ends_before_a_transaction() {
    script(async |it| {
        it.promote_orders().await;
        it.write(NEW, ORDERS, 2).await;
        assert_eq!(it.copy_back().await, Ok(()));
        assert_eq!(
            it.log(OLD, ORDERS).await.committed,
            it.log(NEW, ORDERS).await.committed
        );

        it.write(NEW, ORDERS, 1).await;
        let _producer = it.begin_transaction(NEW, ORDERS).await;

        (it.check_not_copied_back(ORDERS, "offset 6 is in a transaction", 6)).await;
    });
}

#[test]
fn the_way_back_to_kafka_ends_before_a_gap() {
    script(async |it| {
        it.promote_orders().await;
        it.write(NEW, ORDERS, 3).await;

        it.admin(NEW).delete_records(ORDERS, 0, 1).await;

        (it.check_not_copied_back(ORDERS, "offset 3 is deleted or compacted", 3)).await;
    });
}

#[test]
fn the_way_back_to_kafka_does_not_replace_timestamps() {
    script(async |it| {
        let stamped = ("message.timestamp.type", "LogAppendTime");
        it.admin(OLD).set_config(ORDERS, stamped).await;
        it.promote_orders().await;

        it.write(NEW, ORDERS, 1).await;

        it.check_not_copied_back(ORDERS, "LogAppendTime", 3).await;
    });
}

#[test]
fn the_offsets_of_a_group_that_moved_without_the_command_follow_after_reverse() {
    script(async |it| {
        it.copy_orders().await;
        let member = Member::join_only(&it.shared, "g", OLD).await;
        it.shared.finish([member]).await;
        it.commit(OLD, "g", (ORDERS, 1)).await;
        it.promote(ORDERS).await.expect("it is complete");
        it.commit(NEW, "g", (ORDERS, 3)).await;

        it.operator.reverse(&[]).await.expect("it was planned");
        assert_eq!(
            it.try_copy(&Operator::new(&it.shared, FAILBACK)).await,
            Ok(())
        );

        assert_eq!(it.offset(OLD).await, 3);
    });
}

#[test]
fn writes_to_the_source_after_the_way_back_are_reported() {
    script(async |it| {
        it.promote_orders().await;
        it.write(NEW, ORDERS, 2).await;
        assert_eq!(it.copy_back().await, Ok(()));

        it.write(NEW, ORDERS, 2).await;
        it.write(OLD, ORDERS, 1).await;

        let reason = it.status_of(ORDERS, true).await.reason;
        check_has(reason.as_slice(), "has records from offset 5 on");
    });
}

#[test]
fn the_way_back_to_a_read_only_source_fails_in_time() {
    script(async |it| {
        it.promote_orders().await;
        it.write(NEW, ORDERS, 1).await;

        it.admin(OLD)
            .set_config(ORDERS, (MIRROR_STATE, "read-only"))
            .await;

        check_fails(it.copy_back().await, TRY_AGAIN, "has not caught up");
        check_has(&it.messages(), "NOT_ENOUGH_REPLICAS");
    });
}

#[test]
fn a_mirror_that_has_not_noticed_a_promotion_does_not_prevent_the_failback() {
    script(async |it| {
        it.copy_orders().await;
        let unaware = it.operator.with(|it| it.timing.topics = Span::seconds(60));
        let _mirror = unaware.supervise(false);
        it.promote(ORDERS).await.expect("it is complete");
        it.write(NEW, ORDERS, 2).await;

        // The mirror validates the copy with the source's next leader.
        it.shared.with(|world| world.sims[OLD].cluster.kill(0));
        it.shared.heal().await;
        it.shared.sleep(unaware.options.timing.stale).await;

        it.operator.reverse(&[]).await.expect("it was planned");
    });
}

#[test]
fn a_running_backup_continues_once_its_restored_topic_is_reversed() {
    script(async |it| {
        let backup = it.operator.with(|it| it.keep = true);
        it.write(OLD, ORDERS, 3).await;
        assert_eq!(it.try_copy(&backup).await, Ok(()));
        let _mirror = backup.supervise(false);
        it.admin(OLD).delete(ORDERS).await;
        let restore = Operator::new(&it.shared, FAILBACK);
        assert_eq!(it.try_copy(&restore).await, Ok(()));
        it.until_reported("deleted and created again").await;
        restore.promote(&[]).await.expect("it is complete");

        restore.reverse(&[]).await.expect("it was planned");

        it.until(async || it.status_of(ORDERS, false).await.lag == Some(0))
            .await;
    });
}
