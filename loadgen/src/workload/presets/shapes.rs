//! Settings shared by the presets, and their reduction for smoke tests.

use thalweg_load::Keys;

use crate::workload::settings::{Kind, Settings};
use crate::workload::values::{KeyChoice, Lengths};

/// Reduces settings to a size for tests that still exercises every phase of a run.
pub fn shrink(full: Settings) -> Settings {
    // With fan-out, keep enough partitions for a fetch session.
    let partitions_max = if full.fan_out.is_some() { 600 } else { 40 };
    let partitions = full.partitions.map(|it| it.min(partitions_max));
    Settings {
        seconds: Some(0.5),
        warm_up: Some(0.1),
        fill: full.fill.map(|_| 8 << 20),
        backlog: full.backlog.map(|_| 8 << 20),
        lead: full.lead.map(|_| 0.3),
        partitions,
        producers: full.producers.map(|it| it.min(20)),
        rate: full.rate.map(|it| it.min(20_000)),
        topics: full.topics.map(|it| it.min(40)),
        idle: full.idle.map(|it| it.min(100)),
        ..full
    }
}

/// Returns a metrics pipeline. Its clients have the defaults of Kafka 4, except for the linger.
pub fn pipeline(rate: u64) -> Settings {
    Settings {
        workload: Some(Kind::Both),
        partitions: Some(64),
        record_bytes: Some(Lengths::from(100)),
        keys: Some(KeyChoice(Keys::Uniform(100_000))),
        batch_bytes: Some(16 << 10),
        linger_ms: Some(1.0),
        producers: Some(4),
        in_flight: Some(5),
        is_preset_in_flight: true,
        acks: Some(-1),
        idempotent: Some(true),
        groups: Some(1),
        consumers: Some(1),
        rate: Some(rate),
        warm_up: Some(2.0),
        seconds: Some(30.0),
        ..Settings::default()
    }
}

/// Returns a pipeline for three local nodes. Its rate is low, because three JVMs need most of two
/// cores at a few hundred requests a second.
pub fn replicated_pipeline() -> Settings {
    Settings {
        partitions: Some(12),
        replicas: Some(3),
        ..pipeline(100)
    }
}

/// Returns the load of Kreps's 2014 benchmark: 100-byte records, six partitions, 64 KiB batches.
pub fn two_million() -> Settings {
    Settings {
        workload: Some(Kind::Produce),
        partitions: Some(6),
        record_bytes: Some(Lengths::from(100)),
        batch_bytes: Some(64 << 10),
        request_batches: Some(6),
        is_preset_request_batches: true,
        producers: Some(1),
        in_flight: Some(5),
        is_preset_in_flight: true,
        acks: Some(1),
        is_preset_acks: true,
        warm_up: Some(2.0),
        seconds: Some(10.0),
        ..Settings::default()
    }
}

pub fn fetch(consumers: u32) -> Settings {
    Settings {
        workload: Some(Kind::Consume),
        consumers: Some(consumers),
        in_flight: Some(2),
        fill: Some(4 << 30),
        ..two_million()
    }
}

pub fn open_loop(linger_ms: f64) -> Settings {
    Settings {
        rate: Some(50_000),
        batch_bytes: Some(16 << 10),
        linger_ms: Some(linger_ms),
        request_batches: Some(1),
        seconds: Some(20.0),
        ..two_million()
    }
}

/// Returns the load of `two_million` at a fixed rate, from a producer with `linger.ms=1`.
pub fn steady(rate: u64) -> Settings {
    Settings {
        rate: Some(rate),
        linger_ms: Some(1.0),
        seconds: Some(60.0),
        ..two_million()
    }
}

pub fn over_partitions(partitions: u32) -> Settings {
    Settings {
        partitions: Some(partitions),
        batch_bytes: Some(16 << 10),
        request_batches: Some(1),
        producers: Some(2),
        in_flight: Some(64),
        ..two_million()
    }
}

/// Returns a load of one record per request and one request in flight per connection.
pub fn unbatched(connections: u32) -> Settings {
    Settings {
        batch_bytes: Some(200),
        request_batches: Some(1),
        producers: Some(connections),
        in_flight: Some(1),
        ..two_million()
    }
}

/// Returns a load in which one connection in twenty sends a record a second; the rest are idle.
pub fn connections(all: u32) -> Settings {
    let active = all / 20;
    Settings {
        idle: Some(all - active),
        rate: Some(active.into()),
        in_flight: two_million().in_flight,
        ..unbatched(active)
    }
}
