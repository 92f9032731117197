//! Journal metrics.

use thalweg_base::{Metric, Now, Reading, Span, Ticks};

use super::entry::StreamId;
use super::index::changes::{ChangedStreams, Generation, StreamChanges};
use super::journal::Journal;
use super::requests::Reader;

static GROUPS: Metric = Metric::counter(
    "thalweg_journal_groups_total",
    "Write groups: each is one durable write for the batches of many partitions.",
);
static FLUSHES: Metric = Metric::counter(
    "thalweg_journal_flushes_total",
    "Flushes and durable writes that the journal issued.",
);
static FLUSH_TIME: Metric = Metric::histogram(
    "thalweg_journal_flush_seconds",
    "How long the device took to make a write group durable: its write and its flush.",
);
static FLUSH_LIMIT: Metric = Metric::gauge(
    "thalweg_journal_flush_rate_limit",
    "Small write groups per second to which the journal limits itself, because its disk stalled \
     at a higher rate. 0: no limit.",
);
static BUDGET_LIMIT: Metric = Metric::gauge(
    "thalweg_journal_flush_budget_limit",
    "Small write groups per second to which the journal limits itself, because its disk would \
     exceed journal.flushes.per.second.max. 0: no limit.",
);
static STALLS: Metric = Metric::counter(
    "thalweg_journal_write_stalls_total",
    "Times that a small write took 3 ms or longer. On an evenly slow disk, it must also take three \
     times as long as usual.",
);
static FULL: Metric = Metric::gauge(
    "thalweg_journal_full",
    "1: the journal has refused records because its disk is full, and still has no space.",
);
static ENTRIES: Metric = Metric::counter(
    "thalweg_journal_entries_total",
    "Batches and other entries that were staged.",
);
static STAGED: Metric = Metric::counter(
    "thalweg_journal_staged_bytes_total",
    "Bytes of entries that were staged, excluding journal overhead.",
);
static WRITTEN: Metric = Metric::counter(
    "thalweg_journal_written_bytes_total",
    "Bytes of the write groups, headers and padding included; over groups_total it is their mean \
     size.",
);
static BUFFERED: Metric = Metric::counter(
    "thalweg_journal_buffered_entries_total",
    "Batches of relaxed topics that were copied to the write buffer in the page cache.",
);
static HITS: Metric = Metric::counter(
    "thalweg_cache_hits_total",
    "Reads that were served entirely from memory.",
);
static MISSES: Metric = Metric::counter(
    "thalweg_cache_misses_total",
    "Reads that had to wait for the disk.",
);
static FORMAT: Metric = Metric::gauge(
    "thalweg_journal_format",
    "The format of the shard's files: 3 with sorted segments, and 4 once their rows are packed.",
);
static ZEROED: Metric = Metric::counter(
    "thalweg_journal_zeroed_bytes_total",
    "Zeros written to new files ahead of small write groups. Recycled files need none.",
);
static READS: Metric = Metric::counter(
    "thalweg_journal_reads_total",
    "Disk reads, by who caused them: fetch, catch_up, repair, move, set_aside, compaction, lag, \
     cleaner, sorter or scrub.",
)
.by(&["reader"]);
static READ_BYTES: Metric = Metric::counter(
    "thalweg_journal_read_bytes_total",
    "Bytes of the disk reads, including indexes, read-ahead and the records of other partitions.",
)
.by(&["reader"]);
static READ_QUEUED: Metric = Metric::counter(
    "thalweg_journal_read_queue_seconds_total",
    "Time for which disk reads were held back, to keep the disk free for producers.",
)
.by(&["reader"]);
static READ_ON_DEVICE: Metric = Metric::counter(
    "thalweg_journal_read_device_seconds_total",
    "Time from the submission of disk reads to their completion.",
)
.by(&["reader"]);
static CACHE: Metric = Metric::gauge(
    "thalweg_cache_bytes",
    "Memory used by recent records, in write groups or in sorted files.",
);
static COLD: Metric = Metric::gauge(
    "thalweg_cache_cold_bytes",
    "Memory used by data that was read from disk for lagging readers and is cached.",
);
static SEGMENTS: Metric = Metric::gauge("thalweg_journal_segments", "Segments on the disk.");
static SORTED: Metric = Metric::gauge(
    "thalweg_journal_sorted_segments",
    "Segments whose records are sorted by partition.",
);
static SORT_DUE: Metric = Metric::gauge(
    "thalweg_journal_sort_due_bytes",
    "Live bytes of the segments that the sorter has yet to examine or to sort.",
);
static SORT_ENABLED: Metric = Metric::gauge(
    "thalweg_journal_sort_enabled",
    "1: journal.sort.enable is true, even if sorting is paused.",
);
static SORTING: Metric = Metric::gauge(
    "thalweg_journal_sorting",
    "1: segments are sorted when due. 0: that is turned off, or paused by low space or an error.",
);
static SORT_WRITTEN: Metric = Metric::counter(
    "thalweg_journal_sort_written_bytes_total",
    "Bytes that the sorter has written, indexes included.",
);
static SORT_FAILURES: Metric = Metric::counter(
    "thalweg_journal_sort_failures_total",
    "Times that the sorter could not read a segment or write its sorted file.",
);
static BORROWED: Metric = Metric::gauge(
    "thalweg_cache_borrowed_bytes",
    "Memory of the cache's budget that is used by segment indexes, disk reads and the sorter.",
);
static CACHE_LIMIT: Metric = Metric::gauge(
    "thalweg_cache_limit_bytes",
    "The size to which the shard's caches have grown, including memory that other shards leave.",
);
static BACKGROUND_WAITS: Metric = Metric::counter(
    "thalweg_journal_background_waits_total",
    "Reads and background writes that have waited for those of other shards on the same disk.",
);
static SCRUBBED: Metric = Metric::counter(
    "thalweg_scrub_bytes_total",
    "Stored bytes that the scrub has read and checked.",
);
static SCRUB_PASSES: Metric = Metric::counter(
    "thalweg_scrub_passes_total",
    "Times that the scrub has reached the end of the stored data.",
);
static DAMAGED_READS: Metric = Metric::counter(
    "thalweg_journal_damaged_reads_total",
    "Reads that failed because records on this disk are damaged or missing.",
);

