use super::*;

const MIB: usize = 1 << 20;
const START: Ticks = Ticks(0);

/// Returns a budget of 8 MiB that is full, and for which fetches 1 and 2 wait, and what fills it.
fn full() -> (ReplyMemory, Reservation) {
    let mut memory = ReplyMemory::new(ByteCount::mib(8));
    let unsent = memory.reserve(12 * MIB);
    memory.wait(Token(1), START);
    memory.wait(Token(2), START);
    (memory, unsent)
}

#[test]
fn few_fetches_get_all_they_want_and_many_share_the_rest() {
    let memory = ReplyMemory::new(ByteCount::mib(256));
    let wanted = 50 << 20;
    let held = Vec::from_iter((0..200).map(|_| memory.reserve(memory.grant(wanted))));
    let grants = Vec::from_iter(held.iter().map(Reservation::bytes));

    assert_eq!(grants[0], wanted);
    assert!(grants.is_sorted_by(|before, after| before >= after));
    assert_eq!(grants[199], REPLY_BYTES_MIN.as_usize());
    let bound = ByteCount::mib(256).0 + 200 * REPLY_BYTES_MIN.0;
    assert!(memory.reserved() <= bound, "{}", memory.reserved());
    assert!(memory.is_tight() && !memory.must_wait());

    drop(held);
    assert_eq!(memory.grant(wanted), wanted);
    assert_eq!(memory.grant(10), 10);
    assert!(!memory.is_tight());
}

#[test]
fn waiting_fetches_are_admitted_in_order_and_a_new_one_does_not_overtake_them() {
    let (mut memory, mut unsent) = full();
    assert_eq!(memory.take_resumed(START), None);

    unsent.shrink(MIB);

    assert!(memory.must_wait());
    assert_eq!(memory.wake_at(START), Some(START));
    for fetch in [Token(1), Token(2)] {
        assert_eq!(memory.take_resumed(START), Some((fetch, WaitEnd::Admitted)));
    }
    assert!(!memory.must_wait());
    assert_eq!(memory.wake_at(START), None);
}

#[test]
fn a_wait_expires_at_its_deadline_or_when_too_many_wait() {
    let (mut memory, _unsent) = full();
    let expired = |fetch| Some((Token(fetch), WaitEnd::Expired));

    assert_eq!(memory.take_resumed(START + MEMORY_WAIT_MAX), expired(1));
    for fetch in 0..512 {
        assert_eq!(memory.take_resumed(START), None);
        memory.wait(Token(3 + fetch), START);
    }

    assert_eq!(memory.take_resumed(START), expired(2));
    assert_eq!(memory.expired_waits, 2);
}

#[test]
fn stalls_are_checked_at_intervals_and_only_while_a_fetch_waits() {
    let (mut memory, _unsent) = full();
    let next = START + STALL_CHECK_WAIT;

    assert!(memory.begin_stall_check(START) && !memory.begin_stall_check(START));
    assert_eq!(memory.wake_at(START), Some(next));
    memory.waiting.clear();
    assert!(!memory.begin_stall_check(next));
}

#[test]
fn the_longest_stalled_connections_are_closed_until_half_is_free() {
    let sending = |(id, ms)| Sending {
        since: START + Span::millis(ms),
        id: ConnectionId(id),
        bytes: 4 * MIB,
        has_resumed: id == 4,
    };
    let chosen = |now_ms| {
        let all = [(1, 300), (2, 100), (3, 200), (4, 0)].map(sending).to_vec();
        full().0.choose_stalled(all, START + Span::millis(now_ms))
    };

    assert!(chosen(2_000).is_empty());
    assert_eq!(chosen(2_100), [ConnectionId(2)]);
    assert_eq!(chosen(9_000), [2, 3, 1].map(ConnectionId));
    assert_eq!(chosen(10_000), [4, 2, 3].map(ConnectionId));
    let late = START + Span::seconds(9);
    let beside_reservations = full().0.choose_stalled(vec![sending((1, 0))], late);
    assert!(beside_reservations.is_empty());
}

#[test]
fn a_consumer_that_reads_128_kib_a_second_is_not_stalled_with_any_budget() {
    for mib in [8, 63, 64, 256] {
        let mut memory = ReplyMemory::new(ByteCount::mib(mib));
        let (send_bytes, _) = memory.progress_min();
        let sending = Sending {
            since: START,
            id: ConnectionId(1),
            bytes: 400 * MIB,
            has_resumed: false,
        };

        let sent_at = START + Span::millis(send_bytes.0 * 1_000 / (128 << 10));

        assert!(memory.choose_stalled(vec![sending], sent_at).is_empty());
        let late = START + STALL_MAX;
        assert_eq!(memory.choose_stalled(vec![sending], late), [sending.id]);
    }
}

#[test]
fn a_copy_has_all_bytes_in_one_buffer_for_each_send() {
    let piece = |length: usize| Bytes::from_iter((0..length).map(|it| (it % 251) as u8));
    let pieces = [10, 0, 150_000, 7].map(piece);

    let copies = copy(&pieces, 150_017);

    assert!(copies.concat() == pieces.concat());
    assert!(copies.iter().map(Bytes::len).eq([65_536, 65_536, 18_945]));
}

#[test]
fn only_a_small_budget_copies_and_only_beside_other_responses() {
    let block = Bytes::from(vec![7; 2 * MIB]);
    let is_copied = |memory: &ReplyMemory, unsent: &mut Reservation| {
        let pieces = memory.reserve_response(vec![block.slice(..MIB)], unsent);
        assert!(pieces.concat() == block[..MIB]);
        pieces[0].as_ptr() != block.as_ptr()
    };
    let check = |mib| {
        let memory = ReplyMemory::new(ByteCount::mib(mib));
        let unsent = &mut memory.reserve(0);
        (is_copied(&memory, unsent), is_copied(&memory, unsent))
    };

    assert_eq!(check(8), (false, true));
    assert_eq!(check(104), (false, false));
}
