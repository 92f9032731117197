use thalweg_base::Span;
use thalweg_base::limits::BACKGROUND_LIMIT_SPAN;
use thalweg_base::random::Random;

use super::*;
use crate::sharing::device::WAIT_MAX;

const STEP: u64 = BACKGROUND_BYTES_MAX.0;
const FILE: FileId = FileId(3);
const FILE_BYTES: u64 = 20 * STEP + 4096;
const NOW: Ticks = Ticks(1_000);

fn contents(at: u64, length: u64) -> Vec<u8> {
    let range = at.min(FILE_BYTES)..(at + length).min(FILE_BYTES);
    range.map(|at| (at / 4096 + at) as u8).collect()
}

fn range_of(op: &DiskOp) -> (u64, u64) {
    match op {
        DiskOp::Read { at, length, .. } => (at.0, length.0),
        other => panic!("not a read: {other:?}"),
    }
}

fn perform(op: &DiskOp) -> DiskDone {
    let (at, length) = range_of(op);
    let mut block = BlockPool::default().take(ByteCount(length));
    block.append(&contents(at, length));
    let (ticket, result) = (op.ticket(), Ok(DiskOutput::Read(block)));
    DiskDone { ticket, result }
}

/// Returns a scheduler that has just seen a slow write group, with reads of these lengths queued.
fn beside_groups(lengths: &[u64]) -> Scheduler {
    let mut scheduler = Scheduler::new(BlockPool::default());
    scheduler.device.on_group(NOW, ByteCount(0));
    scheduler
        .device
        .on_small_write(Ticks(0), NOW + Span::millis(5));
    for (ticket, length) in (0..).map(Ticket).zip(lengths) {
        scheduler.enqueue(
            NOW,
            Reader::Fetch,
            Read::new(ticket, FILE, Position(0), ByteCount(*length)),
        );
    }
    scheduler
}

fn submitted(scheduler: &mut Scheduler, now: Ticks, group_bytes: u64) -> Vec<DiskOp> {
    let mut disk = Vec::new();
    scheduler.device.on_group(NOW, ByteCount(group_bytes));
    scheduler.submit_reads(now, &mut disk);
    scheduler.device.on_group_done(ByteCount(group_bytes));
    disk
}

#[test]
fn the_bytes_in_flight_depend_on_the_write_groups() {
    let check = |lengths: &[u64], now, group_bytes, expected: &[u64]| {
        let ops = submitted(&mut beside_groups(lengths), now, group_bytes);
        let found: Vec<u64> = ops.iter().map(|op| range_of(op).1).collect();
        assert_eq!(found, expected, "{lengths:?} beside {group_bytes}");
    };

    check(&[8 * STEP; 2], NOW, 4096, &[STEP]);
    check(&[8 * STEP; 2], NOW, 4 * STEP + 4096, &[4 * STEP]);
    check(
        &[8 * STEP; 2],
        NOW + BACKGROUND_LIMIT_SPAN,
        0,
        &[8 * STEP; 2],
    );
    check(&[4096; 40], NOW, 0, &[4096; 16]);
}

#[test]
fn a_shard_may_use_the_whole_limit_of_the_device_once_no_write_has_been_slow_for_a_while() {
    let later = NOW + Span::seconds(11);
    let mut scheduler = beside_groups(&[8 * STEP]);
    scheduler.device.on_group(later, ByteCount(4096));

    let ops = submitted(&mut scheduler, later, 0);

    assert_eq!(Vec::from_iter(ops.iter().map(range_of)), [(0, 4 * STEP)]);
}

#[test]
fn a_small_read_waits_for_one_step_of_a_large_one() {
    let mut scheduler = beside_groups(&[8 * STEP, 4096]);
    let first = submitted(&mut scheduler, NOW, 0);

    assert!(scheduler.completed(NOW, perform(&first[0])).is_none());

    assert_eq!(submitted(&mut scheduler, NOW, 0)[0].ticket(), Ticket(1));
}

#[test]
fn each_reader_is_charged_its_bytes_and_its_times_in_the_queue_and_on_the_device() {
    let mut scheduler = beside_groups(&[2 * STEP]);
    let at_end = Read::new(Ticket(1), FILE, Position(20 * STEP), ByteCount(STEP));
    scheduler.enqueue(NOW, Reader::Scrub, at_end);

    for millis in 0..3 {
        let now = NOW + Span::millis(millis);
        let ops = submitted(&mut scheduler, now, 0);
        scheduler.completed(now + Span::millis(1), perform(&ops[0]));
    }

    let mut expected = [ReadCounts::default(); Reader::ALL.len()];
    for (reader, operations, bytes) in [(Reader::Fetch, 2, 2 * STEP), (Reader::Scrub, 1, 4096)] {
        let place = Reader::ALL.iter().position(|it| *it == reader);
        expected[place.expect("it is listed")] = ReadCounts {
            operations,
            bytes,
            queued: Span::millis(1),
            on_device: Span::millis(operations),
        };
    }
    assert_eq!(scheduler.read_counts, expected);
}

#[test]
fn reads_wait_for_a_background_write() {
    let mut scheduler = beside_groups(&[4096]);
    let (ticket, data) = (Ticket(9), vec![0; STEP as usize].into());
    let (file, at, durable) = (FILE, Position(0), true);
    let write = DiskOp::Write {
        ticket,
        file,
        at,
        data,
        durable,
    };
    scheduler.submit_write(write, &mut Vec::new());
    assert!(submitted(&mut scheduler, NOW, 0).is_empty());

    let result = Ok(DiskOutput::Written(ByteCount(STEP)));
    assert!(
        scheduler
            .completed(NOW, DiskDone { ticket, result })
            .is_some()
    );

    assert_eq!(submitted(&mut scheduler, NOW, 0).len(), 1);
}

