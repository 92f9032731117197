"""The manual's recovery procedures on a node that tiers to a directory.

    tiered_recovery.py THALWEG FOLDER
"""

import json
import os
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from tiered_harness import TieredCluster, overrides

TOPIC = "events"


class Node(TieredCluster):
    """A standalone node with two shards, each on its own disk, and a bucket in FOLDER/bucket."""

    def __init__(self, thalweg: str, folder: str) -> None:
        os.mkdir(folder)
        self.bucket = Path(folder, "bucket")
        self.url = f"file://{self.bucket}"
        self.disks = [f"{folder}/one", f"{folder}/two"]
        super().__init__(thalweg, folder, 1, {"remote.log.storage.url": self.url,
                                              "log.retention.check.interval.ms": "200"})

    def node_options(self, node: int) -> list[str]:
        options = super().node_options(node)
        options[options.index("--data-dir") + 1] = ",".join(self.disks)
        return options

    def stop(self) -> None:
        self.end([1], signal.SIGTERM)

    def up(self) -> None:
        self.start(1)
        self.await_ready()

    def recover(self, *flags: str) -> str:
        done = self.offline("cluster", "recover", "--data-dir", ",".join(self.disks), "--execute",
                            *flags)
        assert done.returncode == 0, done
        return done.stdout

    def write(self, value: str, partition: int = 0) -> None:
        self.run("produce", TOPIC, "--partition", partition, stdin=f"{value}\n" * 100)

    def await_moved(self, end: int, partition: int = 0, topic: str = TOPIC) -> None:
        self.until("the records have moved", lambda: self.local_start(topic, partition) == end,
                   lambda: self.status_text(self.servers))

    def await_status(self, text: str) -> None:
        self.until(f"the status says '{text}'", lambda: text in self.status_text(self.servers),
                   lambda: self.status_text(self.servers))
        assert self.attempt("cluster", "status", "--check").returncode != 0

    def read(self, topic: str = TOPIC, partition: int = 0) -> list[str]:
        return self.run("consume", topic, "--partition", partition, "--from-beginning",
                        "--until-end").split()

    def objects(self) -> set[Path]:
        return set(self.bucket.glob("*/*/*"))

    def abandon(self, *flags: str) -> dict[int, int]:
        shown = json.loads(self.run("tier", "abandon", TOPIC, "--output", "json", *flags))
        return {it["partition"]: it["end"] for it in shown["partitions"]}


def hundreds(*values: str) -> list[str]:
    return [value for value in values for _ in range(100)]


def restore_on_trial_and_for_good(node: Node) -> None:
    node.create_tiered(TOPIC)
    node.write("before")
    node.await_moved(100)
    node.stop()
    original, copy = node.disks, [f"{it}-copy" for it in node.disks]
    for source, target in zip(original, copy, strict=True):
        subprocess.run(["cp", "-a", "--sparse=always", source, target], check=True)
    node.up()
    node.write("real")
    node.await_moved(200)
    node.stop()
    objects, node.disks = node.objects(), copy

    assert "--write-bucket" in node.recover("--restored")
    node.up()
    node.write("test")
    node.await_status("only reads the object store")
    assert node.read() == hundreds("before", "test")
    refused = node.attempt("tier", "abandon", TOPIC, "--conflicting", "--execute",
                           "--plan", f"{TOPIC}-0@200")
    assert "POLICY_VIOLATION" in refused.stderr, refused
    node.stop()
    node.recover("--restored", "--write-bucket")
    node.up()
    node.await_status(f"thalweg tier abandon {TOPIC} --conflicting")
    assert node.abandon("--conflicting") == {0: 200}
    for flags in [], ["--plan", f"{TOPIC}-0@100"]:
        refused = node.attempt("tier", "abandon", TOPIC, "--conflicting", "--execute", *flags)
        assert refused.returncode != 0, refused
        assert f" --execute --plan {TOPIC}-0@200" in refused.stdout, refused
    assert node.objects() == objects

    assert node.abandon("--conflicting", "--execute", "--plan", f"{TOPIC}-0@200") == {0: 200}
    node.await_moved(200)
    assert node.read() == hundreds("before", "test")


def replaced_disk(node: Node) -> None:
    node.create_tiered(TOPIC, 2)
    for end in 100, 200:
        for partition in 0, 1:
            node.write("old", partition)
        for partition in 0, 1:
            node.await_moved(end, partition)
    node.stop()
    shutil.rmtree(node.disks[1])
    os.mkdir(node.disks[1])

    words = node.recover("--replaced-disk")
    assert f"These topics are tiered: {TOPIC}." in words and "tier restore" in words, words
    node.up()
    [lost] = node.abandon("--conflicting")
    node.write("new", lost)
    node.await_status(f"records of {TOPIC}-{lost} below offset 200")
    node.run("tier", "restore", TOPIC, "--to", "saved", "--url", node.url)
    assert node.read("saved", lost) == hundreds("old", "old")

    node.abandon("--conflicting", "--execute", "--plan", f"{TOPIC}-{lost}@200")
    node.await_moved(100, lost)
    node.run("tier", "restore", TOPIC, "--to", "later", "--url", node.url)
    assert node.read("later", lost) == hundreds("new")
    assert node.read("later", 1 - lost) == hundreds("old", "old")


def incomplete_copy_of_the_bucket(node: Node) -> None:
    node.create_tiered(TOPIC)
    node.write("first")
    node.await_moved(100)
    node.stop()
    [prefix] = (it for it in node.bucket.iterdir() if it.name != "identity")
    away = prefix.rename(f"{node.folder}/away")

    node.up()
    node.await_status(f"The offsets 0 to 99 of {TOPIC}-0 are missing")
    assert node.abandon("--missing") == {0: 100}
    shutil.copytree(away, prefix, dirs_exist_ok=True)

    node.until("the check passes",
               lambda: node.attempt("cluster", "status", "--check").returncode == 0)
    assert node.read() == hundreds("first")
    assert node.abandon("--missing", "--execute") == {}


def interrupted_restore(node: Node) -> None:
    """The new topic has the old one's name, and has begun to move to the same bucket."""
    node.create_tiered(TOPIC)
    for end in 100, 200:
        node.write(str(end))
        node.await_moved(end)
    node.stop()
    node.disks = [f"{it}-new" for it in node.disks]
    last = max(node.objects())
    intact = last.read_bytes()
    last.write_bytes(bytes(len(intact)))
    node.up()
    tiered = {"remote.storage.enable": "true", "local.retention.ms": "1"}
    words = ["tier", "restore", TOPIC, "--url", node.url, *overrides(tiered, "--topic-config")]
    assert node.attempt(*words).returncode == 1
    node.await_moved(100)
    last.write_bytes(intact)

    node.run(*words)

    assert node.read() == hundreds("100", "200")


def main(thalweg: str, folder: str) -> None:
    cases = [restore_on_trial_and_for_good, replaced_disk, incomplete_copy_of_the_bucket,
             interrupted_restore]
    with ExitStack() as stack:
        nodes = [stack.enter_context(Node(thalweg, f"{folder}/{it.__name__}")) for it in cases]
        for node in nodes:
            node.await_ready()
        # The cases mostly wait for ticks.
        with ThreadPoolExecutor(len(cases)) as pool:
            list(pool.map(lambda case, node: case(node), cases, nodes))


main(*sys.argv[1:])
