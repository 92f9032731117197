"""Tiered storage in a directory: its threads and settings, and `tier` on the stored fixture.

    tiered_commands.py THALWEG FOLDER

tiered_fixture.py describes the fixture's offsets.
"""

import json
import os
import shutil
import socket
import sys
from collections import Counter
from pathlib import Path
from typing import Any

from harness import SingleNode
from raw_client import crc32c
from tiered_harness import OPTION, SECRET_KEY, TieredCluster, overrides

FIXTURE = Path(__file__).parent.parent / "fixtures" / "tier-1"
URL = "remote.log.storage.url"
#: One thread for a single core, and those that access the directory.
STORE_THREADS_MAX = 5

Record = dict[str, Any]


def subfolder(folder: str, name: str) -> str:
    os.mkdir(f"{folder}/{name}")
    return f"{folder}/{name}"


def check_threads(thalweg: str, folder: str) -> None:
    def count_threads(node: SingleNode) -> Counter[str]:
        return Counter(name for _, name, _ in node.threads() if not name.startswith("iou-"))

    options = ["--remote-log-storage-url", f"file://{folder}/threads"]
    with (SingleNode(thalweg, subfolder(folder, "untiered")) as untiered,
          SingleNode(thalweg, subfolder(folder, "tiered"), options) as node):
        untiered.await_ready()
        node.await_ready()
        # Some threads of the start end a moment later.
        node.until("only the tiered node has the store's thread",
                   lambda: count_threads(node) == count_threads(untiered) + Counter(["store"]),
                   lambda: (count_threads(node), count_threads(untiered)))
        assert "store" not in count_threads(untiered)
        node.run("topic", "create", "wide", "--partitions", 100, *overrides(
            {"remote.storage.enable": "true", "local.retention.ms": "1"}, "--config"))
        node.run("produce", "wide", "--key-separator", ":",
                 stdin="".join(f"{it}:value\n" for it in range(3_000)))
        node.until("100 objects", lambda: len(list(Path(folder).glob("threads/*/*/*.log"))) >= 100)
        busy = [task for task, name, _ in node.threads() if name == "store"]
        assert 1 < len(busy) <= STORE_THREADS_MAX, busy
        assert os.getpriority(os.PRIO_PROCESS, busy[0]) >= 10
        node.run("topic", "delete", "wide")
        node.until("the topic's directory is gone",
                   lambda: os.listdir(f"{folder}/threads") == ["identity"])


def check_settings(node: TieredCluster) -> None:
    """Wrong settings stop the start, and an unusable store does not. Nothing shows the secret."""
    place = ["--data-dir", node.data(1), "--listen", node.servers]
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        s3 = {URL: "s3://bucket", f"{OPTION}access_key_id": "dummy",
              f"{OPTION}secret_access_key": SECRET_KEY,
              f"{OPTION}endpoint": f"http://127.0.0.1:{closed.getsockname()[1]}"}
        for wrong, expected in [({URL: f"s3://id:{SECRET_KEY}@bucket"}, "must not have a user"),
                                ({URL: SECRET_KEY}, "must have the form"),
                                ({f"{OPTION}secret": SECRET_KEY}, "is not an option of s3://"),
                                ({f"{OPTION}timeout": SECRET_KEY * 2}, "parse [timeout]")]:
            for words in ["serve", *place], ["doctor", *place], ["tier", "list"]:
                done = node.offline(*words, *overrides(s3 | wrong))
                assert done.returncode in (2, os.EX_CONFIG) and expected in done.stderr, done
                assert SECRET_KEY not in done.stdout + done.stderr, done
        node.settings[1] = {}
        node.options = ["--config-from-env"]
        node.variables = {"KAFKA_" + key.replace(".", "_").upper(): it for key, it in s3.items()}
        node.variables["RUST_LOG"] = "trace"
        with node:
            node.await_ready()
            node.create_tiered("events")
            node.run("produce", "events", stdin="record\n")
            node.until("the status names the cause",
                       lambda: "Connection refused" in node.status_text(node.servers))
        assert "Connection refused" in node.offline("doctor", "--config-from-env", *place).stdout
        assert not any(SECRET_KEY in line for line in node.log(1))


