"""Follows the page "Move from Kafka" command by command, with a real Kafka broker.

    mirror_manual.py THALWEG FOLDER JARS

Each line of its `sh` blocks is run as written, with the test's program and addresses. Between the
lines, this does what the page tells the reader to do, and checks what it promises. A line that is
not expected here fails the test. The sections use different clusters, so they run side by side.
"""

import contextlib
import re
import shlex
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import TIMEOUT_S, Cluster, SingleNode, free_ports
from kafka_nodes import Kafka
from mirror_commands import Background
from mirror_sides import Side, assert_same_batches, await_copied, eventually

PAGE = Path("src/docs/move-from-kafka.md")
ORDERS, PAYMENTS, GROUP = "orders", "payments", "billing"
INVOICES, SERVICE = "invoices", "invoicing"


def commands_by_section() -> dict[str, list[str]]:
    sections = {}
    for section in PAGE.read_text(encoding="utf-8").split("\n## "):
        blocks = re.findall(r"(?ms)^```sh\n(.*?)^```$", section)
        assert section.count("```") == 2 * len(blocks), "a block that this test would not run"
        if blocks:
            sections[section.split("\n")[0]] = "".join(blocks).replace("\\\n", " ").splitlines()
    return sections


class Reader:
    """Runs the lines of some sections in their order."""

    def __init__(self, thalweg: str, log: str, addresses: dict[str, str], lines: list[str]) -> None:
        self.thalweg, self.log, self.addresses, self.lines = thalweg, log, addresses, lines

    def take(self, expected: str) -> list[str]:
        line = self.lines.pop(0)
        assert line.startswith(f"thalweg {expected}"), f"expected `{expected}`, found `{line}`"
        print(f"$ {line}", flush=True)
        words = shlex.split(line, comments=True)[1:]
        # No command may fall back to a default address.
        assert any(it in self.addresses for it in words), line
        return [self.thalweg, *(self.addresses[it] if ":" in it else it for it in words)]

    def run(self, expected: str) -> str:
        done = subprocess.run(self.take(expected), capture_output=True, text=True, check=False,
                              timeout=2 * TIMEOUT_S)
        assert done.returncode == 0, f"{expected}: {done.stdout}{done.stderr}"
        print(done.stdout, end="", flush=True)
        return done.stdout

    def start(self, expected: str) -> Background:
        *line, last = self.take(expected)
        assert last == "&", f"`{expected}` would not return"
        return Background(line, f"{self.log}-{len(self.lines)}.log")


def run_service(side: Side, count: int) -> None:
    """Writes an invoice for each order. It commits first, and gives up an invoice after 5 s."""
    orders = [offset for _, offset in side.consume(SERVICE, ORDERS, count)]
    side.write(INVOICES, orders, producer=side.producer({"message.timeout.ms": 5_000}))


def move_and_return(reader: Reader, old: Side, new: Side) -> None:
    old.create(ORDERS)
    old.create(PAYMENTS)
    old.write(ORDERS, range(100), producer=old.producer({"compression.type": "lz4"}))
    old.write(PAYMENTS, range(10))
    old.consume(GROUP, ORDERS, 40)
    old.create(INVOICES)
    run_service(old, 30)

    assert "Topics: 3." in reader.run("mirror check")
    with reader.start("mirror run") as mirror:
        await_copied(old, new, ORDERS, PAYMENTS, INVOICES)
        assert re.search(rf"{ORDERS} +copying +0\b", reader.run("mirror status"))
        assert f"{ORDERS}: equal (100 records" in reader.run("mirror verify")
        reader.run("mirror move-group")
        old.write(ORDERS, range(100, 110))
        assert new.consume(GROUP, ORDERS, 65) == [(0, it) for it in range(40, 105)]
        run_service(old, 20)
        assert f"'{SERVICE}' has moved" in reader.run("mirror move-group --all")
        early = new.producer()
        early.produce(ORDERS, b"110")
        reader.run("mirror promote")
        assert early.flush(TIMEOUT_S) == 0
        new.write(ORDERS, range(111, 120))
        assert new.values(ORDERS) == list(range(120))
        run_service(new, 70)
        assert new.values(INVOICES) == list(range(120))
        assert_same_batches(old, new, ORDERS)

        old.delete(PAYMENTS)
        old.create(PAYMENTS)
        old.write(PAYMENTS, range(500, 520))
        mirror.await_output(f"{PAYMENTS} is stopped")
        # That section comes later in the page, but needs the running mirror.
        reader.lines.insert(0, reader.lines.pop())
        reader.run("mirror restart")
        eventually("it is copied again", lambda: new.ends(PAYMENTS) == [20])
        assert new.read(PAYMENTS) == old.read(PAYMENTS)
        mirror.stop()

    new.consume(GROUP, ORDERS, 10)
    reader.run("mirror run --back")
    reader.run("mirror move-group")
    assert old.read(ORDERS) == new.read(ORDERS)
    assert old.consume(GROUP, ORDERS, 1) == [(0, 115)]


