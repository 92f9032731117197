"""Waits for a condition, with a deadline."""

import time
from collections.abc import Callable

TIMEOUT_S = 90
POLL_S = 0.1


def wait_for[T](
    what: str,
    condition: Callable[[], T | None],
    *,
    timeout_s: float = TIMEOUT_S,
    poll_s: float = POLL_S,
    retried: tuple[type[Exception], ...] = (),
    check: Callable[[], object] | None = None,
    describe: Callable[[], object] | None = None,
) -> T:
    """Returns the first true result of `condition`, or raises AssertionError after the timeout.

    An error of a type in `retried` counts as a false result. `check` runs after each false result,
    and raises if waiting has become useless, as when a node has ended. The message of a timeout
    has the result of `describe`, or else the last result or error.
    """
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            result = condition()
            if result:
                return result
            last: object = result
        except retried as error:
            last = error
        if check:
            check()
        if time.monotonic() >= deadline:
            state = describe() if describe else last
            raise AssertionError(f"not within {timeout_s} s: {what}; last seen: {state}")
        time.sleep(poll_s)
