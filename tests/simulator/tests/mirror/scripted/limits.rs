//! Rates, sizes and timeouts.

use super::*;

const UNCOMPRESSED: [(&str, &str); 1] = [("compression.type", "uncompressed")];

#[test]
fn the_copy_keeps_to_its_rate() {
    script(async |it| {
        it.admin(OLD).create(OTHER, 1, &UNCOMPRESSED).await;
        it.write_keys(OLD, OTHER, &[(0, Some(10_000)); 50]).await;
        let (slow, began) = (
            it.operator.with(|it| it.rate = Some(50_000)),
            it.shared.now(),
        );

        assert_eq!(it.try_copy(&slow).await, Ok(()));

        let seconds = it.shared.now().since(began).0 / Span::seconds(1).0;
        assert!((9..15).contains(&seconds), "{seconds} s");
    });
}

#[test]
fn the_pauses_of_a_low_rate_do_not_make_the_mirror_read_batches_again() {
    script(async |it| {
        it.admin(OLD).create(OTHER, 1, &UNCOMPRESSED).await;
        it.write_keys(OLD, OTHER, &[(0, Some(50_000)); 5]).await;

        let slow = it.operator.with(|it| it.rate = Some(20_000));
        assert_eq!(it.try_copy(&slow).await, Ok(()));

        let bytes = it.shared.with(|world| world.transit.fetched_bytes);
        assert!(bytes < 300_000, "{bytes}");
    });
}

#[test]
fn appends_fit_into_the_requests_of_the_target_and_a_larger_batch_stops_its_topic() {
    let prepare = |world: &mut World| {
        let configs = &mut world.sims[NEW].cluster.broker_configs;
        configs.push(("socket.request.max.bytes", "65536".to_owned()));
    };
    script_on(single_nodes(), prepare, async |it| {
        it.admin(OLD).create(OTHER, 1, &UNCOMPRESSED).await;
        it.write_keys(OLD, OTHER, &[(0, Some(20_000)); 8]).await;
        it.copy().await;

        it.write_keys(OLD, OTHER, &[(0, Some(70_000))]).await;

        let report = it.operator.check().await.expect("it is read");
        check_has(&report.warnings, "a batch above 65536 bytes");
        it.check_stops(&it.operator, OTHER, "the batch at offset 8 exceeds")
            .await;
    });
}

#[test]
fn a_lag_of_zero_ends_before_the_fetch_from_a_frozen_source_times_out() {
    script(async |it| {
        let long = Span::seconds(600);
        let patient = it
            .operator
            .with(|it| (it.timing.request, it.timing.stale) = (long, long));
        let _mirror = patient.supervise(false);
        let lag = || it.shared.with(|world| world.transit.progress.lag);
        it.until(async || lag() == Some(0)).await;

        it.shared
            .with(|world| world.sims[OLD].cluster.net.world(0).pause(long));

        it.until(async || lag().is_none()).await;
    });
}

#[test]
fn verify_does_not_wait_for_each_partition_of_a_source_that_has_frozen() {
    script(async |it| {
        it.admin(OLD).create(OTHER, 30, &[]).await;
        it.copy_orders().await;
        let before = it.shared.with(|world| world.transit.fetched_bytes);
        let _fault = it.shared.spawn(async move |shared, _| {
            shared
                .until(|world| world.transit.fetched_bytes > before)
                .await;
            shared.with(|world| world.sims[OLD].cluster.net.world(0).pause(TIMEOUT));
        });

        let found = it
            .shared
            .within(Span::seconds(30), it.operator.verify(&[]))
            .await;

        assert!(!found.expect("it ends").expect("it has begun").is_equal());
    });
}

#[test]
fn an_outage_names_only_some_of_many_waiting_topics() {
    script(async |it| {
        for number in 0..30 {
            it.admin(OLD).create(&format!("t{number}"), 1, &[]).await;
        }
        let _mirror = it.operator.supervise(false);
        it.until(async || it.shared.with(|world| world.transit.progress.lag) == Some(0))
            .await;

        it.shared.with(|world| world.destroy(OLD));

        it.until_reported("further errors of this kind are not shown")
            .await;
        assert_eq!(it.messages().concat().matches("is waiting").count(), 10);
    });
}

#[test]
fn a_topic_without_an_id_that_is_created_again_during_a_pause_of_the_rate_is_stopped() {
    let prepare = |world: &mut World| world.transit.old_kafka = Some(OLD);
    script_on(single_nodes(), prepare, async |it| {
        it.write(OLD, ORDERS, 2).await;
        let mut slow = it.operator.with(|it| it.rate = Some(5));
        slow.options.timing.topics = Span::seconds(10);
        let _mirror = slow.supervise(false);
        it.shared
            .until(|world| world.transit.progress.bytes_copied > 0)
            .await;

        it.create_orders_again().await;

        it.until_reported("truncated or created again").await;
    });
}
