//! Completes the settings for one broker, and converts them to the engine's plan.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use thalweg_base::ByteCount;
use thalweg_client::Connector;
use thalweg_load::admin::Admin;
use thalweg_load::{Burst, Keys, Length, Plan, Workload};

use super::{Batching, GroupProtocol, Kind, Settings};
use crate::workload::topic::fresh_topic;
use crate::workload::values::Compression;

/// Maximum duration of the probe that finds the peak rate.
const PROBE_SECONDS: f64 = 5.0;
const ANY_RATE: u64 = 1_000;
/// Time after which slow topic creation is reported. A healthy cluster is faster.
const NOTICE_AFTER: Duration = Duration::from_secs(5);

impl Settings {
    /// Defaults the replication factor to that of `topic`, or else to the cluster's default.
    pub fn on_cluster(
        self,
        address: SocketAddr,
        connector: &Connector,
        topic: &str,
    ) -> Result<Self, String> {
        if self.replicas.is_some() {
            return Ok(self);
        }
        let plan = self.plan(address, topic);
        // Reject an invalid plan before contacting the broker.
        let connected = plan
            .check()
            .and_then(|()| Admin::connect(address, connector));
        let probe = fresh_topic("replicas");
        let query = |mut admin: Admin| with_notice(|| admin.default_replicas(&plan, &probe));
        let replicas = connected.and_then(query);
        Ok(self.with_replicas(replicas.map_err(|error| error.to_string())?))
    }

    pub fn with_replicas(self, replicas: u16) -> Self {
        Self {
            replicas: Some(replicas),
            acks: self.acks_with(Some(replicas)),
            ..self
        }
    }

    /// Converts `--load` into a rate. `rate_of` runs a probe and returns its records per second.
    pub fn resolve_load(
        mut self,
        rate_of: impl FnOnce(&Self) -> Result<f64, String>,
    ) -> Result<Self, String> {
        let Some(share) = self.load.filter(|_| self.rate.is_none()) else {
            return Ok(self);
        };
        let seconds = self.seconds.unwrap_or(PROBE_SECONDS).min(PROBE_SECONDS);
        let full = rate_of(&Self {
            load: None,
            replay: None,
            burst_every: None,
            records: None,
            seconds: Some(seconds),
            ..self.clone()
        })?;
        self.rate = Some((full * share).max(1.0) as u64);
        Ok(self)
    }

    /// Returns the number of groups and the fraction of the data that the last one reads.
    fn groups(&self, base: &Plan) -> (u32, f64) {
        let groups = f64::from(self.groups.unwrap_or(base.groups));
        let fan_out = self.fan_out.unwrap_or(groups).max(f64::MIN_POSITIVE);
        (fan_out.ceil() as u32, fan_out + 1.0 - fan_out.ceil())
    }

    /// Rejects settings that the engine cannot run, before any broker is started.
    pub fn check_plan(&self) -> Result<(), String> {
        self.offline_plan().check().map_err(|it| it.to_string())
    }

    /// Returns the plan as far as it is known without a broker. Any rate stands for `load`.
    pub fn offline_plan(&self) -> Plan {
        let settings = Self {
            rate: self.rate.or(self.load.map(|_| ANY_RATE)),
            ..self.clone()
        };
        settings.plan((Ipv4Addr::LOCALHOST, 0).into(), "")
    }

    /// Builds the plan for one broker, with the engine's defaults for unset values.
    pub fn plan(&self, address: SocketAddr, topic: &str) -> Plan {
        let base = Plan::new(address, topic);
        let bytes = |value: Option<u64>, base: ByteCount| value.map_or(base, ByteCount);
        let partitions = self.partitions.unwrap_or(base.partitions);
        let workload = self.workload.unwrap_or(Kind::Produce).workload();
        let reads = matches!(workload, Workload::Consume | Workload::Both);
        let seconds = Duration::from_secs_f64(self.seconds.unwrap_or(10.0));
        let topics = self.topics.unwrap_or(base.topics);
        let keys = self.keys.map_or(base.keys, |it| it.0);
        let replicas = self.replicas.unwrap_or(base.replicas);
        let has_groups = self.groups.is_some() || self.group_protocol.is_some();
        let record_bytes = self.record_bytes.clone();
        let (groups, last_group_share) = self.groups(&base);
        let plan = Plan {
            topics,
            partitions,
            replicas,
            workload,
            record_bytes: record_bytes.map_or(base.record_bytes, |it| it.0),
            keys,
            compression: self
                .compression
                .map_or(base.compression, Compression::codec),
            batching: match self.batching {
                Some(Batching::Java) | None => thalweg_load::Batching::Java,
                Some(Batching::Librdkafka) => thalweg_load::Batching::Librdkafka,
                Some(Batching::Fixed) => thalweg_load::Batching::Fixed,
            },
            linger: self
                .linger_ms
                .map_or(base.linger, |it| Duration::from_secs_f64(it / 1e3)),
            batch_bytes: bytes(self.batch_bytes, base.batch_bytes),
            producers: self.producers.unwrap_or(base.producers),
            consumers: self.consumers.unwrap_or(u32::from(reads)),
            groups,
            last_group_share,
            joins: reads && has_groups && self.assign != Some(true),
            rejoin_every: self.rejoin_every.map(Duration::from_secs_f64),
            backlog: bytes(self.backlog, base.backlog),
            lead: self.lead.map_or(base.lead, Duration::from_secs_f64),
            idle: self.idle.unwrap_or(base.idle),
            rate: self.rate,
            warm_up: self.warm_up.map_or(base.warm_up, Duration::from_secs_f64),
            length: self.records.map_or(Length::Time(seconds), Length::Records),
            fill: bytes(self.fill, base.fill),
            fetch_bytes: bytes(self.fetch_bytes, base.fetch_bytes),
            fetch_partition_bytes: bytes(self.fetch_partition_bytes, base.fetch_partition_bytes),
            replays: self.replay == Some(true),
            seed: self.seed.unwrap_or(base.seed),
            ..base
        };
        self.with_requests(self.with_traffic(self.with_guarantees(plan)))
    }