class Restores:
    """Restores copies of the fixture, some of them damaged, on a node without tiered storage."""

    def __init__(self, node: SingleNode) -> None:
        self.node = node
        self.bucket = Path(node.folder, "bucket")
        self.url = f"file://{self.bucket}"
        self.expected = parse((FIXTURE / "expected.jsonl").read_text(encoding="utf-8"))

    def reset(self) -> None:
        shutil.rmtree(self.bucket, ignore_errors=True)
        shutil.copytree(FIXTURE / "bucket", self.bucket)

    def object_at(self, offset: int) -> Path:
        [path] = self.bucket.glob(f"*/0/{offset:020}-*.log")
        return path

    def restore(self, *words: object) -> list[Record]:
        output = self.node.run("tier", "restore", "orders", "--url", self.url, "--output", "json",
                               *words)
        return list(json.loads(output)["partitions"])

    def refusal(self, *words: object) -> str:
        done = self.node.attempt("tier", "restore", "orders", "--url", self.url, *words)
        assert done.returncode == 1, done
        return done.stderr

    def read(self, topic: str) -> list[Record]:
        return parse(self.node.run("consume", topic, "--from-beginning", "--until-end", "--format",
                                   "json", "--isolation-level", "read_committed"))

    def without(self, partition: int, offsets: range) -> list[Record]:
        return [it for it in self.expected
                if it["partition"] != partition or it["offset"] not in offsets]

    def intact(self) -> None:
        assert len(self.expected) == 23
        self.restore()
        assert self.read("orders") == self.expected
        assert "exists" in self.refusal()
        # Two markers end the last transactions.
        self.node.run("produce", "orders", "--partition", 1, stdin="new\n")
        assert self.read("orders")[-1]["offset"] == 16

    def earlier_generation(self) -> None:
        names = (it.name for it in self.bucket.glob("*/1/*.log"))
        generation = min(int(name.split("-")[2]) for name in names)
        self.restore("--to", "earlier", "--generation", generation, "--partitions", 3,
                     "--replication-factor", 1, "--topic-config", "retention.bytes=1GiB")
        assert self.read("earlier") == self.without(1, range(10, 14))
        assert "1073741824" in self.node.run("config", "describe", "--topic", "earlier")
        self.node.run("produce", "earlier", "--partition", 2, stdin="new\n")

    def missing_object(self) -> None:
        """The aborted records before it stay hidden, although their marker is lost with it."""
        self.object_at(12).unlink()
        assert "12-15 of partition 0" in self.refusal("--to", "missing")
        [lacking] = self.restore("--to", "missing", "--skip-missing")[0]["missing"]
        assert (lacking["start"], lacking["end"]) == (12, 16)
        assert self.read("missing") == self.without(0, range(12, 16))

    def damaged_object(self) -> None:
        """A restore stops at damage. It continues with --skip-missing, or after a repair."""
        path = self.object_at(12)
        intact = path.read_bytes()
        for topic, at in ("footer", len(intact) - 30), ("chunk", 70), ("repaired", 70):
            path.write_bytes(intact[:at] + bytes([intact[at] ^ 1]) + intact[at + 1:])
            message = self.refusal("--to", topic)
            assert "offsets 12-15 are missing" in message and path.name in message, message
            assert "mirroring" in self.node.run("config", "describe", "--topic", topic)
            if topic != "repaired":
                assert self.restore("--to", topic, "--skip-missing")[0]["missing"]
                assert self.read(topic) == self.without(0, range(12, 16))
        path.write_bytes(intact)
        self.restore("--to", "repaired")
        assert self.read("repaired") == self.expected

    def newer_version(self) -> None:
        path = self.object_at(16)
        data = bytearray(path.read_bytes())
        data[-9] = 2
        footer = data[-16 - int.from_bytes(data[-16:-12], "big"):-8]
        data[-8:-4] = crc32c(footer).to_bytes(4, "big")
        path.write_bytes(data)
        assert "format version 2" in self.refusal("--to", "newer", "--skip-missing")

    def foreign_topic(self) -> None:
        """The copy of a mirror has the state of an incomplete restore, but other records."""
        self.node.run("topic", "create", "foreign", "--partitions", 2)
        self.node.run("produce", "foreign", "--partition", 1, stdin="other\n")
        self.node.run("config", "set", "--topic", "foreign", "mirror.state=mirroring")
        assert "not from this restore" in self.refusal("--to", "foreign")
        assert len(self.read("foreign")) == 1


def parse(lines: str) -> list[Record]:
    records = [json.loads(line) | {"topic": None} for line in lines.splitlines()]
    return sorted(records, key=lambda it: (it["partition"], it["offset"]))


def check_list(node: TieredCluster) -> None:
    words = ["tier", "list", "--url", f"file://{FIXTURE.absolute()}/bucket"]
    [topic] = json.loads(node.offline(*words, "--output", "json").stdout)["topics"]
    assert (topic["topic"], topic["partitions"], topic["missing_offsets"]) == ("orders", 2, 0)
    listed = json.loads(node.offline(*words, topic["id"], "--output", "json").stdout)["partitions"]
    assert [(it["start"], it["end"]) for it in listed] == [(3, 19), (0, 14)], listed
    assert len(listed[1]["generations"]) == 2
    assert "has no objects of" in node.offline(*words, "other").stderr
    assert "No such file" in node.offline(*words[:3], f"file://{node.folder}/absent").stderr


def main(thalweg: str, folder: str) -> None:
    with SingleNode(thalweg, subfolder(folder, "restores")) as target:
        target.await_ready()
        it = Restores(target)
        for case in (it.intact, it.earlier_generation, it.missing_object, it.damaged_object,
                     it.newer_version, it.foreign_topic):
            it.reset()
            case()
    node = TieredCluster(thalweg, subfolder(folder, "settings"), 1, {})
    check_list(node)
    check_settings(node)
    check_threads(thalweg, folder)


main(*sys.argv[1:])
