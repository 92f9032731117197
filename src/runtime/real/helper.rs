//! A core's helper thread for blocking file operations: open, close, prepare, remove and space.

use std::collections::VecDeque;
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use super::error::RunError;
use super::files::{ShardDirectory, UnlinkedFile, failed};
use super::mesh::{Envelope, Mailbox};
use crate::disk::{DiskDone, DiskOp, DiskOutput, FileId, Ticket};

/// The pause between the truncation steps of a removed file, which lets flushes proceed.
const STEP_WAIT: Duration = Duration::from_millis(2);

pub(super) struct Job {
    pub local: usize,
    pub directory: Arc<ShardDirectory>,
    pub work: Work,
}

pub(super) enum Work {
    Op(DiskOp),
    /// Opens an existing file that the core cannot open without blocking.
    Open(FileId),
    /// Closes a file, which `ShardDirectory::closing` counts until then.
    Close(File),
}

/// A removal in progress: the file is unlinked, but not yet fully truncated.
struct Removal {
    local: usize,
    ticket: Ticket,
    file: FileId,
    unlinked: UnlinkedFile,
}

/// Starts a core's helper, which exits when all senders are dropped. The caller must not be
/// pinned, since the thread inherits its affinity.
pub(super) fn start_helper<M: std::marker::Send + 'static>(
    core: usize,
    mailbox: Mailbox<M>,
) -> Result<(Sender<Job>, JoinHandle<()>), RunError> {
    let (sender, jobs) = channel();
    let thread = std::thread::Builder::new()
        .name(format!("disk-helper-{core}"))
        .spawn(move || run(&jobs, &mailbox))
        .map_err(RunError::no_thread)?;
    Ok((sender, thread))
}

/// Runs the helper. New jobs take priority over removals, since a segment may wait for its file.
fn run<M>(jobs: &Receiver<Job>, mailbox: &Mailbox<M>) {
    let mut removals = VecDeque::new();
    loop {
        let job = if removals.is_empty() {
            jobs.recv().map_err(|_| RecvTimeoutError::Disconnected)
        } else {
            jobs.recv_timeout(STEP_WAIT)
        };
        match job {
            Ok(job) => removals.extend(start_job(job, mailbox)),
            Err(RecvTimeoutError::Timeout) => {
                if let Some(removal) = removals.pop_front() {
                    removals.extend(continue_removal(removal, mailbox));
                }
            }
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Executes a job. For a removal, returns the remaining truncation work.
fn start_job<M>(
    Job {
        local,
        directory,
        work,
    }: Job,
    mailbox: &Mailbox<M>,
) -> Option<Removal> {
    match work {
        Work::Op(op) => return start_op(local, &directory, op, mailbox),
        Work::Open(file) => {
            let open = directory.open_file(file, false);
            mailbox.put(Envelope::Opened { local, file, open });
        }
        Work::Close(file) => {
            drop(file);
            directory.closing.fetch_sub(1, Ordering::Relaxed);
        }
    }
    None
}

fn start_op<M>(
    local: usize,
    directory: &ShardDirectory,
    op: DiskOp,
    mailbox: &Mailbox<M>,
) -> Option<Removal> {
    let (ticket, result) = match op {
        DiskOp::Prepare {
            ticket,
            file,
            length,
        } => {
            let prepared = directory.prepare(file, length);
            // If the core cannot open the file, its first write would wait behind other jobs.
            if prepared.is_ok() && directory.open_cached(file).is_none() {
                let open = directory.open_file(file, false);
                mailbox.put(Envelope::Opened { local, file, open });
            }
            let output = |written| DiskOutput::Prepared { written };
            (ticket, prepared.map(output))
        }
        DiskOp::Remove { ticket, file } => match directory.remove(file) {
            Ok(Some(unlinked)) => {
                return Some(Removal {
                    local,
                    ticket,
                    file,
                    unlinked,
                });
            }
            removed => {
                let result = removed.map(|_| DiskOutput::Removed);
                complete(mailbox, local, Some(file), DiskDone { ticket, result });
                return None;
            }
        },
        DiskOp::Space { ticket } => (ticket, directory.space().map(DiskOutput::Space)),
        DiskOp::Write { ticket, file, .. }
        | DiskOp::Flush { ticket, file }
        | DiskOp::Read { ticket, file, .. } => (
            ticket,
            Err(failed("not for the helper", file, libc::EINVAL)),
        ),
    };
    complete(mailbox, local, None, DiskDone { ticket, result });
    None
}

/// Frees one step of the file's space. Returns `None` once the removal is complete.
fn continue_removal<M>(mut removal: Removal, mailbox: &Mailbox<M>) -> Option<Removal> {
    if removal.unlinked.release_step() {
        return Some(removal);
    }
    let done = DiskDone {
        ticket: removal.ticket,
        result: Ok(DiskOutput::Removed),
    };
    complete(mailbox, removal.local, Some(removal.file), done);
    None
}

fn complete<M>(mailbox: &Mailbox<M>, local: usize, removed: Option<FileId>, done: DiskDone) {
    mailbox.put(Envelope::Disk {
        local,
        removed,
        done,
    });
}
