//! Produce requests whose batches differ in layout or topic, and so are re-encoded for every send.

use super::batch::ProducerId;
use super::batch_pool::{BatchPool, CompressedBatches};
use super::encoding::Encoding;
use super::frame::{CORRELATION_AT, NextBatch, push_produce_head, set_length};
use super::progress::LaneProgress;
use super::route::Numbering;
use super::sender::Job;

pub struct Mixed<'a> {
    pub bytes: Vec<u8>,
    pub capacity: usize,
    pool: &'a BatchPool,
    compressed: CompressedBatches,
    pub producer: Option<ProducerId>,
    numbering: Numbering,
    /// The topic names, by topic index.
    names: Vec<String>,
    encoding: Encoding,
    acks: i16,
    /// The number of batches per request.
    batches: u32,
    pending: Vec<NextBatch>,
}

impl<'a> Mixed<'a> {
    pub fn new(
        job: &Job<'a>,
        progress: &LaneProgress<'_>,
        batches: u32,
        producer: Option<ProducerId>,
        capacity: usize,
    ) -> Self {
        let plan = job.plan;
        let partitions = progress.partitions().into_iter();
        let streams: Vec<_> = partitions.map(|it| (progress.stream_of(it), it)).collect();
        Self {
            bytes: Vec::new(),
            capacity,
            pool: job.batches,
            compressed: job.batches.compressed(&streams),
            producer,
            numbering: Numbering::of(plan),
            names: (0..plan.topics).map(|it| plan.topic_name(it)).collect(),
            encoding: job.encoding,
            acks: plan.acks,
            batches,
            pending: Vec::new(),
        }
    }

    pub fn set(
        &mut self,
        at: usize,
        correlation_id: i32,
        mut next_batch: impl FnMut() -> NextBatch,
    ) {
        if at == 0 {
            self.bytes.clear();
        }
        self.pending.clear();
        self.pending.extend((0..self.batches).map(|_| next_batch()));
        let (numbering, encoding) = (self.numbering, self.encoding);
        let topic_of = |it: &NextBatch| numbering.topic_of(it.partition);
        // Group by topic, since each topic appears once in a request.
        self.pending.sort_by_key(topic_of);

        let from = self.bytes.len();
        let out = &mut self.bytes;
        out.extend_from_slice(&[0; 4]);
        push_produce_head(out, encoding, self.acks);
        let topics = self
            .pending
            .chunk_by(|one, other| topic_of(one) == topic_of(other));
        encoding.push_count(out, topics.clone().count() as u32);
        for pending in topics {
            encoding.push_text(out, &self.names[topic_of(&pending[0]) as usize]);
            encoding.push_count(out, pending.len() as u32);
            for NextBatch {
                partition,
                identity,
            } in pending
            {
                out.extend_from_slice(&numbering.within_topic(*partition).to_be_bytes());
                let length = self.pool.length(*partition, *identity, &self.compressed);
                encoding.push_count(out, length as u32);
                self.pool
                    .push(out, *partition, *identity, self.producer, &self.compressed);
                encoding.push_no_tags(out);
            }
            encoding.push_no_tags(out);
        }
        encoding.push_no_tags(out);
        let request = &mut out[from..];
        request[CORRELATION_AT..CORRELATION_AT + 4].copy_from_slice(&correlation_id.to_be_bytes());
        set_length(request);
    }
}
