//! The settings as reports state them: by their keys in a workload file, with every default.

use serde_json::{Map, Value};
use thalweg_load::{Length, Workload};

use super::{Batching, GroupProtocol, Kind, Settings};
use crate::workload::values::{Compression, KeyChoice, Lengths};

/// Values by their keys in a workload file.
pub type Entries = Map<String, Value>;

impl Settings {
    /// Returns every key of a workload file.
    pub fn keys() -> Vec<String> {
        Self::default().to_map().keys().cloned().collect()
    }

    /// Returns the values that are set.
    pub fn entries(&self) -> Entries {
        let mut entries = self.to_map();
        entries.retain(|_, value| !value.is_null());
        let digest = self.payloads.as_ref().map(|it| it.digest.clone());
        entries.extend(digest.map(|it| ("payload".to_owned(), it.into())));
        entries
    }

    fn to_map(&self) -> Entries {
        match serde_json::to_value(self) {
            Ok(Value::Object(entries)) => entries,
            _ => Entries::new(),
        }
    }

    /// Fills in the defaults, and leaves out what has no effect on this workload.
    pub fn effective(&self) -> Self {
        let plan = self.offline_plan();
        let is_open = plan.rate.is_some();
        let reads = matches!(plan.workload, Workload::Consume | Workload::Both);
        let configs = plan.configs.iter().chain(&plan.default_configs);
        let configs = configs.map(|(key, value)| format!("{key}={value}"));
        Self {
            workload: self.workload.or(Some(Kind::Produce)),
            topics: Some(plan.topics),
            partitions: Some(plan.partitions),
            replicas: Some(plan.replicas),
            configs: Some(configs.collect()),
            record_bytes: (self.payload_file.is_none()).then_some(Lengths(plan.record_bytes)),
            keys: Some(KeyChoice(plan.keys)),
            compression: self.compression.or(Some(Compression::None)),
            batch_bytes: Some(plan.batch_bytes.0),
            linger_ms: is_open.then(|| plan.linger.as_micros() as f64 / 1e3),
            batching: self.batching.or(Some(Batching::Java)),
            request_batches: Some(plan.request_batches),
            producers: Some(plan.producers),
            consumers: reads.then_some(plan.consumers),
            groups: (reads && self.fan_out.is_none()).then_some(plan.groups),
            assign: reads.then_some(!plan.joins),
            group_protocol: (plan.joins)
                .then(|| self.group_protocol.unwrap_or(GroupProtocol::Classic)),
            idle: Some(plan.idle),
            in_flight: Some(plan.in_flight),
            acks: Some(plan.acks),
            idempotent: Some(plan.idempotent),
            burst_spread: plan.burst.map(|it| it.spread.as_secs_f64()),
            warm_up: Some(plan.warm_up.as_secs_f64()),
            seconds: match plan.length {
                Length::Time(time) => Some(time.as_secs_f64()),
                Length::Records(_) => None,
            },
            fill: (plan.workload == Workload::Consume).then_some(plan.fill.0),
            replay: Some(plan.replays),
            fetch_bytes: Some(plan.fetch_bytes.0),
            fetch_partition_bytes: Some(plan.fetch_partition_bytes.0),
            seed: Some(plan.seed),
            ..self.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::presets::PRESETS;

    #[test]
    fn the_effective_settings_as_a_workload_file_give_the_same_plan() {
        for preset in PRESETS {
            let settings = preset.settings(false);
            let entries = settings.effective().entries();

            let read: Settings = serde_json::from_value(entries.clone().into()).unwrap();

            assert_eq!(read.effective().entries(), entries, "{}", preset.name);
            assert!(entries.contains_key("acks"), "{entries:?}");
        }
    }
}
