//! When `promote` refuses, what `promote --force` reports, and that both survive a kill.

use super::super::operator::KILLED;
use super::*;
use thalweg_base::failure::{FAILED, TRY_AGAIN};
use thalweg_mirror::TopicState;
use thalweg_wire::mirror::{MIRROR_STATE, MirrorState};

impl Script {
    /// Checks that `promote` refuses `ORDERS`, and leaves it to the mirror.
    async fn check_not_promoted(&self, code: u8, text: &str) {
        check_fails(self.promote(ORDERS).await, code, text);
        let state = self.shared.with(|world| world.state(NEW, ORDERS));
        assert_eq!(state, Some(MirrorState::Mirroring));
    }
}

#[test]
fn promote_needs_a_copy() {
    script(async |it| {
        check_fails(it.operator.promote(&[]).await, FAILED, "has no copies");
        check_fails(it.operator.force(&[]).await, FAILED, "has no copies");
        check_fails(
            it.promote(ORDERS).await,
            FAILED,
            "the target has no topic orders",
        );
    });
}

#[test]
fn promote_refuses_a_source_that_is_written_and_says_how_to_stop_that() {
    script(async |it| {
        it.copy_orders().await;
        let _mirror = it.operator.supervise(false);
        let to = it.destination(OLD, ORDERS);
        let _writer = it.shared.spawn(async move |shared, _| {
            while Producer::new(&shared, OLD)
                .send(&to, &[(0, Some(0))])
                .await
                .is_ok()
            {
                shared.sleep(Span::millis(20)).await;
            }
        });

        it.check_not_promoted(TRY_AGAIN, "--operation Write --topic orders")
            .await;
    });
}

#[test]
fn promote_refuses_a_copy_that_lacks_records_or_partitions() {
    script(async |it| {
        it.copy_orders().await;

        it.write(OLD, ORDERS, 1).await;
        (it.check_not_promoted(TRY_AGAIN, "ends at offset 3, and the source at 4")).await;
        it.admin(OLD).add_partition(ORDERS).await;
        (it.check_not_promoted(TRY_AGAIN, "3 partitions on the source, and 2")).await;
    });
}

#[test]
fn promote_refuses_an_open_transaction() {
    script(async |it| {
        it.write(OLD, ORDERS, 1).await;
        let _producer = it.begin_transaction(OLD, ORDERS).await;
        it.copy().await;

        (it.check_not_promoted(TRY_AGAIN, "has an open transaction, from offset 1 on")).await;
    });
}

#[test]
fn promote_refuses_the_copy_of_an_earlier_topic() {
    script(async |it| {
        it.copy_orders().await;

        it.create_orders_again().await;

        it.check_not_promoted(FAILED, "deleted and created again")
            .await;
    });
}

#[test]
fn promote_compares_the_keys_that_no_mirror_has_compared() {
    script(async |it| {
        it.miss_tombstone().await;
        let end = it.log(OLD, KEYS).await.end;
        let mirror = it.operator.supervise(false);
        let is_copied = |it: &mut World| it.facts(NEW, KEYS, 0).is_some_and(|it| it.end.0 == end);
        it.shared.until(is_copied).await;
        drop(mirror);

        let result = it.promote(KEYS).await;

        check_fails(
            result,
            FAILED,
            "in keys:0, only the target has the record at offset 0",
        );
        it.check_restart_follows_the_advice().await;
    });
}

impl Script {
    pub(super) async fn check_restart_follows_the_advice(&self) {
        self.operator.restart(KEYS, true).await.expect("it may go");
        self.copy().await;
        self.promote(KEYS).await.expect("it is complete");
        assert_eq!(self.operator.difference(KEYS).await, None);
    }
}

#[test]
fn promote_refuses_a_topic_that_was_made_writable_by_hand() {
    script(async |it| {
        it.copy_orders().await;

        it.admin(NEW)
            .set_config(ORDERS, (MIRROR_STATE, "none"))
            .await;

        check_fails(
            it.promote(ORDERS).await,
            FAILED,
            "writable without a promotion",
        );
        assert_eq!(it.status_of(ORDERS, true).await.state, TopicState::Stopped);
        check_fails(
            it.try_copy(&it.operator).await,
            FAILED,
            "not copied: orders",
        );
        let report = it.operator.check().await.expect("it is read");
        check_has(&report.problems, "writable without a promotion");
    });
}

#[test]
fn promote_names_the_groups_left_behind_and_the_mirror_reports_later_writes() {
    script(async |it| {
        it.commit(OLD, "g", (ORDERS, 0)).await;
        it.copy_orders().await;

        let promoted = it.promote(ORDERS).await.expect("it is complete");
        let _mirror = it.operator.supervise(false);
        it.write(OLD, ORDERS, 1).await;

        assert_eq!(promoted[0].ends, [3, 0]);
        check_has(&promoted[0].notes, "these groups have not moved");
        it.until_reported("orders:0 on the source has records from offset 3 on")
            .await;
        let found = it.operator.verify(&[]).await.expect("it is read");
        check_has(
            &found.topics[0].1.differences,
            "only the source has the records",
        );
        for has_source in [true, false] {
            let status = it.operator.status(has_source).await.expect("it is read");
            assert!(!status.is_caught_up(), "{status:?}");
        }
        assert!(it.promote(ORDERS).await.expect("it is promoted")[0].has_later_writes);
    });
}

