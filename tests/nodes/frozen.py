"""A node keeps serving while its file system is frozen and a relaxed topic is written.

    frozen.py THALWEG FOLDER

It needs root, and a mount namespace of its own.
"""

import contextlib
import os
import subprocess
import sys
import time

from loopback import POLL_S, TIMEOUT_S, Cluster

ANSWER_S = 15


class SingleNode(Cluster):
    mode = ("--dev", "--cores", "1")

    def data(self, node):
        return f"{self.folder}/disk/n{node}"

    def start(self, node):
        # The log is outside the frozen file system.
        command = [self.thalweg, "serve", *self.mode, *self.options, "--data-dir", self.data(node),
                   "--listen", self.servers]
        with open(f"{self.folder}/n{node}.log", "ab") as log:
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log)

    def line(self, *words):
        return [self.thalweg, *words, "--bootstrap-server", self.servers]

    def run(self, *words, stdin="", check=True):
        return subprocess.run(self.line(*words), input=stdin, stdout=subprocess.PIPE, text=True,
                              check=check, timeout=ANSWER_S)

    def read(self):
        return self.run("consume", "t", "--from-beginning", "--until-end").stdout.split()

    def has_blocked_thread(self):
        tasks = f"/proc/{self.processes[1].pid}/task"
        for task in os.listdir(tasks):
            with contextlib.suppress(OSError), open(f"{tasks}/{task}/stat") as stat:
                if stat.read().rsplit(")", 1)[1].split()[0] == "D":
                    return True
        return False


def until(what, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"never: {what}"
        time.sleep(POLL_S)


@contextlib.contextmanager
def frozen(disk):
    subprocess.run(["fsfreeze", "--freeze", disk], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", disk], check=True)


def check(thalweg, folder, driver):
    disk, image = f"{folder}/disk", f"{folder}/image"
    os.makedirs(disk)
    subprocess.run(["mkfs.ext4", "-q", image, "400M"], check=True)
    subprocess.run(["mount", "-o", "loop", image, disk], check=True)
    with SingleNode(thalweg, folder, 1, ["--driver", driver]) as node:
        until("it serves", lambda: node.run("topic", "list", check=False).returncode == 0)
        node.run("topic", "create", "t", "--partitions", "1", "--durability", "relaxed")
        # The first relaxed record creates the write buffer, and the second is copied to it.
        node.run("produce", "t", stdin="first\n")
        until("the write buffer exists",
              lambda: any("write-buffer" in names for _, _, names in os.walk(disk)))
        node.run("produce", "t", stdin="second\n")

        with frozen(disk):
            producer = subprocess.Popen(node.line("produce", "t"), stdin=subprocess.PIPE)
            producer.stdin.write(b"third\n")
            producer.stdin.close()
            # The write that hangs first may be another one, so the node is asked repeatedly.
            for _ in range(10):
                until("a write hangs", node.has_blocked_thread)
                assert node.read() == ["first", "second"]
            assert producer.poll() is None, "a record was acknowledged that no file has"

        assert producer.wait(TIMEOUT_S) == 0
        assert node.read() == ["first", "second", "third"]
    print(f"{driver}: the node answered while its file system was frozen")


if __name__ == "__main__":
    for name in ["auto", "threads"]:
        check(sys.argv[1], f"{sys.argv[2]}/{name}", name)
