//! Measures the real broker's durable produce throughput, with pre-encoded batches over loopback.
//!
//! `cargo bench --bench produce_path`; THALWEG_BENCH_DIR names a directory on the device to
//! measure. Every run is verified. The device is measured before and after; the higher rate is
//! used.
//!
//! The first run uses a newly started broker, which spends CPU time growing its cache. The others
//! start once the 1 GiB cache is full, which is the steady state.
//!
//! With one batch in flight, the device is measured around each of several short runs, because its
//! latency changes by the second on a shared machine.

mod support;

use std::time::Duration;

use support::broker::Broker;
use support::{Size, print_head};
use thalweg_base::ByteCount;
use thalweg_load::{Length, Outcome, Plan};
use thalweg_runtime::probe::{DeviceFinding, share_reached};

const SEED: u64 = 1;

fn main() {
    let size = Size::from_args(1, 1);
    print_head(SEED);
    let broker = Broker::start_as("produce_path", "2", "cache-bytes = 1073741824");
    let before = broker.device(size.is_full);

    let mut runs = Vec::new();
    for (producers, cache) in [(1, "growing"), (1, "full"), (3, "full")] {
        let mut plan = plan(&broker, &size);
        plan.producers = producers;
        runs.push((
            format!("64 KiB batches, 6 partitions, {producers} producers, cache {cache}"),
            plan,
        ));
    }
    let mut done = Vec::new();
    for (number, (name, plan)) in runs.iter().enumerate() {
        if number == 1 && size.is_full {
            broker.fill_cache(plan);
        }
        done.push((name, broker.run(plan)));
    }

    let after = broker.device(size.is_full);
    let best = before.best().max(after.best()) / 1e6;
    println!("device's flushed rate {best:.0} MB/s; {}", bare(&before));
    println!("device afterwards: {}", bare(&after));
    for (name, (outcome, cpu_seconds)) in &done {
        print(name, outcome, *cpu_seconds, best);
    }
    one_in_flight(&broker, &size);
}

/// Compares the latency of a single in-flight record with that of a raw flushed write.
fn one_in_flight(broker: &Broker, size: &Size) {
    let (rounds, seconds) = if size.is_full { (9, 2.0) } else { (1, 0.2) };
    let plan = Plan {
        // One leader: a connection to each of two would have two batches in flight.
        partitions: 1,
        batch_bytes: ByteCount(200),
        request_batches: 1,
        in_flight: 1,
        warm_up: Duration::from_millis(100),
        length: Length::Time(Duration::from_secs_f64(seconds)),
        ..plan(broker, size)
    };
    let mut before = broker.device(false);
    let (mut p50s, mut p99s) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let (outcome, _) = broker.run(&plan);
        let after = broker.device(false);
        let us = |quantile| outcome.produced.latencies.value_at_quantile(quantile) as f64 / 1e3;
        let between = |of: fn(&DeviceFinding) -> u64| (of(&before) + of(&after)) as f64 / 2e3;
        let (bare50, bare99) = (between(|it| it.single_p50.0), between(|it| it.single_p99.0));
        println!(
            "one batch of one record in flight: p50 {:.0} us, p99 {:.0} us; bare p50 \
             {bare50:.0} us, p99 {bare99:.0} us",
            us(0.5),
            us(0.99),
        );
        p50s.push(us(0.5) / bare50);
        p99s.push(us(0.99) / bare99);
        before = after;
    }
    for (name, mut ratios) in [("p50", p50s), ("p99", p99s)] {
        ratios.sort_unstable_by(f64::total_cmp);
        println!(
            "one in flight: {name} is {:.2} times the bare write and flush ({:.2} to {:.2}, median \
             of {rounds} rounds)",
            ratios[ratios.len() / 2],
            ratios[0],
            ratios[ratios.len() - 1]
        );
    }
}

fn plan(broker: &Broker, size: &Size) -> Plan {
    let (warm_up, seconds) = if size.is_full {
        (2.0, 10.0)
    } else {
        (0.1, 0.4)
    };
    Plan {
        warm_up: Duration::from_secs_f64(warm_up),
        length: Length::Time(Duration::from_secs_f64(seconds)),
        seed: SEED,
        ..Plan::new(broker.address, "produce-path")
    }
}

fn bare(device: &DeviceFinding) -> String {
    let us = |span: thalweg_base::Span| span.0 as f64 / 1e3;
    let (p50, p99) = (us(device.single_p50), us(device.single_p99));
    format!("4 KiB written and flushed p50 {p50:.0} us, p99 {p99:.0} us")
}

fn p50_us(outcome: &Outcome) -> f64 {
    outcome.produced.latencies.value_at_quantile(0.5) as f64 / 1e3
}

fn print(name: &str, outcome: &Outcome, cpu_seconds: f64, device_mb_s: f64) {
    let seconds = outcome.elapsed.as_secs_f64();
    let bytes = outcome.produced.bytes as f64;
    let speed = bytes / seconds / 1e6;
    let p99 = outcome.produced.latencies.value_at_quantile(0.99) as f64 / 1e3;
    println!(
        "{name}: {:.0} records/s, {speed:.1} MB/s, {:.1} % of the device, p50 {:.0} us, \
         p99 {p99:.0} us, {:.2} broker CPU s/GB, {} records read back",
        outcome.produced.records as f64 / seconds,
        100.0 * share_reached(speed, device_mb_s),
        p50_us(outcome),
        cpu_seconds / (bytes / 1e9),
        outcome.verdict.read
    );
}
