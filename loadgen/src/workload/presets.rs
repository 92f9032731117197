//! Named scenarios, each in a full size and in a smoke size for tests.

mod shapes;

use shapes::{
    connections, fetch, open_loop, over_partitions, pipeline, replicated_pipeline, shrink, steady,
    two_million, unbatched,
};
use thalweg_load::{Keys, ZIPF_SKEW};

use crate::workload::settings::{JavaClient, Kind, Settings};
use crate::workload::values::{KeyChoice, Lengths};

pub const REPLAY: &str = "replay";
/// The preset in which the Java client sends large records without keys.
pub const JAVA_PRESET: &str = "java-50k";
/// The client's JVM is new in every run. The report shows how much it still compiles after this.
const JAVA_WARM_UP_SECONDS: f64 = 20.0;

pub struct Preset {
    pub name: &'static str,
    /// Presets with the same number are variants of one benchmark.
    pub scenario: u32,
    pub about: &'static str,
    full: Full,
}

/// A preset's full-size settings.
#[derive(Clone, Copy)]
pub enum Full {
    Run(fn() -> Settings),
    /// A load that compares a one-core and a two-core broker, both started by loadgen.
    Cores(fn() -> Settings),
    /// A load on brokers that loadgen starts in a particular way.
    On(Deployment, fn() -> Settings),
}

/// How the brokers of a preset run, if not as single nodes on the machine's own disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Deployment {
    ThreeNodes,
    /// Three nodes, of which one is throttled.
    SlowNode,
    CloudVolume,
}

/// Returns true if Apache's Java client runs the preset of this name.
pub fn is_java_preset(name: &str) -> bool {
    Preset::named(name).is_ok_and(|it| it.settings(false).java_client.is_some())
}

impl Preset {
    pub fn named(name: &str) -> Result<&'static Self, String> {
        PRESETS.iter().find(|it| it.name == name).ok_or_else(|| {
            let known: Vec<&str> = PRESETS.iter().map(|it| it.name).collect();
            format!("no preset {name:?}; there are: {}", known.join(", "))
        })
    }

    pub fn settings(&self, smoke: bool) -> Settings {
        let (Full::Run(full) | Full::Cores(full) | Full::On(_, full)) = self.full;
        if smoke { shrink(full()) } else { full() }
    }

    /// Returns the core counts to compare, which is empty for most presets.
    pub fn cores(&self) -> &'static [usize] {
        match self.full {
            Full::Run(_) | Full::On(..) => &[],
            Full::Cores(_) => &[2, 1],
        }
    }

    pub fn deployment(&self) -> Option<Deployment> {
        match self.full {
            Full::On(deployment, _) => Some(deployment),
            Full::Run(_) | Full::Cores(_) => None,
        }
    }

    /// Returns the settings for one running broker. Fails if the preset needs a comparison.
    pub fn settings_for_one(&self, smoke: bool) -> Result<Settings, String> {
        match self.cores() {
            [] if is_java_preset(self.name) => Err(format!(
                "{}: only a comparison starts the Java client: run `loadgen versus \
                 --preset {0} --data-dir DIR`",
                self.name
            )),
            [] if self.deployment().is_some() => Err(format!(
                "{}: needs brokers that loadgen starts: run `loadgen versus --preset {0} \
                 --data-dir DIR`",
                self.name
            )),
            [] => Ok(self.settings(smoke)),
            _ => Err(format!(
                "{}: compares brokers that it starts itself, with two cores and with one: run \
                 `loadgen versus --preset {0} --data-dir DIR`",
                self.name
            )),
        }
    }
}

