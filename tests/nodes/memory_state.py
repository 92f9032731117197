"""Loads that fill each kind of state that a broker keeps for its clients, until it refuses more.

Most return how much the broker has accepted. The state stays, so that it adds to later loads.
"""

import select
import struct

from raw_client import (
    Connection,
    array,
    batch,
    compact_array,
    compact_string,
    create_topic_frame,
    frame,
    number_at,
    produce_errors,
    produce_frame,
    string,
)

#: A topic with many partitions, and one that also stays empty.
WIDE, EMPTY, WIDTH = "wide", "empty", 500
INVALID_COMMIT_OFFSET_SIZE, INVALID_REQUEST, POLICY_VIOLATION = 28, 42, 44
GROUP_MAX_SIZE_REACHED, SHARE_SESSION_LIMIT_REACHED = 81, 133
#: A kind of state that takes more requests than this has no limit that fits a small cgroup.
REQUESTS_MAX = 99_000
WAITING_FETCHES = 50


def until_refused(connection, request_of, error_at, refusal, step=100):
    """Sends `request_of(0)` and so on, until all of `step` requests get the error `refusal`."""
    assert number_at(connection.call_loaded(request_of(0), error_at), error_at) == 0
    accepted = 1
    for first in range(1, REQUESTS_MAX, step):
        responses = connection.call_all([request_of(first + it) for it in range(step)])
        errors = [number_at(it, error_at) for it in responses]
        assert set(errors) <= {0, refusal}, set(errors)
        if 0 not in errors:
            return accepted
        accepted += errors.count(0)
    raise AssertionError(f"{accepted} requests were accepted, and the limit is not reached")


def commit_frame(group, partitions):
    parts = array(struct.pack(">iqh", it, 1, 0) for it in partitions)
    body = string(group) + struct.pack(">ihq", -1, 0, -1)
    return frame(8, 2, body + array([string(WIDE) + parts]))


def join_frame(group, member):
    """A ConsumerGroupHeartbeat that joins a group, and subscribes to the topic `live`."""
    body = compact_string(group) + compact_string(member) + struct.pack(">ibbi", 0, 0, 0, 60_000)
    return frame(68, 1, b"\0" + body + compact_array([compact_string("live")]) + b"\0\0\1\0")


def share_join_frame(group, topic):
    body = compact_string(group) + compact_string("member") + struct.pack(">ib", 0, 0)
    return frame(76, 1, b"\0" + body + compact_array([compact_string(topic)]) + b"\0")


def share_fetch_frame(member, topic_id, partitions, wait_ms):
    """A ShareFetch that opens a session in the group `shared`, and wants 50 MiB."""
    body = compact_string("shared") + compact_string(member)
    body += struct.pack(">6i", 0, wait_ms, 1, 50 << 20, 500, 500)
    parts = compact_array(struct.pack(">i", it) + b"\1\0" for it in partitions)
    return frame(78, 1, b"\0" + body + compact_array([topic_id + parts + b"\0"]) + b"\1\0")


def init_producer_frame(name=None):
    return frame(22, 1, (string(name) if name else b"\xff\xff") + struct.pack(">i", 60_000))


def empty_fetch_frame(epoch, wait_ms):
    """A Fetch of version 7 for all of `EMPTY`. Epoch 0 opens a session, and -1 has none."""
    parts = array(struct.pack(">iqqi", it, 0, 0, 1 << 20) for it in range(WIDTH))
    body = struct.pack(">iiiibii", -1, wait_ms, 1, 1 << 20, 0, 0, epoch)
    return frame(1, 7, body + array([string(EMPTY) + parts]) + array([]))


def group_config_frame(group):
    reset = string("share.auto.offset.reset") + b"\0" + string("earliest")
    return frame(44, 0, array([b"\x20" + string(group) + array([reset])]) + b"\0")


def prepare(connection):
    """Starts the coordinators, and the share group `shared`, which reads all of `medium`."""
    for kind in (b"\0", b"\1"):
        assert number_at(connection.call_loaded(frame(10, 1, string("any") + kind), 4), 4) == 0
    assert number_at(connection.call(group_config_frame("shared")), 8) == 0
    assert number_at(connection.call_loaded(share_join_frame("shared", "medium"), 5), 5) == 0


