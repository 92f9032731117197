//! Measures taking, filling, sharing and releasing a block, on its own thread and from another.
//!
//! `cargo bench --bench block`

mod support;

use std::sync::mpsc::sync_channel;
use std::thread;

use bytes::Bytes;
use thalweg_base::ByteCount;
use thalweg_runtime::BlockPool;

fn main() {
    let size = support::Size::from_args(2_000, 200_000);
    support::print_head(0);
    let pool = BlockPool::default();
    for kib in [4, 64, 2048] {
        let fewer = support::Size {
            runs: size.runs / (1 + kib / 64) + 1,
            is_full: size.is_full,
        };
        let take = || pool.take(ByteCount::kib(kib)).capacity() as u64;
        support::time(&fewer, take).print(&format!("take and drop {kib} KiB"), None);
        // Cycle through many blocks, as connections do, so that none stays in the CPU's caches.
        let mut held: Vec<_> = (0..32).map(|_| pool.take(ByteCount::kib(kib))).collect();
        let mut next = 0;
        let take_in_turn = || {
            next = (next + 1) % held.len();
            held[next] = pool.take(ByteCount::kib(kib));
            held[next].append(&[1; 100]) as u64
        };
        support::time(&fewer, take_in_turn).print(&format!("of 32 in turn {kib} KiB"), None);
    }
    let mut block = pool.take(ByteCount::kib(64));
    block.append(&[7; 64 << 10]);
    let share = || block.share(100..2_000).len() as u64;
    support::time(&size, share).print("share and drop", None);
    let whole = block.share(0..block.filled());
    let slice = || whole.slice(100..2_000).len() as u64;
    support::time(&size, slice).print("slice and drop", None);
    let (sender, receiver) = sync_channel::<Bytes>(64);
    let dropper = thread::spawn(move || receiver.into_iter().map(|b| b.len()).sum::<usize>());
    let send_away = || {
        let mut block = pool.take(ByteCount::kib(64));
        block.append(&[1; 100]);
        sender.send(block.freeze()).expect("the dropper lives");
        1
    };
    support::time(&size, send_away).print("dropped by another thread 64 KiB", None);
    drop(sender);
    dropper.join().expect("no panic");
}
