"""Uses a running cluster as the target of a mirror from a new node, and promotes the copy.

    mirror_target.py THALWEG FOLDER SERVERS

It shows that a cluster with the data of an earlier release takes the mirror's appends.
"""

import contextlib
import sys
import tempfile
from collections.abc import Iterator

from harness import TIMEOUT_S, SingleNode
from mirror_commands import Mirror
from mirror_sides import Side, assert_same_batches, eventually

TOPIC, GROUP = "mirrored", "readers of mirrored"


def fill(source: Side) -> list[int]:
    """Leaves a log that starts at offset 5 and has an aborted transaction. Returns its values."""
    source.write(TOPIC, range(10))
    source.delete_records(TOPIC, 5)
    producer = source.transactional(TOPIC)
    for values, end in [(range(100, 110), producer.abort_transaction),
                        (range(10, 20), producer.commit_transaction)]:
        producer.begin_transaction()
        source.write(TOPIC, values, producer=producer)
        end(TIMEOUT_S)
    source.consume(GROUP, TOPIC, 15)
    return list(range(5, 20))


@contextlib.contextmanager
def new_source(thalweg: str, folder: str, servers: str) -> Iterator[tuple[Side, Mirror]]:
    with (tempfile.TemporaryDirectory(dir=folder) as scratch,
          SingleNode(thalweg, scratch) as node):
        node.await_ready()
        source = Side(node.servers)
        source.create(TOPIC)
        yield source, Mirror(thalweg, folder, node.servers, servers)


def move_to(thalweg: str, folder: str, servers: str) -> None:
    with new_source(thalweg, folder, servers) as (source, mirror):
        target, values = Side(servers), fill(source)
        eventually("`mirror check` passes", lambda: mirror.attempt("check")[0] == 0)

        with mirror.running():
            source.set_config(TOPIC, "mirror.state", "read-only")
            eventually("the copy exists", lambda: target.ends(TOPIC))
            mirror.succeeds("move-group", GROUP)
            mirror.succeeds("promote", TOPIC)

        assert_same_batches(source, target, TOPIC)
        [end] = source.ends(TOPIC)
        assert target.write(TOPIC, [20]) == [end]
        assert target.values(TOPIC) == [*values, 20]
        assert target.consume(GROUP, TOPIC, 1) == [(0, end)]


if __name__ == "__main__":
    move_to(*sys.argv[1:])