    /// Sets `acks`, idempotence and transactions as real clients would have them.
    fn with_guarantees(&self, plan: Plan) -> Plan {
        let transaction = self.transaction_every.filter(|it| *it > 0.0);
        let has_transactions = transaction.is_some();
        let wants_all = plan.replicas > 1 || has_transactions;
        let acks = self
            .acks
            .filter(|_| !(has_transactions && self.is_preset_acks));
        let acks = acks.unwrap_or(if wants_all { -1 } else { plan.acks });
        Plan {
            acks,
            idempotent: self.idempotent.unwrap_or(wants_all && acks == -1),
            transaction: transaction.map(Duration::from_secs_f64),
            abort_every: self
                .abort_every
                .filter(|_| self.transaction_every != Some(0.0)),
            replicas_are_given: self.replicas.is_some(),
            configs: self.topic_configs(),
            default_configs: self.default_configs(plan.replicas),
            ..plan
        }
    }

    fn with_traffic(&self, plan: Plan) -> Plan {
        Plan {
            burst: self.burst_every.filter(|it| *it > 0.0).map(|every| Burst {
                every: Duration::from_secs_f64(every),
                spread: Duration::from_secs_f64(self.burst_spread.unwrap_or(0.0)),
            }),
            payloads: self.payloads.as_ref().map(|it| it.lines.clone()),
            group_protocol: match self.group_protocol {
                Some(GroupProtocol::Classic) | None => thalweg_load::GroupProtocol::Classic,
                Some(GroupProtocol::Consumer) => thalweg_load::GroupProtocol::Consumer,
                Some(GroupProtocol::Share) => thalweg_load::GroupProtocol::Share,
            },
            ..plan
        }
    }

    /// Sets the batches per request and the requests in flight. A preset's values are meant for
    /// full batches, so those of Kafka's producer replace them where batches grow.
    fn with_requests(&self, mut plan: Plan) -> Plan {
        let partitions = u32::try_from(plan.all_partitions()).unwrap_or(u32::MAX);
        let grows = self.rate.is_some() && self.batching != Some(Batching::Fixed);
        let default = match self.batching {
            Some(Batching::Librdkafka) => 1,
            Some(Batching::Fixed) if self.rate.is_some() || plan.keys != Keys::None => 1,
            Some(Batching::Fixed) => plan.request_batches,
            Some(Batching::Java) | None if grows => partitions,
            Some(Batching::Java) | None => plan.full_batches_max(),
        };
        let names_client = matches!(self.batching, Some(Batching::Java | Batching::Librdkafka));
        plan.request_batches = match self.request_batches {
            Some(given) if !self.is_preset_request_batches => given,
            Some(preset) if !grows && !names_client => preset.min(partitions),
            _ => default.min(partitions),
        };
        let in_flight = self
            .in_flight
            .filter(|_| !(grows && self.is_preset_in_flight));
        plan.in_flight = in_flight.unwrap_or(plan.in_flight);
        plan
    }
}

/// Runs `create`, and prints a notice if it is slow.
fn with_notice<T>(create: impl FnOnce() -> T) -> T {
    let (running, ended) = mpsc::channel::<()>();
    thread::spawn(move || {
        if ended.recv_timeout(NOTICE_AFTER) == Err(RecvTimeoutError::Timeout) {
            eprintln!(
                "loadgen: the cluster does not create a topic: it may lack a majority of its \
                 nodes; retrying for 60 s"
            );
        }
    });
    let result = create();
    drop(running);
    result
}
