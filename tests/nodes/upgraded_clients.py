"""Clients keep running while a single node of the last release with default settings is upgraded.

    upgraded_clients.py THALWEG EARLIER FOLDER --client NAME WRITER READER...

Every record must be stored once, and each member that keeps its session must get it once. WRITER
and READER take the arguments of writer.py and reader.py in tests/clients.
"""

import argparse
import contextlib
import os
import shlex
import signal
import time
from itertools import pairwise

from clients import Member, Writer, check
from harness import TIMEOUT_S
from mixed_calls import DefaultNode

PARTITIONS = 4
#: franz-go gives up its partitions if a heartbeat finds no broker, as can happen in any restart. It
#: then reads on from its last commit.
LOST_SESSION = "unable to join group session: unable to dial"


class Pipeline:
    """A client's idempotent producer, and the only member of a group that reads its records."""

    def __init__(self, node, name, writer, reader):
        node.run("topic", "create", name, "--partitions", PARTITIONS)
        self.writer = Writer(name, shlex.split(writer), node.servers, PARTITIONS, node.folder)
        self.member = Member(name, shlex.split(reader), node.servers, self.writer, node.folder)
        self.read = [[] for _ in range(PARTITIONS)]

    def kill(self):
        for client in self.writer, self.member:
            client.process.kill()
            client.process.wait()

    def await_read(self):
        promised = self.writer.promised()

        def unread():
            for partition, number in self.member.new_lines():
                self.read[partition].append(number)
            return sum(len(wanted - set(read)) for wanted, read in zip(promised, self.read))
        self.member.wait(unread, TIMEOUT_S, "records that the group has not read")

    def await_progress(self, since):
        self.writer.await_acks(since, TIMEOUT_S)
        self.await_read()

    def finish(self, servers):
        """Returns the number of records."""
        self.writer.finish()
        self.await_read()
        self.member.finish()
        has_lost_session = LOST_SESSION in self.member.said()
        for read, promised in zip(self.read, self.writer.promised()):
            jumps = [(last, it) for last, it in pairwise([-1, *read]) if it != last + 1]
            is_rewind = has_lost_session and len(jumps) == 1 and jumps[0][1] <= jumps[0][0]
            assert not jumps or is_rewind, f"{self.member.name} has jumped: {jumps}"
            assert set(read) == promised, f"{self.member.name} has read other records"
        return check(self.writer, servers)


def main():
    parser = argparse.ArgumentParser()
    for name in "thalweg", "earlier", "folder":
        parser.add_argument(name)
    parser.add_argument("--client", nargs=3, action="append", required=True)
    given = parser.parse_args()
    os.environ["DEFAULT_SETTINGS"] = "1"
    with DefaultNode(given.earlier, given.folder) as node, contextlib.ExitStack() as cleanup:
        node.await_ready()
        pipelines = []
        for client in given.client:
            pipelines.append(Pipeline(node, *client))
            cleanup.callback(pipelines[-1].kill)
        for pipeline in pipelines:
            pipeline.await_progress(0)

        stopped = time.time()
        node.end([1], signal.SIGTERM)
        node.thalweg = given.thalweg
        node.start(1)
        node.await_ready()
        started = time.time()

        for pipeline in pipelines:
            pipeline.await_progress(started)
        for pipeline in pipelines:
            count, gap = pipeline.finish(node.servers), pipeline.writer.gap(stopped, started)
            print(f"{pipeline.writer.name}: {count} records; writes waited {gap:.1f} s "
                  f"for a restart of {started - stopped:.1f} s")


if __name__ == "__main__":
    main()
