use bytes::Bytes;

use super::super::encode::encode_change;
use super::super::encode::tests::world;
use super::super::metadata::Metadata;
use super::super::snapshot::Writer;
use super::*;
use thalweg_base::random::{Random, fuzz_runs};
use thalweg_journal::{EntryHead, Index, StreamId, Term};
use thalweg_runtime::counting::rise;

fn slice(payload: &[u8]) -> Slice {
    let head = EntryHead {
        stream: StreamId::METADATA,
        first: Index(0),
        term: Term(0),
        count: 1,
        time_max: -1,
        note: [0; 16],
        length: payload.len() as u32,
    };
    Slice {
        head,
        payload: Bytes::copy_from_slice(payload),
    }
}

/// Returns the payloads of two logs: one of changes, and one that starts with a snapshot.
fn logs() -> [Vec<Vec<u8>>; 2] {
    let (metadata, changes) = world(4, 6);
    let changes: Vec<Vec<u8>> = changes.iter().map(encode_change).collect();
    let mut writer = Writer::new(&metadata, Index(0));
    let mut parts = Vec::new();
    while !writer.is_complete() {
        let (part, last) = writer.part();
        writer.advance(part.len(), last);
        parts.push(part);
    }
    [changes, parts]
}

/// Replaces a random number in the JSON with a very large one.
fn inflate_number(bytes: &mut Vec<u8>, random: &mut Random) {
    const LARGE: [&str; 5] = [
        "99999",
        "100000",
        "4294967295",
        "9223372036854775807",
        "18446744073709551615",
    ];
    let from = random.below(bytes.len() as u64) as usize;
    let Some(start) = bytes[from..].iter().position(u8::is_ascii_digit) else {
        return;
    };
    let start = from + start;
    let digits = bytes[start..]
        .iter()
        .take_while(|byte| byte.is_ascii_digit());
    let end = start + digits.count();
    let large = LARGE[random.below(5) as usize];
    bytes.splice(start..end, large.bytes());
}

/// Memory use must depend on the input size, never on a count in the input. Topics cost the most:
/// about 100 bytes expand to two copies of the name and a config.
#[test]
fn replaying_a_corrupt_log_never_panics_and_uses_bounded_memory() {
    let bound = |bytes: usize| 8_192 + 32 * bytes;
    let logs = logs();
    let mut random = Random::for_fuzz("metadata");
    let (mut taken, mut refused) = (0, 0);
    for run in 0..fuzz_runs(4_000) {
        let mut log = logs[run as usize % 2].clone();
        let number = random.below(log.len() as u64) as usize;
        if random.one_in(2) {
            random.corrupt(&mut log[number])
        } else {
            inflate_number(&mut log[number], &mut random)
        }
        let slices: Vec<Slice> = log.iter().map(|payload| slice(payload)).collect();
        let bytes: usize = log.iter().map(Vec::len).sum();

        let (is_taken, rise) = rise(|| replay(&slices).is_ok());

        assert!(
            rise <= bound(bytes),
            "{rise} bytes of memory for {bytes}: {}",
            String::from_utf8_lossy(&log[number])
        );
        taken += u64::from(is_taken);
        refused += u64::from(!is_taken);
    }
    println!("metadata: {taken} taken, {refused} refused");
    assert!(taken > 0 && refused > 0, "both outcomes must occur");
}

/// A busy journal may accept a newer change before it accepts the snapshot's first part.
#[test]
fn newer_changes_that_precede_a_snapshot_are_replayed() {
    let (whole, changes) = world(4, 6);
    for late in 0..3 {
        let begun = changes.len() / 2;
        let mut known = Metadata::default();
        for change in &changes[..begun] {
            known.apply_change(change);
        }
        let mut log: Vec<Vec<u8>> = changes[..begun + late].iter().map(encode_change).collect();
        let mut writer = Writer::new(&known, Index(0));
        while !writer.is_complete() {
            let (part, last) = writer.part();
            writer.advance(part.len(), last);
            log.push(part);
        }
        log.extend(changes[begun + late..].iter().map(encode_change));
        let slices: Vec<Slice> = log.iter().map(|payload| slice(payload)).collect();

        let replayed = replay(&slices).expect("a log that can be read");

        assert!(replayed.metadata == whole, "{late}");
    }
}
