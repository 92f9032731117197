use super::*;
use thalweg_wire::versions::APIS;

/// Simulates the driver: delivers `bytes` in receives of at most `step` bytes, and collects the
/// frames.
fn feed(inbound: &mut Inbound, mut bytes: &[u8], step: usize) -> Vec<Bytes> {
    let pool = BlockPool::default();
    let mut frames = Vec::new();
    while !bytes.is_empty() {
        let buffer = inbound.take_buffer(&pool);
        let mut block = buffer.into.unwrap_or_else(|| pool.take(buffer.want));
        let count = bytes.len().min(step);
        let taken = block.append(&bytes[..count]);
        assert!(taken > 0, "a receive without a buffer");
        bytes = &bytes[taken..];
        inbound.received(block);
        while let NextFrame::Complete(frame) = inbound.next_frame() {
            frames.push(frame);
        }
    }
    frames
}

fn framed(bodies: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for body in bodies {
        bytes.extend_from_slice(&(body.len() as i32).to_be_bytes());
        bytes.extend_from_slice(body);
    }
    bytes
}

#[test]
fn frames_come_out_whole_however_the_bytes_arrive() {
    let sizes = [1, 3, 4_096, 70_000, 5, 300_000, 4_092, 65_536];
    let bodies: Vec<Vec<u8>> = sizes
        .iter()
        .map(|&size| (0..size).map(|at| (at * 7 + size) as u8).collect())
        .collect();
    for step in [1_000, 4_096, 65_536, 1 << 20] {
        let mut inbound = Inbound::new(FRAME_BYTES_MAX);

        let frames = feed(&mut inbound, &framed(&bodies), step);

        assert!(frames.iter().eq(bodies.iter()), "steps of {step}");
        assert!(!inbound.has_partial_frame());
    }
}

#[test]
fn shrinking_frees_the_block_of_a_large_frame_and_keeps_the_next_frame() {
    let bodies = [vec![1; 900_000], vec![2; 900_000], vec![3; 900_000]];
    let stream = framed(&bodies);
    let (head, rest) = stream.split_at(2 * 900_004 + 1_000);
    let mut inbound = Inbound::new(FRAME_BYTES_MAX);
    let mut frames = feed(&mut inbound, head, usize::MAX);
    let before = inbound.held();

    inbound.shrink(&BlockPool::default());

    assert!(before > 900_000 && inbound.held() < 10_000, "{before}");
    frames.extend(feed(&mut inbound, rest, usize::MAX));
    assert!(frames.iter().eq(bodies.iter()));
}

#[test]
fn equal_sized_frames_are_rarely_copied() {
    let frame = framed(&[vec![7; 65_700]]);
    let stream = frame.repeat(200);
    let (mut inbound, pool) = (Inbound::new(FRAME_BYTES_MAX), BlockPool::default());
    let (mut rest, mut copied, mut buffers) = (&stream[..], 0, 0);
    while !rest.is_empty() {
        let buffer = inbound.take_buffer(&pool);
        let mut block = buffer.into.unwrap_or_else(|| pool.take(buffer.want));
        copied += block.filled();
        buffers += 1;
        rest = &rest[block.append(rest)..];
        inbound.received(block);
        while let NextFrame::Complete(_) = inbound.next_frame() {}
    }

    assert!(buffers < 100, "{buffers} buffers");
    assert!(copied < stream.len() / 25, "{copied} bytes copied");
}

#[test]
fn a_claimed_length_takes_no_memory_before_its_bytes_come() {
    let mut inbound = Inbound::new(FRAME_BYTES_MAX);
    let mut bytes = (90_i32 << 20).to_be_bytes().to_vec();
    bytes.extend_from_slice(&[0; 6]);

    assert!(feed(&mut inbound, &bytes, 100).is_empty());

    assert!(inbound.held() <= 64 << 10, "{} bytes held", inbound.held());
}

#[test]
fn lengths_that_no_request_has_are_invalid() {
    let http = i32::from_be_bytes(*b"GET ");
    for length in [0, -1, i32::MIN, i32::MAX, http, (100 << 20) + 1] {
        let mut inbound = Inbound::new(FRAME_BYTES_MAX);
        let mut block = BlockPool::default().take(ByteCount(16));
        block.append(&length.to_be_bytes());
        inbound.received(block);

        assert!(
            matches!(inbound.next_frame(), NextFrame::InvalidLength { .. }),
            "{length}"
        );
    }
}

/// Returns the result of `next_frame` for a buffer with only this length prefix and API key.
fn next_frame(limit: ByteCount, length: i32, key: i16) -> NextFrame {
    let mut inbound = Inbound::new(limit);
    let mut block = BlockPool::default().take(ByteCount(16));
    block.append(&length.to_be_bytes());
    block.append(&key.to_be_bytes());
    inbound.received(block);
    inbound.next_frame()
}

#[test]
fn only_produce_may_exceed_16_mib_and_the_limit_is_exact() {
    let limit = FRAME_BYTES_MAX_BUT_PRODUCE;
    let others = APIS.iter().map(|api| api.key as i16);
    for key in others.chain([-1, i16::MAX]).filter(|key| *key != PRODUCE) {
        let fits = next_frame(FRAME_BYTES_MAX, 16 << 20, key);
        let exceeds = next_frame(FRAME_BYTES_MAX, (16 << 20) + 1, key);

        assert!(matches!(fits, NextFrame::Partial), "key {key}: {fits:?}");
        assert!(
            matches!(exceeds, NextFrame::InvalidLength { max: reported, .. } if reported == limit),
            "key {key}: {exceeds:?}"
        );
    }
    let produce = next_frame(FRAME_BYTES_MAX, (16 << 20) + 1, PRODUCE);
    assert!(matches!(produce, NextFrame::Partial), "{produce:?}");
}

#[test]
fn a_lower_configured_limit_applies_to_all_apis() {
    for key in [PRODUCE, 3] {
        let exceeds = next_frame(ByteCount(5_000), 5_001, key);

        assert!(
            matches!(
                exceeds,
                NextFrame::InvalidLength {
                    max: ByteCount(5_000),
                    ..
                }
            ),
            "key {key}: {exceeds:?}"
        );
    }
}

#[test]
fn the_configured_request_limit_is_exact() {
    for (length, bad) in [(5_000, false), (5_001, true)] {
        let mut inbound = Inbound::new(ByteCount(5_000));
        let mut block = BlockPool::default().take(ByteCount(16));
        block.append(&i32::to_be_bytes(length));
        inbound.received(block);

        assert_eq!(
            matches!(inbound.next_frame(), NextFrame::InvalidLength { .. }),
            bad,
            "{length}"
        );
    }
}

#[test]
fn a_peers_frame_may_have_the_whole_limit_whatever_its_first_bytes_are() {
    let body = vec![4; FRAME_BYTES_MAX_BUT_PRODUCE.as_usize() + 1];
    let bytes = framed(std::slice::from_ref(&body));

    let frames = feed(&mut Inbound::of_peer(FRAME_BYTES_MAX), &bytes, 1 << 20);

    assert!(frames == [body]);
}