pub const PRESETS: &[Preset] = &[
    Preset {
        name: "pipeline",
        scenario: 16,
        about: "4 keyed producers, 64 partitions, 1 ms of linger, a tailing group: 50,000/s",
        full: Full::Run(|| pipeline(50_000)),
    },
    Preset {
        name: "pipeline-5k",
        scenario: 16,
        about: "pipeline at 5,000 records/s",
        full: Full::Run(|| pipeline(5_000)),
    },
    Preset {
        name: "pipeline-200k",
        scenario: 16,
        about: "pipeline at 200,000 records/s",
        full: Full::Run(|| pipeline(200_000)),
    },
    Preset {
        name: "pipeline-java",
        scenario: 16,
        about: "pipeline with Apache's Java clients",
        full: Full::Run(|| Settings {
            java_client: Some(JavaClient::Current),
            warm_up: Some(JAVA_WARM_UP_SECONDS),
            ..pipeline(50_000)
        }),
    },
    Preset {
        name: "pipeline-java-defaults",
        scenario: 16,
        about: "pipeline with Apache's Java clients, and their default linger of 5 ms",
        full: Full::Run(|| Settings {
            java_client: Some(JavaClient::Current),
            linger_ms: Some(5.0),
            warm_up: Some(JAVA_WARM_UP_SECONDS),
            ..pipeline(50_000)
        }),
    },
    Preset {
        name: "openmessaging",
        scenario: 4,
        about: "the OpenMessaging Benchmark's Java clients and settings: 16 partitions, 100,000/s",
        full: Full::Run(|| Settings {
            java_client: Some(JavaClient::OpenMessaging),
            partitions: Some(16),
            keys: None,
            producers: Some(1),
            batch_bytes: Some(1 << 20),
            request_batches: Some(1),
            fetch_partition_bytes: Some(10 << 20),
            warm_up: Some(JAVA_WARM_UP_SECONDS),
            ..pipeline(100_000)
        }),
    },
    Preset {
        name: "pipeline-3-nodes",
        scenario: 16,
        about: "pipeline on three nodes, with three replicas: 12 partitions, 100 records/s",
        full: Full::On(Deployment::ThreeNodes, replicated_pipeline),
    },
    Preset {
        name: "pipeline-slow-node",
        scenario: 16,
        about: "pipeline-3-nodes with one throttled node",
        full: Full::On(Deployment::SlowNode, replicated_pipeline),
    },
    Preset {
        name: "pipeline-cloud",
        scenario: 16,
        about: "pipeline on a disk with the quota of a cloud volume; needs root",
        full: Full::On(Deployment::CloudVolume, || pipeline(50_000)),
    },
    Preset {
        name: REPLAY,
        scenario: 17,
        about: "writes as pipeline does; then reads one partition, and all, with empty caches",
        full: Full::Run(|| Settings {
            workload: Some(Kind::Produce),
            groups: None,
            consumers: None,
            replay: Some(true),
            ..pipeline(50_000)
        }),
    },
    Preset {
        name: "two-million",
        scenario: 1,
        about: "6 partitions, 100-byte records, 64 KiB batches",
        full: Full::Run(two_million),
    },
    Preset {
        name: "two-million-3",
        scenario: 1,
        about: "three producers, 6 partitions, 100-byte records, 64 KiB batches",
        full: Full::Run(|| Settings {
            producers: Some(3),
            ..two_million()
        }),
    },
    Preset {
        name: "batch-16k",
        scenario: 1,
        about: "one 16 KiB batch to a request",
        full: Full::Run(|| Settings {
            batch_bytes: Some(16 << 10),
            request_batches: Some(1),
            in_flight: Some(64),
            ..two_million()
        }),
    },
    Preset {
        name: "batch-1k",
        scenario: 1,
        about: "one 1 KiB batch to a request",
        full: Full::Run(|| Settings {
            batch_bytes: Some(1 << 10),
            request_batches: Some(1),
            in_flight: Some(64),
            ..two_million()
        }),
    },
    Preset {
        name: "one-in-flight",
        scenario: 3,
        about: "one batch of one record in flight, acknowledged",
        // One partition: with more, each of the leader's shards has one in flight.
        full: Full::Run(|| Settings {
            partitions: Some(1),
            batch_bytes: Some(200),
            request_batches: Some(1),
            in_flight: Some(1),
            ..two_million()
        }),
    },
    Preset {
        name: "fetch-1",
        scenario: 2,
        about: "one consumer reads 4 GiB that were just written",
        full: Full::Run(|| fetch(1)),
    },
    Preset {
        name: "fetch-3",
        scenario: 2,
        about: "three consumers read 4 GiB that were just written",
        full: Full::Run(|| fetch(3)),
    },
    Preset {
        name: "end-to-end",
        scenario: 3,
        about: "one record at a time: sent, acknowledged, received",
        full: Full::Run(|| Settings {
            workload: Some(Kind::EndToEnd),
            partitions: Some(1),
            batch_bytes: Some(200),
            request_batches: Some(1),
            in_flight: Some(1),
            ..two_million()
        }),
    },
    Preset {
        name: "open-50k",
        scenario: 4,
        about: "50,000 records/s whatever happens, with 160 us of linger (8 records)",
        full: Full::Run(|| open_loop(0.16)),
    },
    Preset {
        name: "open-50k-batched",
        scenario: 4,
        about: "50,000 records/s whatever happens, with 2 ms of linger (100 records)",
        full: Full::Run(|| open_loop(2.0)),
    },
    Preset {
        name: "steady-2m",
        scenario: 4,
        about: "100-byte records at 2 M/s over 6 partitions; latency includes up to 1 ms of linger",
        full: Full::Run(|| steady(2_000_000)),
    },
    Preset {
        name: "steady-1m",
        scenario: 4,
        about: "100-byte records at 1 M/s over 6 partitions; latency includes up to 1 ms of linger",
        full: Full::Run(|| steady(1_000_000)),
    },
    Preset {
        name: JAVA_PRESET,
        scenario: 4,
        about: "Apache's Java clients: 1 KiB records at 50,000/s, 16 partitions, acks=all",
        full: Full::Run(|| Settings {
            workload: Some(Kind::Both),
            partitions: Some(16),
            record_bytes: Some(Lengths::from(1 << 10)),
            batch_bytes: Some(128 << 10),
            request_batches: Some(1),
            acks: Some(-1),
            idempotent: Some(true),
            java_client: Some(JavaClient::Current),
            warm_up: Some(JAVA_WARM_UP_SECONDS),
            ..steady(50_000)
        }),
    },
    Preset {
        name: "bulk",
        scenario: 5,
        about: "most bytes: 16 partitions, 1 KB records, 1 MiB batches",
        full: Full::Run(|| Settings {
            partitions: Some(16),
            record_bytes: Some(Lengths::from(1_000)),
            batch_bytes: Some(1 << 20),
            request_batches: Some(1),
            producers: Some(4),
            ..two_million()
        }),
    },
    Preset {
        name: "both",
        scenario: 6,
        about: "16 producers and 16 consumers at the tail, 16 partitions, 1 KB records",
        full: Full::Run(|| Settings {
            workload: Some(Kind::Both),
            partitions: Some(16),
            record_bytes: Some(Lengths::from(1_000)),
            batch_bytes: Some(256 << 10),
            request_batches: Some(1),
            producers: Some(16),
            consumers: Some(16),
            in_flight: Some(2),
            ..two_million()
        }),
    },
    Preset {
        name: "partitions-1",
        scenario: 7,
        about: "16 KiB batches over 1 partition",
        full: Full::Run(|| over_partitions(1)),
    },
    Preset {
        name: "partitions-10",
        scenario: 7,
        about: "16 KiB batches over 10 partitions",
        full: Full::Run(|| over_partitions(10)),
    },
    Preset {
        name: "partitions-100",
        scenario: 7,
        about: "16 KiB batches over 100 partitions",
        full: Full::Run(|| over_partitions(100)),
    },
    Preset {
        name: "partitions-1k",
        scenario: 7,
        about: "16 KiB batches over 1,000 partitions",
        full: Full::Run(|| over_partitions(1_000)),
    },
    Preset {
        name: "partitions-10k",
        scenario: 7,
        about: "16 KiB batches over 10,000 partitions",
        full: Full::Run(|| over_partitions(10_000)),
    },
    Preset {
        name: "partitions-70k",
        scenario: 7,
        about: "16 KiB batches over 70,000 partitions",
        full: Full::Run(|| over_partitions(70_000)),
    },
    Preset {
        name: "partitions-140k",
        scenario: 7,
        about: "16 KiB batches over 140,000 partitions",
        full: Full::Run(|| over_partitions(140_000)),
    },
    Preset {
        name: "topics-8k",
        scenario: 8,
        about: "8,000 topics, made and loaded",
        full: Full::Run(|| Settings {
            topics: Some(8_000),
            partitions: Some(1),
            batch_bytes: Some(16 << 10),
            request_batches: Some(1),
            producers: Some(2),
            in_flight: Some(64),
            ..two_million()
        }),
    },
    Preset {
        name: "unbatched-1",
        scenario: 9,
        about: "one 100-byte record to a request, one connection",
        full: Full::Run(|| unbatched(1)),
    },
    Preset {
        name: "unbatched",
        scenario: 9,
        about: "one 100-byte record to a request, 1,000 connections",
        full: Full::Run(|| unbatched(1_000)),
    },
    Preset {
        name: "unbatched-4k",
        scenario: 9,
        about: "one 100-byte record to a request, 4,000 connections",
        full: Full::Run(|| unbatched(4_000)),
    },
    Preset {
        name: "connections-1k",
        scenario: 10,
        about: "1,000 connections: 50 send one record a second each, the others nothing",
        full: Full::Run(|| connections(1_000)),
    },
    Preset {
        name: "connections-10k",
        scenario: 10,
        about: "10,000 connections: 500 send one record a second each, the others nothing",
        full: Full::Run(|| connections(10_000)),
    },
    Preset {
        name: "groups",
        scenario: 6,
        about: "three consumer groups of two members each, which join and commit, at the tail",
        full: Full::Run(|| Settings {
            workload: Some(Kind::Both),
            partitions: Some(12),
            request_batches: Some(1),
            producers: Some(2),
            groups: Some(3),
            consumers: Some(2),
            ..two_million()
        }),
    },
    Preset {
        name: "backlog",
        scenario: 11,
        about: "a group drains 20 GB while 200 MB/s arrive; `--backlog 4g` for less",
        full: Full::Run(|| Settings {
            workload: Some(Kind::Both),
            partitions: Some(12),
            record_bytes: Some(Lengths::from(1_000)),
            request_batches: Some(1),
            producers: Some(2),
            groups: Some(1),
            consumers: Some(2),
            rate: Some(200_000),
            backlog: Some(20 << 30),
            lead: Some(5.0),
            // An upper limit: the run ends when the group has caught up.
            seconds: Some(120.0),
            ..two_million()
        }),
    },
    Preset {
        name: "cores",
        scenario: 12,
        about: "three producers, of a broker with two cores and of one with one: CPU s/GB",
        full: Full::Cores(|| Settings {
            producers: Some(3),
            ..two_million()
        }),
    },
    Preset {
        name: "linkedin-peak",
        scenario: 13,
        about: "4.4 M records/s of 170 bytes over 140,000 partitions, read three times and a half",
        full: Full::Run(|| Settings {
            workload: Some(Kind::Both),
            record_bytes: Some(Lengths::from(162)),
            consumers: Some(1),
            fan_out: Some(3.5),
            rate: Some(4_400_000),
            warm_up: Some(5.0),
            ..over_partitions(140_000)
        }),
    },
    Preset {
        name: "soak",
        scenario: 15,
        about: "half load with retention deleting, ten minutes; `--seconds` for hours",
        full: Full::Run(|| Settings {
            workload: Some(Kind::Both),
            configs: Some(vec!["retention.bytes=268435456".to_string()]),
            load: Some(0.5),
            seconds: Some(600.0),
            ..two_million()
        }),
    },
    Preset {
        name: "drift",
        scenario: 15,
        about: "steady-2m with a consumer group and retention, 30 minutes; `--seconds` for less",
        full: Full::Run(|| Settings {
            workload: Some(Kind::Both),
            groups: Some(1),
            consumers: Some(1),
            configs: Some(vec!["retention.bytes=402653184".to_string()]),
            seconds: Some(1_800.0),
            ..steady(2_000_000)
        }),
    },
    Preset {
        name: "small-batches",
        scenario: 14,
        about: "100 producers, 100 partitions, 1 KiB batches, zipf over 100,000 keys",
        full: Full::Run(|| Settings {
            partitions: Some(100),
            keys: Some(KeyChoice(Keys::Zipf(100_000, ZIPF_SKEW))),
            batch_bytes: Some(1 << 10),
            request_batches: Some(1),
            producers: Some(100),
            ..two_million()
        }),
    },
];

#[cfg(test)]
mod tests {
    use thalweg_load::WindowScope;

    use super::*;

    #[test]
    fn every_preset_makes_a_plan_that_can_be_run_in_both_sizes() {
        for preset in PRESETS {
            for smoke in [false, true] {
                let settings = preset.settings(smoke);

                let plan = settings.plan(([127, 0, 0, 1], 9092).into(), "t");

                assert!(plan.check().is_ok(), "{} smoke {smoke}", preset.name);
            }
        }
    }

    #[test]
    fn every_scenario_of_the_benchmarks_has_a_preset() {
        for scenario in 1..=17 {
            assert!(
                PRESETS.iter().any(|it| it.scenario == scenario),
                "scenario {scenario}"
            );
        }
    }

    #[test]
    fn a_comparison_divides_the_window_of_every_preset_but_not_that_of_the_flag() {
        for preset in PRESETS {
            let scopes = [None, Some(5)].map(|in_flight| {
                let flags = Settings {
                    in_flight,
                    ..Settings::default()
                };
                flags.or(preset.settings(false)).scope_in_comparison()
            });

            assert_eq!(
                scopes,
                [WindowScope::Producer, WindowScope::Leader],
                "{}",
                preset.name
            );
        }
    }
}