#[test]
fn a_forced_promotion_aborts_open_transactions_and_says_what_may_be_missing() {
    script(async |it| {
        let _producer = it.begin_transaction(OLD, ORDERS).await;
        it.copy_orders().await;
        it.shared.with(|world| world.destroy(OLD));

        let promoted = it.operator.force(&[]).await.expect("it needs no source");

        check_has(&promoted[0].notes, "aborted (1 in all partitions)");
        check_has(&promoted[0].notes, "since the mirror last saw it");
        it.write(NEW, ORDERS, 1).await;
        let committed = it.log(NEW, ORDERS).await.committed;
        assert_eq!(Vec::from_iter(committed.into_keys()), [1, 2, 3, 5]);
    });
}

#[test]
fn promote_refuses_a_copy_that_has_deleted_what_the_source_retains() {
    script(async |it| {
        it.copy_orders().await;

        it.admin(NEW).delete_records(ORDERS, 0, 1).await;

        it.check_not_promoted(FAILED, "the target has deleted offsets 0 to 1")
            .await;
        it.operator.restart(ORDERS, true).await.expect("it may go");
        it.copy().await;
        it.promote(ORDERS).await.expect("it is complete");
        assert_eq!(it.log(NEW, ORDERS).await.start, 0);
    });
}

#[test]
fn promoting_all_topics_refuses_one_without_a_copy_unless_it_is_excluded() {
    script(async |it| {
        it.copy_orders().await;
        it.admin(OLD).create("other", 1, &[]).await;

        check_fails(
            it.operator.promote(&[]).await,
            TRY_AGAIN,
            "other has no copy",
        );
        assert!(
            !it.operator
                .verify(&[])
                .await
                .expect("it is read")
                .is_equal()
        );
        assert!(
            !it.operator
                .status(true)
                .await
                .expect("it is read")
                .is_caught_up()
        );
        assert_eq!(it.try_copy(&it.operator.excluding(OTHER)).await, Ok(()));
        assert_eq!(it.operator.check_agreement().await, None);

        check_has(&it.messages(), "they are not mirrored: other");
    });
}

#[test]
fn a_forced_promotion_of_a_copy_that_has_not_begun_can_be_repeated_after_a_kill() {
    script(async |it| {
        let mirror = it.operator.supervise(false);
        it.shared
            .until(|world| world.topic(NEW, ORDERS).is_some())
            .await;
        drop(mirror);
        let operator = it.operator.clone();
        let command = it
            .shared
            .spawn(async move |_, _| drop(operator.force(&[]).await));
        it.shared
            .until(|world| world.state(NEW, ORDERS) == Some(MirrorState::ReadOnly))
            .await;
        drop(command);

        let promoted = it.operator.force(&[]).await.expect("it can be repeated");

        assert_eq!(promoted[0].ends, [0, 0]);
        it.write(NEW, ORDERS, 1).await;
    });
}

/// Kills a promotion after each of its requests in turn, from its first change on. Then the source
/// gets another record, unless it is too late for that, and the promotion is repeated.
fn check_kills(is_forced: bool) {
    let has_ended = std::cell::Cell::new(false);
    for requests in (1..).take_while(|_| !has_ended.get()) {
        script(async |it| {
            it.copy_orders().await;
            let promote = async |operator: &Operator| match is_forced {
                true => operator.force(&[]).await,
                false => operator.promote(&[]).await,
            };
            let mut killed = it.operator.clone();
            killed.requests_max = Some(requests);
            let result = promote(&killed).await;
            assert!(result.as_ref().err().is_none_or(|it| it.message == KILLED));
            has_ended.set(result.is_ok());

            it.write(OLD, ORDERS, 1).await;
            let _mirror = it.operator.supervise(false);
            let promoted = promote(&it.operator).await.expect("it can be repeated");

            let end = promoted[0].ends[0];
            it.write(NEW, ORDERS, 1).await;
            assert_eq!(it.log(NEW, ORDERS).await.end, end + 1);
            assert_eq!(it.status_of(ORDERS, true).await.state, TopicState::Promoted);
            if end < 4 {
                it.until_reported("which the promoted topic lacks").await;
            }
        });
    }
}

#[test]
fn a_planned_promotion_can_be_repeated_after_a_kill_at_any_request() {
    check_kills(false);
}

#[test]
fn a_forced_promotion_can_be_repeated_after_a_kill_at_any_request() {
    check_kills(true);
}

#[test]
fn a_mirror_that_resumes_after_a_promotion_does_not_take_the_new_records_for_a_divergence() {
    script(async |it| {
        it.copy_orders().await;
        let unaware = it.operator.with(|it| it.timing.topics = Span::seconds(60));
        let _mirror = unaware.supervise(false);
        it.promote(ORDERS).await.expect("it is complete");
        it.write(NEW, ORDERS, 2).await;

        it.write(OLD, ORDERS, 1).await;

        it.until_reported("which the promoted topic lacks").await;
        assert!(!it.messages().concat().contains("is stopped"));
    });
}

#[test]
fn writes_to_a_source_topic_that_was_created_again_after_the_promotion_are_reported() {
    script(async |it| {
        it.promote_orders().await;

        it.create_orders_again().await;

        let reason = it.status_of(ORDERS, true).await.reason;
        check_has(reason.as_slice(), "has records from offset 0 on");
    });
}

#[test]
fn a_promoted_topic_does_not_count_as_caught_up_if_its_source_cannot_be_read() {
    script(async |it| {
        it.promote_orders().await;
        let status = async || it.operator.status(true).await.expect("it is read");
        assert!(status().await.is_caught_up());

        it.shared.with(|world| world.transit.latency[OLD] = TIMEOUT);

        assert!(!status().await.is_caught_up());
    });
}
