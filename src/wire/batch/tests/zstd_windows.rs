//! Tests of zstd frames that state a larger window than their reader has memory for.

use zstd_safe::zstd_sys::ZSTD_EndDirective;
use zstd_safe::{CCtx, CParameter, InBuffer, OutBuffer};

use super::*;
use thalweg_base::random::Random;

const MIB: usize = 1 << 20;
/// The window of level 22.
const WINDOW_LOG_MAX: u32 = 27;

/// Compresses as Java's producer does: as a stream, whose size the header cannot state.
fn streamed(content: &[u8], window_log: u32) -> Vec<u8> {
    let mut context = CCtx::create();
    for parameter in [
        CParameter::CompressionLevel(1),
        CParameter::WindowLog(window_log),
        CParameter::EnableLongDistanceMatching(content.len() > MIB),
    ] {
        context.set_parameter(parameter).unwrap();
    }
    let mut frame = Vec::with_capacity(zstd_safe::compress_bound(content.len()) + 64);
    let (mut output, mut input) = (OutBuffer::around(&mut frame), InBuffer::around(content));
    for directive in [
        ZSTD_EndDirective::ZSTD_e_continue,
        ZSTD_EndDirective::ZSTD_e_end,
    ] {
        (context.compress_stream2(&mut output, &mut input, directive)).unwrap();
    }
    assert_eq!(u32::from(frame[5]), (window_log - 10) << 3);
    frame
}

fn streamed_batch(value: &[u8], window_log: u32) -> Bytes {
    let plain = BatchBuilder::new().value(1_000, value).build();
    repacked(&plain, Codec::Zstd, &streamed(&plain[61..], window_log))
}

/// Validates the batch as a topic without compaction does, with `window_bytes` of memory.
fn validate(batch: &Bytes, window_bytes: usize) -> Result<bool, Flaw> {
    let batch = check_produced(batch).unwrap();
    let mut walk = Walk::new(&batch, Wanted::ANYTHING, window_bytes).unwrap();
    walk.allow(64 * MIB);
    walk.walk_until(&batch, usize::MAX)
}

/// Returns `bytes` whose end repeats their start, so that a match spans nearly all of them.
fn with_distant_match(bytes: usize) -> Vec<u8> {
    let mut random = Random::with_seed(1);
    let noise = Vec::from_iter((0..64 << 10).map(|_| random.below(256) as u8));
    [&noise[..], &vec![0; bytes - 2 * noise.len()], &noise].concat()
}

#[test]
fn the_window_of_every_level_is_read_with_any_limit() {
    for window_log in 10..=WINDOW_LOG_MAX {
        for value in [&b"x"[..], &with_distant_match(300 << 10)] {
            let batch = streamed_batch(value, window_log);

            for limit in [MIB, 9 * MIB + 1, 64 * MIB, usize::MAX] {
                let record = records(&batch, limit).unwrap().next().unwrap();

                assert!(record.unwrap().value.unwrap() == value, "2^{window_log}");
                assert_eq!(validate(&batch, limit), Ok(true), "2^{window_log}");
            }
        }
    }
}

#[test]
fn tiny_frames_with_reduced_windows_follow_each_other() {
    let plain = batch_of(3);
    let frames = plain[61..].chunks(5).map(|it| streamed(it, WINDOW_LOG_MAX));

    let batch = repacked(&plain, Codec::Zstd, &Vec::from_iter(frames).concat());

    assert_eq!(validate(&batch, MIB), Ok(true));
}

#[test]
fn a_frame_is_too_large_only_if_its_content_exceeds_the_reduced_window() {
    let value = with_distant_match(9 * MIB - 100);
    let batch = streamed_batch(&value, WINDOW_LOG_MAX);
    assert!(batch.len() < 100 << 10, "the distant match was not found");

    let record = records(&batch, 9 * MIB).unwrap().next().unwrap();

    assert!(record.unwrap().value.unwrap() == value);
    assert_eq!(validate(&batch, 8 * MIB), Err(Flaw::TooLarge));
}