#[test]
fn every_read_ends_once_with_its_bytes_or_with_an_error_at_its_position() {
    for seed in 0..40 {
        let mut random = Random::with_seed(seed);
        let mut scheduler = Scheduler::new(BlockPool::default());
        let mut pages = |max: u64| 4096 * random.below(max / 4096);
        let reads: Vec<_> = (0..6)
            .map(|_| (pages(FILE_BYTES), 4096 + pages(6 * STEP)))
            .collect();
        for (ticket, (at, length)) in (0..).map(Ticket).zip(&reads) {
            scheduler.enqueue(
                NOW,
                Reader::Fetch,
                Read::new(ticket, FILE, Position(*at), ByteCount(*length)),
            );
        }
        let (mut now, mut disk, mut ended) = (NOW, Vec::new(), Vec::new());
        while !scheduler.is_idle() {
            now = now + Span::millis(random.below(60));
            if !random.one_in(3) {
                scheduler.device.on_group(now, ByteCount(0));
            }
            disk.extend(submitted(&mut scheduler, now, random.below(3 * STEP)));
            assert!(!disk.is_empty(), "seed {seed}: reads wait for nothing");
            let op = disk.swap_remove(random.below(disk.len() as u64) as usize);
            let (mut done, fails) = (perform(&op), random.one_in(20));
            if fails {
                let (call, file, at, errno) = ("read", FILE, Position(range_of(&op).0), 5);
                done.result = Err(DiskError {
                    call,
                    file,
                    at,
                    errno,
                });
            }
            let (at, length) = reads[op.ticket().0 as usize];
            match scheduler.completed(now, done).map(|done| done.result) {
                None if !fails => continue,
                Some(Ok(DiskOutput::Read(block))) if !fails => {
                    assert!(block.filled_bytes() == contents(at, length), "seed {seed}")
                }
                Some(Err(error)) if fails => assert_eq!(error.at.0, at, "seed {seed}"),
                _ => panic!("seed {seed}: a wrong result for {op:?}"),
            }
            ended.push(op.ticket().0);
        }
        ended.sort_unstable();
        assert_eq!(ended, [0, 1, 2, 3, 4, 5], "seed {seed}");
    }
}

/// Returns the schedulers of `count` shards on one device, each with 100 reads of one step.
fn sharing(count: usize) -> Vec<Scheduler> {
    let pool = BlockPool::default();
    let shard = |_| {
        let mut scheduler = Scheduler::new(pool.clone());
        scheduler.share_device(0);
        scheduler
            .device
            .on_small_write(Ticks(0), NOW + Span::millis(5));
        for ticket in (0..100).map(Ticket) {
            scheduler.enqueue(
                NOW,
                Reader::Fetch,
                Read::new(ticket, FILE, Position(0), ByteCount(STEP)),
            );
        }
        scheduler
    };
    (0..count).map(shard).collect()
}

/// Serves all reads at one per 200 us, while the first shard has `group_bytes` of writes in flight.
/// A shard runs only after a completion or at its `wake_at`. Returns the most KiB in flight, and
/// the most reads by which a shard was behind another.
fn drain(count: usize, group_bytes: Option<u64>) -> (u64, usize) {
    let mut shards = sharing(count);
    let mut wakes = vec![Some(NOW); count];
    let mut served = vec![0; count];
    let mut device = VecDeque::new();
    let mut in_flight_max = 0;
    let mut behind_max = 0;
    for round in 0..100 * count as u64 {
        let now = NOW + Span::micros(200 * round);
        if let Some(bytes) = group_bytes {
            let added = if round == 0 { bytes } else { 0 };
            shards[0].device.on_group(now, ByteCount(added));
        }
        for (number, shard) in shards.iter_mut().enumerate() {
            if wakes[number].is_some_and(|at| at <= now) {
                let mut disk = Vec::new();
                shard.submit_reads(now, &mut disk);
                device.extend(disk.iter().map(|op| (number, op.ticket())));
                wakes[number] = shard.wake_at(now);
            }
        }
        in_flight_max = in_flight_max.max(device.len() as u64 * STEP);
        let (number, ticket) = device.pop_front().expect("the device is never idle");
        let result = Ok(DiskOutput::Read(shards[0].pool.take(ByteCount(0))));
        shards[number].completed(now, DiskDone { ticket, result });
        wakes[number] = Some(now);
        served[number] += 1;
        behind_max = behind_max.max(served[number] - served.iter().min().expect("a shard"));
    }
    assert!(shards.iter().all(Scheduler::is_idle));
    (in_flight_max >> 10, behind_max)
}

#[test]
fn with_many_shards_a_device_has_one_budget_and_serves_them_in_turn() {
    let beside = |group_bytes| [1, 8, 32].map(|count| drain(count, group_bytes));

    assert_eq!(beside(Some(4096)), [(256, 0), (1024, 1), (1024, 1)]);
    assert_eq!(beside(Some(2 << 20)).map(|(kib, _)| kib), [2048; 3]);
    assert_eq!(beside(None).map(|(kib, _)| kib), [16_384; 3]);
}

#[test]
fn a_shard_whose_reads_never_complete_delays_the_others_for_a_bounded_time() {
    let mut shards = sharing(2);
    let mut disk = Vec::new();
    shards[0].submit_reads(NOW, &mut Vec::new());
    shards[1].submit_reads(NOW, &mut disk);
    assert!(disk.is_empty() && !shards[1].device.has_capacity(NOW));

    shards[1].submit_reads(NOW + WAIT_MAX, &mut disk);

    assert_eq!(disk.len(), 1);
}
