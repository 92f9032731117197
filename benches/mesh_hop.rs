//! Compares a client with one connection, whose requests for the other shard cross the mesh, with a
//! client that has one connection per shard.
//!
//! `cargo bench --bench mesh_hop`; THALWEG_BENCH_DIR names a directory on the device to measure.
//! The two brokers alternate, and every run is verified. Both clients have the same total in
//! flight, or the one with two connections would wait half as long for the same disk.

mod support;

use std::time::Duration;

use support::broker::Broker;
use support::{Size, print_head};
use thalweg_base::ByteCount;
use thalweg_load::{Length, Plan, Workload};

const SEED: u64 = 1;
/// Target fraction of the steered throughput. A miss is reported but does not fail the bench.
const SHARE_MIN: f64 = 0.6;

/// One kind of traffic.
struct Case {
    name: &'static str,
    /// Requests in flight on the one connection, and on each of two.
    in_flight: (u32, u32),
    change: fn(&mut Plan),
}

const CASES: [Case; 3] = [
    Case {
        name: "produce, 64 KiB batches, six to a request",
        // With two connections, each carries its shard's three partitions.
        in_flight: (5, 5),
        change: |_| {},
    },
    Case {
        name: "produce, 1 KiB batches, one to a request",
        in_flight: (128, 64),
        change: |plan| {
            plan.batch_bytes = ByteCount(1 << 10);
            plan.request_batches = 1;
        },
    },
    Case {
        name: "fetch from memory",
        in_flight: (4, 2),
        change: |plan| {
            plan.workload = Workload::Consume;
            plan.consumers = 1;
        },
    },
];

fn main() {
    let size = Size::from_args(1, 5);
    print_head(SEED);
    let start = |name, layout| {
        Broker::start_as(
            name,
            "2",
            &format!("listener-layout = \"{layout}\"\ncache-bytes = 4294967296"),
        )
    };
    let steered = start("mesh_hop_ports", "ports");
    let shared = start("mesh_hop_node", "node");

    for case in CASES {
        let mut shares = Vec::new();
        for round in 0..size.runs {
            let (all, half) = case.in_flight;
            let rate = |broker, in_flight| rate(broker, &plan(broker, &case, in_flight, &size));
            // Alternate the order, so that neither broker always starts on an idle device.
            let (one, each) = if round % 2 == 0 {
                let one = rate(&shared, all);
                (one, rate(&steered, half))
            } else {
                let each = rate(&steered, half);
                (rate(&shared, all), each)
            };
            println!(
                "{}: one connection {one:.1} MB/s, one per shard {each:.1} MB/s, {:.2}",
                case.name,
                one / each
            );
            shares.push(one / each);
        }
        shares.sort_by(f64::total_cmp);
        let median = shares[shares.len() / 2];
        let reached = if median >= SHARE_MIN {
            "reached"
        } else {
            "NOT reached"
        };
        println!(
            "{}: by one connection {median:.2} of the steered rate (median); {SHARE_MIN:.2} is \
             wanted, and {reached}",
            case.name
        );
    }
}

fn rate(broker: &Broker, plan: &Plan) -> f64 {
    let (outcome, _) = broker.run(plan);
    let done = match plan.workload {
        Workload::Consume => outcome.consumed.bytes,
        _ => outcome.produced.bytes,
    };
    done as f64 / outcome.elapsed.as_secs_f64() / 1e6
}

fn plan(broker: &Broker, case: &Case, in_flight: u32, size: &Size) -> Plan {
    let (warm_up, seconds, fill) = if size.is_full {
        (1.0, 4.0, 512 << 20)
    } else {
        (0.05, 0.2, 4 << 20)
    };
    let mut plan = Plan {
        warm_up: Duration::from_secs_f64(warm_up),
        length: Length::Time(Duration::from_secs_f64(seconds)),
        seed: SEED,
        ..Plan::new(broker.address, "mesh-hop")
    };
    plan.fill = ByteCount(fill);
    plan.in_flight = in_flight;
    (case.change)(&mut plan);
    plan
}
