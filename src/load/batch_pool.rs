//! A run's pre-encoded batches: one template, one per partition, or precompressed batches.

use std::collections::HashMap;

use bytes::Bytes;

use super::Plan;
use super::batch::{BatchId, BatchSpec, BatchTemplate, ProducerId, set_producer};
use super::plan::PACKED_PER_STREAM;
use super::records::KeySpread;
use super::route::{GlobalPartition, Numbering};
use thalweg_base::random::Random;
use thalweg_wire::batch::{BatchBuilder, Codec, NewRecord, records};

/// The batch templates of a run, and the properties that all batches share.
pub struct BatchPool {
    /// The number of records in every batch.
    pub records: u32,
    /// The average size of a batch on the wire.
    pub batch_bytes: u64,
    /// A single template, or one per partition of a topic if records have keys.
    templates: Vec<BatchTemplate>,
    codec: Codec,
    numbering: Numbering,
}

/// One producer's compressed batches, by stream. They cannot be patched, so each stream cycles
/// through 16, enough to distinguish batch numbers.
#[derive(Default)]
pub struct CompressedBatches(HashMap<u32, Vec<Bytes>>);

impl BatchPool {
    pub fn new(plan: &Plan, spread: Option<&KeySpread>, leaders: usize) -> Self {
        let spec = BatchSpec {
            sizes: plan.record_bytes.classes(),
            batch_bytes: plan.batch_bytes.as_usize(),
            records_max: plan.batch_records_max(leaders),
            text: plan.compression != Codec::None,
            seed: plan.seed,
        };
        let templates: Vec<BatchTemplate> = match spread {
            None => vec![BatchTemplate::new(&spec, |_| None::<[u8; 0]>)],
            Some(spread) => (0..plan.partitions)
                .map(|partition| {
                    let key = |random: &mut Random| Some(spread.draw(partition, random));
                    BatchTemplate::new(&spec, key)
                })
                .collect(),
        };
        let mut pool = Self {
            records: templates[0].records,
            batch_bytes: templates[0].bytes().len() as u64,
            templates,
            codec: plan.compression,
            numbering: Numbering::of(plan),
        };
        if plan.compression != Codec::None {
            let batches = pool.compressed(&[(0, 0)]);
            let bytes = batches.0.values().flatten().map(|it| it.len() as u64);
            pool.batch_bytes = bytes.sum::<u64>() / PACKED_PER_STREAM;
        }
        pool
    }

    /// Returns the first template, which is the only one unless records have keys.
    pub fn template(&self) -> &BatchTemplate {
        &self.templates[0]
    }

    /// Precompresses the batches of `streams`. The result is empty if compression is off.
    pub fn compressed(&self, streams: &[(u32, GlobalPartition)]) -> CompressedBatches {
        if self.codec == Codec::None {
            return CompressedBatches::default();
        }
        let of = |(stream, partition): &(u32, GlobalPartition)| {
            let numbers = 0..PACKED_PER_STREAM;
            let batches = numbers.map(|number| self.compress(*stream, *partition, number));
            (*stream, batches.collect())
        };
        CompressedBatches(streams.iter().map(of).collect())
    }

    fn compress(&self, stream: u32, partition: GlobalPartition, number: u64) -> Bytes {
        let template = self.template_of(partition);
        let mut bytes = template.bytes().to_vec();
        let id = BatchId { stream, number };
        template.patch(&mut bytes, BatchId::default(), id);
        let batch = Bytes::from(bytes);
        let mut builder = BatchBuilder::new().codec(self.codec);
        for record in records(&batch, batch.len()).expect("a template is a valid batch") {
            let record = record.expect("a template has valid records");
            builder.push(NewRecord {
                timestamp: record.timestamp,
                key: record.key.as_deref(),
                value: record.value.as_deref(),
                headers: &[],
            });
        }
        builder.build()
    }

    fn template_of(&self, partition: GlobalPartition) -> &BatchTemplate {
        match self.templates.len() {
            1 => &self.templates[0],
            _ => &self.templates[self.numbering.within_topic(partition) as usize],
        }
    }

    /// Appends the encoded batch `id` of `partition` to `out`.
    pub fn push(
        &self,
        out: &mut Vec<u8>,
        partition: GlobalPartition,
        id: BatchId,
        producer: Option<ProducerId>,
        compressed: &CompressedBatches,
    ) {
        let (template, from) = (self.template_of(partition), out.len());
        let batches = compressed.0.get(&id.stream);
        let batches = batches.and_then(|it| it.get((id.number % PACKED_PER_STREAM) as usize));
        match batches {
            Some(batches) => out.extend_from_slice(batches),
            None => {
                out.extend_from_slice(template.bytes());
                template.patch(&mut out[from..], BatchId::default(), id);
            }
        }
        if let Some(producer) = producer {
            let sequence = template.sequence(id.number);
            set_producer(&mut out[from..], producer, sequence);
        }
    }

    /// Returns the size of the batch that `push` would append.
    pub fn length(
        &self,
        partition: GlobalPartition,
        id: BatchId,
        compressed: &CompressedBatches,
    ) -> usize {
        match compressed.0.get(&id.stream) {
            Some(batches) => batches[(id.number % PACKED_PER_STREAM) as usize].len(),
            None => self.template_of(partition).bytes().len(),
        }
    }
}