def share_groups(connection):
    return until_refused(connection, lambda it: share_join_frame(f"share-{it}", "live"), 5,
                         GROUP_MAX_SIZE_REACHED, 20)


def groups(connection):
    return until_refused(connection, lambda it: commit_frame(f"group-{it}", [0]), -2,
                         INVALID_COMMIT_OFFSET_SIZE)


def group_configs(connection):
    return until_refused(connection, lambda it: group_config_frame(f"unused-{it}"), 8,
                         INVALID_REQUEST)


def offsets(connection):
    """Groups that exist still grow when new ones are refused. This takes half of what is left."""
    responses = connection.call_all([commit_frame(f"group-{it}", range(WIDTH)) for it in range(16)])
    assert {number_at(it, -2) for it in responses} == {0}
    return len(responses) * WIDTH


def members(connection):
    return until_refused(connection, lambda it: join_frame(f"group-{it % 100}", f"member-{it}"), 5,
                         GROUP_MAX_SIZE_REACHED)


def transactional_ids(connection):
    return until_refused(connection, lambda it: init_producer_frame(f"id-{it}"), 4,
                         POLICY_VIOLATION)


def acls(connection):
    """Each ACL has a topic of its own, which takes the most memory. All are listed afterwards."""
    def request(number):
        rest = b"\3" + string(f"User:application-{number}") + string("*") + b"\3\3"
        names = (string(f"protected-{number}-{it}") for it in range(100))
        return frame(30, 1, array(b"\2" + name + rest for name in names))

    accepted = 100 * until_refused(connection, request, 8, INVALID_REQUEST, 10)
    listed = connection.call(frame(29, 1, b"\1\xff\xff\1" + b"\xff" * 4 + b"\1\1"))
    assert listed.count(b"protected-") == accepted
    return accepted


def producer_states(connection):
    """New producers are refused, and none that may still retry is evicted."""
    accepted = 0
    for _ in range(1_000):
        producer = number_at(connection.call_loaded(init_producer_frame(), 4), 6, ">q")
        response = connection.call(produce_frame(WIDE, range(WIDTH), batch(b"x", producer)))
        errors = produce_errors(response)
        assert set(errors) <= {0, POLICY_VIOLATION}, set(errors)
        if 0 not in errors:
            break
        accepted += errors.count(0)
    else:
        raise AssertionError("no producer was refused")
    kept = 0
    for index in range(WIDTH):
        indexes = compact_array([struct.pack(">i", index)])
        topics = compact_array([compact_string(WIDE) + indexes + b"\0"])
        # In the response to DescribeProducers, a producer takes 37 bytes, and all else less.
        kept += len(connection.call(frame(61, 0, b"\0" + topics + b"\0"))) // 37
    assert kept == accepted, (kept, accepted)
    return kept


def fetch_session_partitions(connection):
    """A fetch beyond the limit is served without a session."""
    responses = [connection.call(empty_fetch_frame(0, 0)) for _ in range(100)]
    assert {number_at(it, 4) for it in responses} == {0}
    sessions = sum(number_at(it, 6, ">i") != 0 for it in responses)
    assert 0 < sessions < len(responses)
    return sessions * WIDTH


def partitions(connection, rng):
    sizes = [rng.choice([1, 1, 3, 12]) for _ in range(REQUESTS_MAX + 1)]
    topics = until_refused(connection, lambda it: create_topic_frame(f"t{it:05}", sizes[it]), 16,
                           POLICY_VIOLATION, 10)
    return sum(sizes[:topics])


def share_session_partitions(port, sockets, topic_id):
    for number in range(1_000):
        connection = sockets.enter_context(Connection(port))
        # These partitions do not exist, so that no record is acquired.
        request = share_fetch_frame(f"member-{number}", topic_id, range(100, 200), 0)
        error = number_at(connection.call(request), 5)
        if error == SHARE_SESSION_LIMIT_REACHED:
            return number * 100
        assert error == 0, error
    raise AssertionError("no share session was refused")


def fill_waiting_fetches(port, sockets, scale):
    """A fetch beyond the limit is answered at once, and not after ten minutes."""
    answered = select.poll()
    for _ in range(WAITING_FETCHES * scale):
        connection = sockets.enter_context(Connection(port))
        connection.socket.sendall(empty_fetch_frame(-1, 600_000))
        answered.register(connection.socket, select.POLLIN)
    assert answered.poll(30_000), "all fetches wait"
