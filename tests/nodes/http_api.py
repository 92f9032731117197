"""The examples in the manual of the HTTP API work, a search ends at its bounds in bytes and time,
and `loadgen` reports the stages of a real broker.

usage: http_api.py THALWEG LOADGEN FOLDER
"""

import json
import re
import shlex
import subprocess
import sys
from pathlib import Path

from confluent_kafka import Producer
from harness import TIMEOUT_S, Cluster, free_ports

MANUAL = Path(__file__).parents[2] / "src/docs/http-api.md"
#: The second id is the first one after rounding to a float.
ORDERS = ['{"customer":{"id":9007199254740993}}', '{"customer":{"id":9007199254740992}}']
SEARCH_BYTES_MAX, RECORD_BYTES = 1 << 30, 16 << 20
#: Less than any machine needs to decompress and search half of that.
BUDGET_MS = 5
#: Far below what a search reads, and several times what it needs.
RESIDENT_BYTES_MAX = SEARCH_BYTES_MAX // 2


class Node(Cluster):
    """A single broker with a console and metrics."""

    def __init__(self, thalweg: str, folder: str) -> None:
        super().__init__(thalweg, folder, 1)
        self.servers, self.console, self.metrics = (f"127.0.0.1:{it}" for it in free_ports(3))

    def node_options(self, node: int) -> list[str]:
        return ["--data-dir", self.data(node), "--shards", "2", "--listen", self.servers,
                "--console", self.console, "--metrics", self.metrics]

    def run(self, line: str, text: str = "") -> None:
        subprocess.run([self.thalweg, *line.split(), "--bootstrap-server", self.servers],
                       input=text, text=True, check=True, timeout=TIMEOUT_S)

    def curl(self, line: str) -> dict:
        """Runs a line of the manual, with this node's address and a password for its prompt."""
        line = line.replace("localhost:9592", self.console).replace("-u alice", "-u alice:secret")
        words = [*shlex.split(line), "--silent", "--show-error", "--fail", "--noproxy", "*"]
        return json.loads(subprocess.check_output(words, timeout=TIMEOUT_S))

    def peak_resident_bytes(self) -> int:
        status = Path(f"/proc/{self.processes[1].pid}/status").read_text()
        return int(re.search(r"VmHWM:\s+(\d+) kB", status)[1]) << 10


def values(page: dict) -> list[str]:
    return [it["value"]["text"] for it in page["records"]]


def check_examples(node: Node) -> None:
    lines = re.findall(r"(?m)^curl .*", MANUAL.read_text().replace("\\\n", ""))
    # A new example fails here, until it has an assertion below.
    overview, groups, clients, traffic, newest, search, post = lines
    node.run("topic create orders --partitions 1")
    producer = Producer({"bootstrap.servers": node.servers, "client.id": "checkout"})
    for value in [*ORDERS, *"abcde"]:
        producer.produce("orders", value)
    assert producer.flush(TIMEOUT_S) == 0
    node.run("group reset-offsets ahead --topic orders --to-latest --execute")
    node.run("group reset-offsets behind --topic orders --to-earliest --execute")

    def lags() -> list[tuple[str, str]]:
        return [(it["name"], it["lag_records"]) for it in node.curl(groups)["rows"]]

    node.until("both lags are shown", lambda: lags() == [("behind", "7"), ("ahead", "0")], lags)
    assert node.curl(overview)["groups"] == 2
    route, response = re.search(r"(?s)`GET (\S+)`:\s+```json(.*?)```", MANUAL.read_text()).groups()
    assert node.curl(f"curl localhost:9592/api/v1/{route}") == json.loads(response)

    def produced() -> list[tuple[str, list[str]]]:
        return [(it["client_id"], it["produces"]) for it in node.curl(clients)["rows"]]

    def shares() -> list[tuple[int, float | None]]:
        return [(it["partition"], it["share"]) for it in node.curl(traffic)["partitions"]]

    node.until("the client is listed", lambda: produced() == [("checkout", ["orders"])], produced)
    node.until("the partition has all traffic", lambda: shares() == [(0, 1)], shares)
    assert values(node.curl(newest)) == list("abcde")
    assert values(node.curl(search)) == ORDERS[:1]
    assert node.curl(post) == {"records": [{"partition": 0, "offset": "7"}]}
    assert values(node.curl(newest)) == list("bcde1")


def check_lag_history(node: Node) -> None:
    """The group `behind` has had a lag of 7, and then the posted record."""
    line = "curl localhost:9592/api/v1/history?of=group&name=behind"

    def history() -> list[int | None]:
        return node.curl(line)["series"]["lag_records"]

    node.until("the history has the lag", lambda: history()[-1:] == [8], history)
    lags = history()

    known = [it for it in lags if it is not None]
    assert known == sorted(known) and set(known) <= {7, 8}, lags


def check_search_bound(node: Node) -> None:
    node.run("topic create large --partitions 1")
    producer = Producer({"bootstrap.servers": node.servers, "compression.type": "zstd",
                         "message.max.bytes": 2 * RECORD_BYTES, "batch.num.messages": 1})
    for value in [bytes(RECORD_BYTES)] * (SEARCH_BYTES_MAX // RECORD_BYTES + 2) + [b"needle"]:
        producer.produce("large", value)
        assert producer.flush(TIMEOUT_S) == 0
    search = "curl localhost:9592/api/v1/topics/large/records?contains=needle"

    pages = [node.curl(search)]
    # On a busy machine, the bound in time may end a page first.
    while not pages[-1]["is_complete"]:
        pages.append(node.curl(f"{search}&cursor={pages[-1]['cursor']}"))

    scanned = [it["scanned_bytes"] for it in pages]
    assert max(scanned) < SEARCH_BYTES_MAX + RECORD_BYTES < sum(scanned), scanned
    assert [value for it in pages for value in values(it)] == ["needle"]
    assert node.peak_resident_bytes() < RESIDENT_BYTES_MAX, node.peak_resident_bytes()


def check_search_time(node: Node) -> None:
    """`budget_ms` lowers the same limit that ends other searches after 30 s."""
    search = "curl localhost:9592/api/v1/topics/large/records?contains=needle"

    first = node.curl(f"{search}&budget_ms={BUDGET_MS}")
    second = node.curl(f"{search}&budget_ms={BUDGET_MS}&cursor={first['cursor']}")

    for page in first, second:
        assert not page["is_complete"] and not values(page), page
        assert 0 < page["scanned_bytes"] < SEARCH_BYTES_MAX // 2, page
    assert 0 < first["progress"] < second["progress"] < 1, (first, second)


def check_loadgen_stages(node: Node, loadgen: str) -> None:
    line = (f"produce --broker {node.servers} --broker-metrics http://{node.metrics}/metrics "
            "--rate 1000 --seconds 3 --warm-up 0 --no-limits")

    report = subprocess.check_output([loadgen, *line.split()], text=True, timeout=TIMEOUT_S)

    stages = re.search(r"Produce .* in the broker, .*\n((?: {6}.* %\n)+)", report)
    assert stages and re.search(r"(?m)^ +disk ", stages[1]), report


def main(thalweg: str, loadgen: str, folder: str) -> None:
    with Node(thalweg, folder) as node:
        node.run(f"cluster status --wait {TIMEOUT_S}s")
        check_examples(node)
        check_search_bound(node)
        check_search_time(node)
        check_loadgen_stages(node, loadgen)
        check_lag_history(node)


if __name__ == "__main__":
    main(*sys.argv[1:])
