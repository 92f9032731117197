"""A broker with 16 cores stores records in at least 70 % of a volume of 5 GiB.

    unshare --mount python small_volume.py THALWEG FOLDER

The volume is ext4 with its default options, on a loop device. It is filled until the first refusal,
through one partition and through many. The script needs root, and exits with 77 if it cannot mount.
"""

import contextlib
import os
import shutil
import struct
import subprocess
import sys
from pathlib import Path

from harness import Cluster
from raw_client import (
    Connection,
    array,
    batch,
    create_topic_frame,
    frame,
    number_at,
    produce_errors,
    produce_frame,
    string,
)

SKIPPED = 77
VOLUME_BYTES = 5 << 30
RECORD_BYTES = 900_000
IN_FLIGHT = 5
KAFKA_STORAGE_ERROR = 56


class Node(Cluster):
    """One node with default settings, whose data directory is on the volume."""

    mode = ("--cores", "16", "--console", "off")

    def node_options(self, node):
        return ["--data-dir", f"{self.folder}/volume/data", "--listen", self.addresses[node]]

    def connect(self):
        self.until("the node starts", lambda: any("started in" in line for line in self.log(1)))
        return Connection(int(self.servers.split(":")[1]))


@contextlib.contextmanager
def volume(folder, size=VOLUME_BYTES):
    image, path = Path(folder, "image"), Path(folder, "volume")
    path.mkdir()
    with open(image, "wb") as file:
        file.truncate(size)
    try:
        try:
            subprocess.run(["mkfs.ext4", "-q", image], check=True)
            subprocess.run(["mount", "-o", "loop", image, path], check=True)
        except (OSError, subprocess.CalledProcessError) as error:
            print(f"no loop file system: {error}")
            sys.exit(SKIPPED)
        yield path
    finally:
        subprocess.run(["umount", "--lazy", "--quiet", path], check=False)
        image.unlink()


def fill(connection, partitions, records):
    """Writes to the partitions in turn until one refuses. Returns the batches of each."""
    requests = [produce_frame("t", [it], records) for it in range(partitions)]
    stored, sent, errors = [0] * partitions, 0, set()
    while errors <= {0}:
        targets = [(sent + it) % partitions for it in range(IN_FLIGHT)]
        sent += IN_FLIGHT
        for target, response in zip(targets, connection.call_all([requests[it] for it in targets])):
            [error] = produce_errors(response)
            stored[target] += error == 0
            errors.add(error)
    assert errors <= {0, KAFKA_STORAGE_ERROR}, errors
    return stored


def read(connection, partition, offset):
    """The response to a Fetch of version 4 for one batch."""
    part = struct.pack(">iqi", partition, offset, 1)
    body = struct.pack(">iiiib", -1, 0, 1, 1, 0) + array([string("t") + array([part])])
    return connection.call(frame(1, 4, body))


def check(thalweg, folder, partitions):
    value = os.urandom(RECORD_BYTES)
    with volume(folder) as path, Node(thalweg, folder, 1) as node, node.connect() as connection:
        assert any("16 on 16 cores" in line for line in node.log(1)), "fewer shards than cores"
        assert number_at(connection.call(create_topic_frame("t", partitions)), 11) == 0

        stored = fill(connection, partitions, batch(value))

        share = sum(stored) * RECORD_BYTES / VOLUME_BYTES
        free = shutil.disk_usage(path).free >> 20
        print(f"{partitions} partitions: {share:.1%} of the volume, {free} MiB free", flush=True)
        assert share >= 0.7
        for partition, count in enumerate(stored):
            for offset in (0, count - 1):
                assert value in read(connection, partition, offset), (partition, offset)
        node.assert_alive()


def main():
    thalweg, top = sys.argv[1:]
    for partitions in (1, 64):
        folder = Path(top, f"partitions-{partitions}")
        folder.mkdir()
        check(thalweg, folder, partitions)


if __name__ == "__main__":
    main()
