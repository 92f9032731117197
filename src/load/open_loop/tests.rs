use super::*;
use crate::measure::Shared;
use crate::route::Numbering;

#[test]
fn records_are_due_at_the_rate_of_all_lanes_together() {
    let mut plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
    plan.producers = 4;
    // The second leader has twice as many partitions as the first.
    let leaders = [0, 1, 1, 0, 1, 1];
    let addresses = [plan.address; 2];
    let route = Route::new(4, &addresses, &leaders, None, Numbering::of(&plan));
    let schedule = Schedule::new(&plan, &route, 1_200, 10, 0);

    let second_of = |leader, records| {
        let lane = Lane {
            producer: 1,
            leader,
        };
        schedule.due_ns(lane, records) - schedule.due_ns(lane, 0)
    };

    // 100 and 200 records/s from each of four producers.
    assert_eq!(second_of(0, 100), 1_000_000_000);
    assert_eq!(second_of(1, 200), 1_000_000_000);
}

#[test]
fn due_records_that_were_never_sent_count_as_waiting_until_the_end() {
    let plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
    let route = Route::new(1, &[plan.address], &[0; 6], None, Numbering::of(&plan));
    let schedule = Schedule::new(&plan, &route, 1_000, 10, 0);
    let shared = Shared::new();
    let mut tally = Tally::new(&shared, &shared.produced);
    let lane = route.lanes()[0];
    let stopped = schedule.due_ns(lane, 0) + 1_005_500_000;

    // With ten records per request, the last fully due request ends with record 999.
    count_unsent(&schedule, lane, |it| it, 500..510, stopped, &mut tally);

    let side = tally.finish();
    assert_eq!(side.overdue, 406, "those that have waited for over 100 ms");
    assert!(side.silence_ns_max > 1_000_000_000, "no reply has come");
    let latencies = side.latencies;
    assert_eq!(latencies.len(), 500);
    let ms = |quantile| latencies.value_at_quantile(quantile) / 1_000_000;
    assert_eq!((ms(0.0), ms(1.0)), (6, 505));
}

#[test]
fn a_shared_sample_is_never_below_a_latency_and_less_than_one_percent_above() {
    let plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
    let (addresses, leaders) = ([plan.address; 2], [0, 1, 1, 0, 1, 1]);
    let route = Route::new(1, &addresses, &leaders, None, Numbering::of(&plan));
    let lane = route.lanes()[0];
    for (is_sticky, wait_ns) in [(false, 200_000), (true, 200_000), (false, 9_000_000_000)] {
        let schedule = Schedule::new(&plan, &route, 2_000_000, 500, 0).sticky(&plan, is_sticky);
        let now = schedule.due_ns(lane, 999) + wait_ns;

        let samples: Vec<_> = schedule.latencies(lane, 500..1_000, now).collect();

        assert!(samples.len() < 250, "{} samples", samples.len());
        assert_eq!(samples.iter().map(|it| it.1).sum::<u64>(), 500);
        let repeated = |&(ns, count): &(u64, u64)| std::iter::repeat_n(ns, count as usize);
        for (record, found) in (500..).zip(samples.iter().flat_map(repeated)) {
            let exact = now - schedule.due_ns(lane, record);
            assert!((exact..exact + exact / 100).contains(&found), "{record}");
        }
    }
}

#[test]
fn a_batch_fills_for_the_whole_linger_however_many_leaders_share_the_partitions() {
    let mut plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
    (plan.producers, plan.partitions, plan.request_batches) = (2, 6, 6);
    (plan.rate, plan.linger) = (Some(120_000), Duration::from_millis(5));

    let records = [1, 2, 6].map(|leaders| plan.batch_records_max(leaders));

    // Each producer has 10,000 records a second for each partition.
    assert_eq!(records, [50; 3]);
}

#[test]
fn many_low_rate_producers_keep_the_rate_from_the_first_second() {
    let mut plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
    (plan.producers, plan.request_batches) = (500, 1);
    let leaders = [0, 1, 0, 1, 0, 1];
    let addresses = [plan.address; 2];
    let route = Route::new(500, &addresses, &leaders, None, Numbering::of(&plan));
    let schedule = Schedule::new(&plan, &route, 500, 1, 0);

    let mut seconds = [0; 4];
    for lane in route.lanes() {
        for record in 0..4 {
            let due = schedule.due_ns(lane, record) - START_AFTER_NS;
            if let Some(second) = seconds.get_mut((due / 1_000_000_000) as usize) {
                *second += 1;
            }
        }
    }

    assert_eq!(seconds, [500; 4]);
}