impl Journal {
    /// Returns how long the device takes for a write group now, and for how long it has completed
    /// none. Both are zero if it is idle.
    pub fn write_time(&self, now: Ticks) -> (Span, Span) {
        (self.writer.speed).write_time(self.writer.oldest_write(), now)
    }

    /// Returns whether a segment is being sorted.
    pub fn has_sort_job(&self) -> bool {
        self.sorter.has_job()
    }

    /// Returns the bytes of the write groups since the journal was opened.
    pub fn written_bytes(&self) -> u64 {
        self.writer.counts().written.0
    }

    /// Lists the streams whose entries or size have changed from `since` on, in no order, if there
    /// are at most `max`. The first call starts the tracking.
    pub fn changed_since(&mut self, since: Generation, max: usize, now: Now) -> ChangedStreams {
        let start = || Box::new(StreamChanges::new(now));
        let changes = self.writer.catalog.changes.get_or_insert_with(start);
        changes.since(since, max, now.ticks)
    }

    /// Returns false if no stream has changed from `since` on.
    pub fn has_changed_since(&self, since: Generation) -> bool {
        let changes = self.writer.catalog.changes.as_ref();
        changes.is_none_or(|changes| changes.has_any_since(since))
    }

    /// Lets `changed_since` list a stream whose change is outside the journal.
    pub fn note_change(&mut self, stream: StreamId) {
        self.writer.catalog.note_change(stream);
    }

    /// Starts to measure `thalweg_journal_flush_seconds`, unless that has begun.
    pub fn time_flushes(&mut self) {
        self.writer.flush_times.get_or_insert_default();
    }

    /// Appends the journal's current metric values to `out`.
    pub fn readings(&self, out: &mut Vec<Reading>) {
        let mut whole = |metric, value| out.push(Reading::whole(metric, value));
        let counts = self.writer.counts();
        whole(&GROUPS, counts.groups);
        whole(&FLUSHES, counts.flushes);
        whole(&FLUSH_LIMIT, self.writer.pacer.rate().unwrap_or(0));
        whole(&BUDGET_LIMIT, self.writer.pacer.budget.rate().unwrap_or(0));
        whole(&STALLS, self.writer.pacer.stalls);
        whole(&FULL, self.is_full().into());
        whole(&ENTRIES, counts.entries);
        whole(&STAGED, counts.staged.0);
        whole(&WRITTEN, counts.written.0);
        whole(&ZEROED, counts.zeroed.0);
        whole(&FORMAT, self.writer.superblock.version.into());
        whole(&BUFFERED, self.stored_copy().0);
        whole(&HITS, self.reads.hits);
        whole(&MISSES, self.reads.misses);
        whole(&CACHE, self.writer.cache.bytes());
        whole(&COLD, self.reads.windows.bytes());
        whole(
            &CACHE_LIMIT,
            self.memory.growth.tail() + self.memory.growth.cold(),
        );
        whole(&BACKGROUND_WAITS, self.writer.scheduler.waits);
        whole(&SEGMENTS, self.writer.catalog.segments.len() as u64);
        whole(&SORTED, self.sorter.counts.segments);
        whole(&SORT_DUE, self.sorter.counts.due_bytes);
        whole(&SORT_ENABLED, self.sorter.is_enabled.into());
        whole(&SORTING, self.writer.is_sorting().into());
        whole(&SORT_WRITTEN, self.sorter.counts.written_bytes);
        whole(&SORT_FAILURES, self.sorter.counts.failures);
        whole(
            &BORROWED,
            self.memory.borrowed + self.writer.catalog.index_bytes,
        );
        whole(&SCRUBBED, self.scrub.read_bytes);
        whole(&SCRUB_PASSES, self.scrub.passes);
        whole(&DAMAGED_READS, self.reads.damaged);
        for reader in Reader::ALL {
            let counts = self.writer.scheduler.read_counts[reader as usize];
            out.push(READS.whole(reader.name(), counts.operations));
            out.push(READ_BYTES.whole(reader.name(), counts.bytes));
            out.push(READ_QUEUED.seconds(reader.name(), counts.queued));
            out.push(READ_ON_DEVICE.seconds(reader.name(), counts.on_device));
        }
        let times = self.writer.flush_times.as_ref().map(|it| it.histogram);
        out.push(Reading::spread(&FLUSH_TIME, times.unwrap_or_default()));
    }
}