def switch_and_back_up(reader: Reader, main: Side, standby: Side, backup: Side,
                       lost: Cluster) -> None:
    main.create(ORDERS)
    main.write(ORDERS, range(100))
    main.consume(GROUP, ORDERS, 40)
    with reader.start("mirror run") as mirror:
        await_copied(main, standby, ORDERS)
        for expected in ("config set", "mirror move-group", "mirror promote", "mirror reverse"):
            reader.run(expected)
        mirror.stop()
    with reader.start("mirror run") as mirror:
        assert standby.write(ORDERS, range(100, 110))[0] == 100
        assert standby.consume(GROUP, ORDERS, 65)[0] == (0, 40)
        await_copied(standby, main, ORDERS)
        eventually("the offset follows", lambda: main.committed(GROUP) == {(ORDERS, 0): 105})

        lost.end(lost.nodes, signal.SIGKILL)
        assert "may be missing" in reader.run("mirror promote --all --force")
        mirror.stop()
    assert main.write(ORDERS, [110]) == [110]
    assert main.consume(GROUP, ORDERS, 1) == [(0, 105)]

    with reader.start("mirror run --keep") as mirror:
        await_copied(main, backup, ORDERS)
        main.delete_records(ORDERS, 111)
        main.write(ORDERS, [111])
        await_copied(main, backup, ORDERS)
        mirror.stop()
    assert backup.values(ORDERS) == list(range(112))


def main(thalweg: str, folder: str, jars: str) -> None:
    sections = commands_by_section()
    with contextlib.ExitStack() as stack:
        clusters: dict[str, Cluster] = {
            "old": stack.enter_context(Kafka(thalweg, f"{folder}/old", 1, jars))}
        for name in ("new", "main", "standby", "backup"):
            Path(folder, name).mkdir()
            clusters[name] = node = stack.enter_context(SingleNode(thalweg, f"{folder}/{name}"))
            node.await_ready()
        addresses = {f"{name}:9092": it.servers for name, it in clusters.items()}
        addresses["localhost:9645"] = f"127.0.0.1:{free_ports(1)[0]}"
        old, new, *others = (Side(it.servers) for it in clusters.values())
        mover, operator = (
            Reader(thalweg, f"{folder}/{titles[0]}", addresses,
                   [line for title in titles for line in sections.pop(title)])
            for titles in (["Move", "The way back", "Stopped topics"], ["Standby", "Backup"]))

        with ThreadPoolExecutor() as pool:
            switched = pool.submit(switch_and_back_up, operator, others[0], others[1], others[2],
                                   clusters["standby"])
            move_and_return(mover, old, new)
            switched.result()

    left = [*mover.lines, *operator.lines, *sections.values()]
    assert not left, f"lines that were not run: {left}"


if __name__ == "__main__":
    main(*sys.argv[1:])
