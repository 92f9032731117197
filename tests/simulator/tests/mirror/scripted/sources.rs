//! Sources with a remote tier, older requests, topics of their provider or foreign leader epochs.

use super::groups::GROUP;
use super::*;
use thalweg_base::failure::FAILED;
use thalweg_wire::ApiKey;

fn check_moves(prepare: fn(&mut World)) {
    script_on(single_nodes(), prepare, async |it| {
        it.commit(OLD, GROUP, (ORDERS, 2)).await;
        it.copy_orders().await;

        it.operator
            .move_group(GROUP, false)
            .await
            .expect("it moves");
        assert_eq!(it.operator.check_agreement().await, None);
    });
}

#[test]
fn a_source_whose_reads_take_longer_than_a_poll_moves() {
    check_moves(|world| world.transit.remote_read_ms = 400);
}

/// Gives the source the newest request versions of Redpanda's older releases,
/// and those of its default topic configs that differ from Kafka's.
fn imitate_redpanda(world: &mut World) {
    let newest = [
        (ApiKey::Metadata, 7),
        (ApiKey::ListOffsets, 4),
        (ApiKey::Fetch, 11),
        (ApiKey::OffsetFetch, 7),
        (ApiKey::FindCoordinator, 2),
        (ApiKey::ListGroups, 3),
        (ApiKey::DescribeGroups, 4),
        (ApiKey::DescribeAcls, 1),
        (ApiKey::DescribeConfigs, 2),
        (ApiKey::DescribeLogDirs, 2),
    ];
    world.transit.versions_max = newest.map(|(key, it)| (key as i16, it)).into();
    world.transit.source_configs = vec![
        ("delete.retention.ms", "-1"),
        ("flush.ms", "100"),
        ("max.compaction.lag.ms", "9223372036854"),
        ("max.message.bytes", "1048576"),
        ("message.timestamp.before.max.ms", "9223372036854"),
        ("min.cleanable.dirty.ratio", "0.2"),
        ("segment.bytes", "134217728"),
        ("segment.ms", "1209600000"),
    ];
}

#[test]
fn a_source_with_the_request_versions_and_config_values_of_redpanda_moves() {
    check_moves(imitate_redpanda);
}

#[test]
fn tombstones_that_redpanda_keeps_for_good_are_kept_by_the_copy() {
    script_on(single_nodes(), imitate_redpanda, async |it| {
        let report = it.operator.check().await.expect("it is read");
        it.promote_orders().await;

        check_has(&report.warnings, "delete.retention.ms=-1 becomes");
        assert_eq!(report.problems, [""; 0]);
        assert_eq!(it.config("delete.retention.ms"), Some(i64::MAX.to_string()));
    });
}

#[test]
fn a_topic_that_cannot_be_created_fails_every_command() {
    script(async |it| {
        it.copy_orders().await;
        it.promote(ORDERS).await.expect("it is complete");
        it.admin(OLD).create(OTHER, 1, &[]).await;
        let refused = ("message.timestamp.type", "Unknown");
        it.shared
            .with(|world| world.transit.source_configs = vec![refused]);

        check_fails(it.try_copy(&it.operator).await, FAILED, "not copied: other");

        let report = it.operator.check().await.expect("it is read");
        check_has(&report.problems, "INVALID_CONFIG");
        let status = it.operator.status(true).await.expect("it is read");
        let verified = it.operator.verify(&[]).await.expect("it is read");
        assert!(!status.is_caught_up() && !verified.is_equal());
        check_fails(it.operator.promote(&[]).await, FAILED, "INVALID_CONFIG");
    });
}

#[test]
fn check_waits_for_a_coordinator_that_is_loading() {
    script(async |it| {
        it.commit(OLD, GROUP, (ORDERS, 0)).await;
        it.shared.with(|world| world.transit.refused_listings = 3);

        let report = it.operator.check().await.expect("it is read");

        assert_eq!((report.problems, report.groups), (Vec::new(), 1));
        assert_eq!(it.shared.with(|world| world.transit.refused_listings), 0);
    });
}

#[test]
fn topics_of_the_provider_and_copies_that_are_excluded_later_hold_up_nothing() {
    const CANARY: &str = "__amazon_msk_canary";
    script(async |it| {
        for name in [CANARY, OTHER] {
            it.admin(OLD).create(name, 1, &[]).await;
        }
        it.copy_orders().await;
        it.write(OLD, OTHER, 1).await;

        assert_eq!(it.try_copy(&it.operator.excluding(OTHER)).await, Ok(()));

        assert_eq!(it.operator.check_agreement().await, None);
        check_has(&it.messages(), &format!("not mirrored: {CANARY}, {OTHER}"));
    });
}

#[test]
fn a_copy_that_one_run_excludes_and_another_selects_is_promoted() {
    script(async |it| {
        it.admin(OLD).create(OTHER, 1, &[]).await;
        for operator in [
            it.operator.selecting(&names(&[OTHER])),
            it.operator.excluding(OTHER),
        ] {
            assert_eq!(it.try_copy(&operator).await, Ok(()));
        }

        assert_eq!(it.operator.promote(&[]).await.map(|it| it.len()), Ok(2));
    });
}

#[test]
fn an_offset_with_a_leader_epoch_that_its_partition_never_reaches_is_copied() {
    script(async |it| {
        it.write(OLD, ORDERS, 3).await;
        it.commit(OLD, GROUP, (ORDERS, 0)).await;
        let mut request = commit_of(GROUP, ORDERS, &[(0, 2)]);
        request.topics[0].partitions[0].committed_leader_epoch = 900;
        it.send(OLD, &request, 7).await;

        let _mirror = it.operator.supervise(false);

        it.until_reported("has a newer leader epoch").await;
        it.until(async || it.offset(NEW).await == 2).await;
    });
}
