//! The audit log: one JSON object per line, written by a thread of its own.
//!
//! An event is written at once. Its repeats within `FOLD_WINDOW` become one more line, so the sum
//! of `count` is the number of events. A shard never waits: if the queue is full, the event is
//! dropped, and a line with the event `lost` says how many were.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender, TrySendError};
use std::time::{Duration, Instant};

use thalweg_access::audit::{AuditEvent, AuditKind, AuditSink};
use thalweg_base::{Metric, Reading, WallMs};
use thalweg_tls::wall_time;

const QUEUED_EVENTS_MAX: usize = 16_384;
const EVENTS_PER_WRITE_MAX: usize = 1_024;
const FOLD_WINDOW: Duration = Duration::from_secs(5);
/// The number of distinct events at which a window ends early.
const FOLDED_EVENTS_MAX: usize = 4_096;
/// How long a shutdown waits for the writer, whose disk may hang.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSE_RETRY_INTERVAL: Duration = Duration::from_millis(5);

static LOST: Metric = Metric::counter(
    "thalweg_audit_lost_events_total",
    "Audit events that were dropped because there were too many at once, or a write failed.",
);

/// The shards' end of the audit log.
#[derive(Debug)]
pub struct AuditLog {
    queue: SyncSender<Message>,
    lost: Arc<AtomicU64>,
}

enum Message {
    Event(WallMs, AuditEvent),
    /// Ends the writer, which drops the sender when all is written.
    Close(SyncSender<()>),
}

struct Writer {
    path: PathBuf,
    file: File,
    /// The lines for the next write, and the number of events in them.
    lines: String,
    events: u64,
    /// The events of this window, each with the time of its last repeat and the number of repeats.
    repeats: HashMap<AuditEvent, (WallMs, u64)>,
    lost: Arc<AtomicU64>,
    /// The part of `lost` that the file reports.
    reported: u64,
    is_failing: bool,
}

impl AuditLog {
    /// Opens or creates the file, and starts the writer.
    pub fn open(path: &Path) -> io::Result<Self> {
        let (log, writer, queue) = Self::new(path, QUEUED_EVENTS_MAX)?;
        let thread = std::thread::Builder::new().name("audit".to_owned());
        thread.spawn(move || writer.run(&queue))?;
        Ok(log)
    }

    fn new(path: &Path, capacity: usize) -> io::Result<(Self, Writer, Receiver<Message>)> {
        let lost = Arc::new(AtomicU64::new(0));
        let writer = Writer {
            path: path.to_owned(),
            file: open(path)?,
            lines: String::new(),
            events: 0,
            repeats: HashMap::new(),
            lost: lost.clone(),
            reported: 0,
            is_failing: false,
        };
        let (queue, received) = mpsc::sync_channel(capacity);
        Ok((Self { queue, lost }, writer, received))
    }

    pub fn reading(&self) -> Reading {
        Reading::whole(&LOST, self.lost.load(Ordering::Relaxed))
    }

    /// Waits until the queued events and the folded repeats are written, and ends the writer.
    pub fn close(&self) {
        let started = Instant::now();
        let (sender, done) = mpsc::sync_channel(0);
        let mut close = Message::Close(sender);
        while let Err(TrySendError::Full(again)) = self.queue.try_send(close) {
            if started.elapsed() > CLOSE_TIMEOUT {
                break;
            }
            close = again;
            std::thread::sleep(CLOSE_RETRY_INTERVAL);
        }
        let _ = done.recv_timeout(CLOSE_TIMEOUT.saturating_sub(started.elapsed()));
        if started.elapsed() >= CLOSE_TIMEOUT {
            thalweg_base::error!("the audit log does not accept writes; its last events are lost");
        }
    }
}

impl AuditSink for AuditLog {
    fn record(&self, at: WallMs, event: AuditEvent) {
        if self.queue.try_send(Message::Event(at, event)).is_err() {
            self.record_lost(1);
        }
    }

    fn record_lost(&self, count: u64) {
        self.lost.fetch_add(count, Ordering::Relaxed);
    }
}

