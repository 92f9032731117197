"""A node keeps serving while its file system is frozen, and producers and consumers use its disk.

    frozen.py THALWEG FOLDER

It needs root, and a mount namespace of its own.
"""

import contextlib
import os
import signal
import subprocess
import sys

from harness import TIMEOUT_S, SingleNode

#: More than a segment, so that reading it opens a sealed file.
BACKLOG = [f"{number:01000}" for number in range(20_000)]


class FrozenNode(SingleNode):
    def data_options(self):
        # The log is outside the frozen file system.
        return ["--data-dir", f"{self.folder}/disk/data"]

    def read(self, topic):
        return self.run("consume", topic, "--from-beginning", "--until-end").split()

    def start_producer(self, topic, value):
        line = [self.thalweg, "produce", topic, "--bootstrap-server", self.servers]
        producer = subprocess.Popen(line, stdin=subprocess.PIPE)
        producer.stdin.write(value)
        producer.stdin.close()
        return producer

    def disk_reads(self):
        lines = self.get("/metrics")[1].splitlines()
        return sum(int(it.split()[-1]) for it in lines if it.startswith("thalweg_cache_misses"))

    def has_blocked_thread(self):
        return any(state == "D" for _, _, state in self.threads())


@contextlib.contextmanager
def frozen(disk):
    subprocess.run(["fsfreeze", "--freeze", disk], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", disk], check=True)


def fill(node, disk):
    """Writes a flushed topic that is not in the node's memory, and a relaxed one."""
    node.run("topic", "create", "flushed", "--partitions", "1")
    node.run("produce", "flushed", stdin="\n".join(BACKLOG))
    node.end([1], signal.SIGTERM)
    node.start(1)
    node.await_ready()
    node.run("topic", "create", "relaxed", "--partitions", "1", "--durability", "relaxed")
    # The first relaxed record creates the write buffer, and the second is copied to it.
    node.run("produce", "relaxed", stdin="first\n")
    node.until("the write buffer exists",
               lambda: any("write-buffer" in names for _, _, names in os.walk(disk)))
    node.run("produce", "relaxed", stdin="second\n")


def check(thalweg, folder, driver):
    disk, image = f"{folder}/disk", f"{folder}/image"
    os.makedirs(disk)
    subprocess.run(["mkfs.ext4", "-q", image, "400M"], check=True)
    subprocess.run(["mount", "-o", "loop", image, disk], check=True)
    with FrozenNode(thalweg, folder, ["--driver", driver]) as node:
        node.await_ready()
        fill(node, disk)

        with frozen(disk):
            reads_before = node.disk_reads()
            producers = [node.start_producer(it, b"last\n") for it in ["flushed", "relaxed"]]
            # The write that hangs first may be another one, so the node is asked repeatedly.
            for _ in range(10):
                node.until("a write hangs", node.has_blocked_thread)
                assert node.read("relaxed") == ["first", "second"]
                assert node.get("/livez")[0] == 200
            assert node.read("flushed") == BACKLOG
            node.until("the disk was read", lambda: node.disk_reads() > reads_before)
            assert all(it.poll() is None for it in producers), "no file has an acknowledged record"

        assert [it.wait(TIMEOUT_S) for it in producers] == [0, 0]
        assert node.read("relaxed") == ["first", "second", "last"]
        assert node.read("flushed") == [*BACKLOG, "last"]
    print(f"{driver}: the node answered while its file system was frozen")


if __name__ == "__main__":
    for name in ["auto", "threads"]:
        check(sys.argv[1], f"{sys.argv[2]}/{name}", name)
