use std::sync::mpsc::channel;

use super::super::ring::kernel::KernelRing;
use super::super::tests::conformance::Scratch;
use super::*;

/// Waits for the next completion and returns it with its slot.
fn next(ring: &mut Ring) -> (u64, Completion) {
    let mut ended = VecDeque::new();
    while ended.is_empty() {
        ring.wait().expect("the ring works");
        ring.reap(&mut ended);
    }
    let completion = ended.pop_front().expect("one ended");
    match completion.tag {
        Tag::Disk(slot) => (slot, completion),
        other => panic!("unexpected {other:?}"),
    }
}

#[test]
fn an_operation_is_retried_after_a_backoff_if_the_kernel_has_no_worker() {
    let scratch = Scratch::new();
    let home = ShardDirectory::open(scratch.path(), true, 8).expect("a directory");
    let (ticket, file) = (Ticket(7), FileId(1));
    let open = home.open_file(file, true);
    let mut ring = Ring::Kernel(KernelRing::new().expect("a ring"));
    let (helper, _jobs) = channel();
    let mut disks = Disks::new(vec![Arc::new(home)], BlockPool::default(), helper);
    disks.on_opened(&mut ring, 0, file, open);
    disks.start(&mut ring, 0, DiskOp::Flush { ticket, file });
    let (slot, ended) = next(&mut ring);
    let result = -libc::ECANCELED;

    let refused_at = system::ticks();
    let refused = disks.completed(&mut ring, slot, Completion { result, ..ended });
    let (slot, pause) = next(&mut ring);
    let paused = system::ticks().since(refused_at);
    let again = disks.completed(&mut ring, slot, pause);
    let (slot, ended) = next(&mut ring);
    let done = disks.completed(&mut ring, slot, ended);

    assert!(refused.is_none());
    assert!(again.is_none());
    assert!(paused >= RETRY_BACKOFF, "{paused:?}");
    let (_, done) = done.expect("it has ended");
    assert_eq!(done.ticket, ticket);
    assert!(matches!(done.result, Ok(DiskOutput::Flushed)));
    assert!(!disks.has_in_flight());
}