impl Writer {
    fn run(mut self, queue: &Receiver<Message>) {
        let mut window_start = Instant::now();
        loop {
            let remaining = FOLD_WINDOW.saturating_sub(window_start.elapsed());
            let first = match queue.recv_timeout(remaining) {
                Err(RecvTimeoutError::Disconnected) => return self.finish(),
                received => received.ok(),
            };
            let messages = first.into_iter().chain(queue.try_iter());
            for message in messages.take(EVENTS_PER_WRITE_MAX) {
                match message {
                    Message::Event(at, event) => self.add(at, event),
                    Message::Close(_done) => return self.finish(),
                }
            }
            if window_start.elapsed() >= FOLD_WINDOW || self.repeats.len() >= FOLDED_EVENTS_MAX {
                self.end_window();
                window_start = Instant::now();
            }
            self.write();
        }
    }

    fn add(&mut self, at: WallMs, event: AuditEvent) {
        if let Some((last, count)) = self.repeats.get_mut(&event) {
            (*last, *count) = (at, *count + 1);
            return;
        }
        self.add_line(at, &event, 1);
        // The order of changes matters, so they are never folded.
        if event.event != AuditKind::Changed {
            self.repeats.insert(event, (at, 0));
        }
    }

    fn end_window(&mut self) {
        let repeated = self.repeats.drain().filter(|(_, (_, count))| *count > 0);
        let mut repeated: Vec<_> = repeated.collect();
        repeated.sort_by_key(|(_, (last, _))| last.0);
        for (event, (last, count)) in repeated {
            self.add_line(last, &event, count);
        }
    }

    fn add_line(&mut self, at: WallMs, event: &AuditEvent, count: u64) {
        let object = serde_json::to_string(event).expect("an event has only strings");
        push_line(&mut self.lines, at, &object[1..object.len() - 1], count);
        self.events += count;
    }

    fn write(&mut self) {
        let lost = self.lost.load(Ordering::Relaxed);
        if lost > self.reported {
            let count = lost - self.reported;
            push_line(&mut self.lines, wall_time(), r#""event":"lost""#, count);
        }
        if self.lines.is_empty() {
            return;
        }
        let written = self.reopen_if_rotated().and_then(|()| self.append());
        let path = self.path.display();
        match &written {
            Err(error) if !self.is_failing => {
                thalweg_base::error!("cannot write the audit log {path}: {error}; events are lost");
            }
            Ok(()) if self.is_failing => thalweg_base::info!("the audit log {path} works again"),
            Ok(()) | Err(_) => {}
        }
        self.is_failing = written.is_err();
        if self.is_failing {
            self.lost.fetch_add(self.events, Ordering::Relaxed);
        } else {
            self.reported = lost;
        }
        self.lines.clear();
        self.events = 0;
    }

    /// Appends the lines. After a failure it removes what was written, so that no half line stays.
    fn append(&mut self) -> io::Result<()> {
        let length = self.file.metadata()?.len();
        self.file.write_all(self.lines.as_bytes()).inspect_err(|_| {
            let _ = self.file.set_len(length);
        })
    }

    /// Opens the path again if the file has been renamed or deleted, so that rotation needs no
    /// signal.
    fn reopen_if_rotated(&mut self) -> io::Result<()> {
        let identity = |file: std::fs::Metadata| (file.dev(), file.ino());
        let at_path = std::fs::metadata(&self.path).ok().map(identity);
        if at_path != Some(identity(self.file.metadata()?)) {
            self.file = open(&self.path)?;
        }
        Ok(())
    }

    fn finish(mut self) {
        self.end_window();
        self.write();
        // A pipe, such as /dev/stdout, cannot be synced.
        let _ = self.file.sync_data();
    }
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.append(true).create(true).mode(0o600).open(path)
}

/// Appends a JSON object with the time, `fields` and the count.
fn push_line(lines: &mut String, at: WallMs, fields: &str, count: u64) {
    let time = jiff::Timestamp::from_millisecond(at.0).unwrap_or_default();
    // Writing to a string does not fail.
    let _ = writeln!(lines, r#"{{"time":"{time:.3}",{fields},"count":{count}}}"#);
}

#[cfg(test)]
mod tests;
