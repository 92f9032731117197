"""The soak's readers fail for each kind of wrong log, and only for those.

    python -m unittest soak_rules
"""

import time
import unittest
from types import SimpleNamespace

from soak_records import Progress, Shares, Topic


def topic_of(is_transactional: bool = False) -> Topic:
    """One record a second, of which those below about 1,000 may be deleted."""
    return Topic("t", "none", 1, 1, 10, 9_000, {}, is_transactional, began=time.time() - 10_000)


def message(topic: Topic, number: int, offset: int) -> SimpleNamespace:
    key, value = topic.record(0, number)
    return SimpleNamespace(partition=lambda: 0, offset=lambda: offset, key=lambda: key,
                           value=lambda: value, timestamp=lambda: (1, topic.timestamp_ms(number)))


def read(numbers: list[int], log_start: int = 0, offsets: list[int] | None = None) -> Progress:
    progress = Progress(topic_of(offsets is not None), lambda *_: log_start)
    for number, offset in zip(numbers, offsets or numbers):
        progress.add(message(progress.topic, number, offset))
    return progress


class Rules(unittest.TestCase):
    def test_old_records_may_be_missing_before_the_log_start(self) -> None:
        progress = read([500, 501], log_start=500)
        self.assertEqual((progress.expired, progress.read), (500, 2))

    def test_young_records_may_not(self) -> None:
        self.assertRaisesRegex(AssertionError, "is gone", read, [5_000], 5_000)

    def test_old_records_may_not_be_missing_within_the_log(self) -> None:
        self.assertRaisesRegex(AssertionError, "starts at 0", read, [0, 2])

    def test_a_copy_may_not_be_stored_twice(self) -> None:
        self.assertRaisesRegex(AssertionError, "duplicate", read, [0, 1, 1], 0, [0, 1, 3])

    def test_a_share_group_may_get_a_record_again_only_until_it_accepts_it(self) -> None:
        shares = Shares(topic_of())
        second = message(shares.topic, 1, 1)
        shares.add(second)
        shares.add(second)
        shares.accept(second)

        self.assertEqual(shares.next_numbers, [0])
        self.assertRaisesRegex(AssertionError, "accepted", shares.add, second)
