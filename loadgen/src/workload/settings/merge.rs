//! Merges the settings of flags, files and presets, and rejects flags that have no effect.

use thalweg_load::WindowScope;

use super::{Batching, Kind, Settings};

impl Settings {
    /// Fills unset values from `other`.
    pub fn or(self, other: Self) -> Self {
        let other = self.without_conflicts(other);
        let is_preset = |is_set: bool, own: bool, others: bool| if is_set { own } else { others };
        let mut merged = Self {
            is_preset_request_batches: is_preset(
                self.request_batches.is_some(),
                self.is_preset_request_batches,
                other.is_preset_request_batches,
            ),
            is_preset_in_flight: is_preset(
                self.in_flight.is_some(),
                self.is_preset_in_flight,
                other.is_preset_in_flight,
            ),
            is_preset_acks: is_preset(
                self.acks.is_some(),
                self.is_preset_acks,
                other.is_preset_acks,
            ),
            ..self
        };
        macro_rules! fill {
            ($($field:ident)*) => { $(merged.$field = merged.$field.or(other.$field);)* };
        }
        fill!(
            workload topics partitions replicas configs durability record_bytes payload_file
            payloads keys compression batch_bytes linger_ms request_batches batching producers
            consumers groups group_protocol assign fan_out rejoin_every load backlog lead idle pin
            in_flight acks idempotent transaction_every abort_every rate burst_every burst_spread
            warm_up seconds records replay fill fetch_bytes fetch_partition_bytes seed java_client
        );
        merged
    }

    /// Removes from `other` what conflicts with a value that is set here, such as `seconds` with
    /// `records`.
    fn without_conflicts(&self, other: Self) -> Self {
        let has_values = self.record_bytes.is_some() || self.payload_file.is_some();
        Self {
            acks: other.acks_with(self.replicas),
            groups: other.groups.filter(|_| self.fan_out.is_none()),
            fan_out: other.fan_out.filter(|_| self.groups.is_none()),
            load: other.load.filter(|_| self.rate.is_none()),
            rate: other.rate.filter(|_| self.load.is_none()),
            seconds: other.seconds.filter(|_| self.records.is_none()),
            records: other.records.filter(|_| self.seconds.is_none()),
            record_bytes: other.record_bytes.filter(|_| !has_values),
            payload_file: other.payload_file.filter(|_| !has_values),
            payloads: other.payloads.filter(|_| !has_values),
            // Real clients refuse idempotence without acks=all.
            idempotent: (other.idempotent).filter(|_| self.acks != Some(1) || self.is_preset_acks),
            ..other
        }
    }

    /// Returns the `acks` that hold with `replicas`. A preset chooses acks=1 for one replica only.
    pub(super) fn acks_with(&self, replicas: Option<u16>) -> Option<i16> {
        let is_replicated = replicas.is_some_and(|it| it > 1);
        let is_for_one_replica = self.is_preset_acks && self.acks == Some(1);
        self.acks.filter(|_| !(is_replicated && is_for_one_replica))
    }

    /// Rejects flags that would have no effect. `merged` includes the preset and the workload file,
    /// whose unused settings are allowed.
    pub fn check_flags(&self, merged: &Self) -> Result<(), String> {
        merged.check_configs()?;
        let is_open = merged.rate.is_some() || merged.load.is_some();
        // Backlog consumers and the probe for `--load` do use the in-flight limit.
        let is_fixed = merged.batching == Some(Batching::Fixed);
        let has_window = !is_fixed || merged.rate.is_none() || merged.backlog.is_some();
        let only_produces = matches!(merged.workload, None | Some(Kind::Produce));
        let has_readers = self.consumers.or(self.groups).is_some_and(|it| it > 0);
        if only_produces && (has_readers || self.fan_out.is_some()) {
            eprintln!("loadgen: this run only produces; for consumers, add --workload both");
        }
        let why = match (self.linger_ms, self.in_flight) {
            (Some(_), _) if !is_open => {
                "--linger-ms is for a run with --rate or --load: without them every batch is full"
            }
            (_, Some(_)) if !has_window => {
                "--in-flight is not for fixed batches at a --rate: they are sent when they are due"
            }
            _ if merged.batching == Some(Batching::Librdkafka)
                && self.request_batches > Some(1) =>
            {
                "--request-batches is not for --batching librdkafka, whose requests have one batch"
            }
            _ if merged.replay == Some(true) && merged.workload == Some(Kind::Consume) => {
                "--replay follows a run that produces: use --workload produce or both"
            }
            _ if self.burst_spread.is_some() && merged.burst_every.is_none() => {
                "--burst-spread needs --burst-every"
            }
            _ if self.group_protocol.is_some() && !merged.offline_plan().joins => {
                "--group-protocol is for groups: use --workload both or consume, without --assign"
            }
            _ if merged.transaction_every > Some(0.0)
                && (self.acks == Some(1) || self.idempotent == Some(false)) =>
            {
                "transactions need acks=all and idempotence"
            }
            _ => return Ok(()),
        };
        Err(why.to_string())
    }

    /// Returns the scope of the in-flight limit: per producer, so that all brokers get the same
    /// load, unless `--in-flight` sets it per connection.
    pub fn scope_in_comparison(&self) -> WindowScope {
        if self.is_preset_in_flight {
            WindowScope::Producer
        } else {
            WindowScope::Leader
        }
    }
}
