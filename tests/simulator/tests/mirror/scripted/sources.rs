//! Sources with a remote tier, older requests, topics of their provider or foreign leader epochs.

use super::groups::GROUP;
use super::*;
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

#[test]
fn a_source_with_the_request_versions_of_redpanda_moves() {
    check_moves(|world| {
        let newest = [
            (ApiKey::ListOffsets, 4),
            (ApiKey::Metadata, 7),
            (ApiKey::Fetch, 11),
        ];
        world.transit.versions_max = newest.map(|(key, it)| (key as i16, it)).into();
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
