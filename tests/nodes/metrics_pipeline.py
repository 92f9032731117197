"""Follows src/docs/metrics-pipeline.md with the OpenTelemetry Collector.

usage: metrics_pipeline.py THALWEG COLLECTOR FOLDER

The Collector takes OTLP as JSON, with the names of the fields, and writes Protobuf. So it also
checks the numbers and types in Thalweg's table of these fields.
"""

import contextlib
import gzip
import json
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from signal import SIGKILL
from typing import Any

from console_node import ConsoleNode, fetch
from harness import Cluster, assert_running, free_port, running, wait_for

PAGE = (Path(__file__).parents[2] / "src/docs/metrics-pipeline.md").read_text()
NOON_NS = 1_795_348_800 * 10**9
TIMES = {"2026-11-22T12:00:00Z": NOON_NS, "2026-11-22T12:00:00.75Z": NOON_NS + 750_000_000}
START, END = TIMES
IDS = {"trace_id": "0123456789abcdef" * 2, "span_id": "fedcba9876543210"}
ATTRIBUTES = {"a.b": "text", "yes": True, "int": -7, "real": 0.5, "list": [1, "x"], "map": {"k": 1}}
OWN = {"attributes": ATTRIBUTES, "dropped_attributes_count": 2}
POINT = {"start_time": START, "time": END, "attributes": ATTRIBUTES, "flags": 1}
EXEMPLARS = [{"time": END, "value": it, "filtered_attributes": {"k": 1}, **IDS} for it in (1, 0.5)]
SPREAD = {**POINT, "count": 3, "sum": 4.5, "min": 0.5, "max": 2.5, "exemplars": EXEMPLARS}
#: Items with every field, as Thalweg shows them, and the names of the lists that lead to them.
ITEMS: dict[str, tuple[str, str, list[Any]]] = {
    "metrics": ("metrics", "metrics", [
        {"name": "s", "description": "d", "unit": "By", "metadata": {"k": 1}, "kind": "sum",
         "aggregation_temporality": "CUMULATIVE", "is_monotonic": True,
         "data_points": [{**POINT, "value": -2**62, "exemplars": EXEMPLARS}]},
        {"name": "h", "kind": "histogram", "aggregation_temporality": "DELTA",
         "data_points": [{**SPREAD, "bucket_counts": [1, 2], "explicit_bounds": [1.5]}]},
        {"name": "e", "kind": "exponential_histogram", "aggregation_temporality": "DELTA",
         "data_points": [{**SPREAD, "scale": -2, "zero_count": 1, "zero_threshold": 0.25,
                          "positive": {"offset": -3, "bucket_counts": [1]},
                          "negative": {"offset": 4, "bucket_counts": [300]}}]},
        {"name": "q", "kind": "summary", "data_points": [
            {**POINT, "count": 3, "sum": 4.5,
             "quantile_values": [{"quantile": 0.5, "value": 1.5}]}]},
    ]),
    "logs": ("logs", "log_records", [
        {"time": START, "observed_time": END, "severity_number": 17, "severity_text": "ERROR",
         "body": {"message": "failed"}, "flags": 1, "event_name": "e", **OWN, **IDS}]),
    "traces": ("spans", "spans", [
        {"name": "GET", "kind": "SERVER", "start_time": START, "end_time": END, "duration": "0.75s",
         "trace_state": "a=b", "parent_span_id": "01" * 8, "flags": 1, **OWN, **IDS,
         "events": [{"time": END, "name": "e", **OWN}], "dropped_events_count": 3,
         "links": [{"trace_state": "c=d", "flags": 1, **OWN, **IDS}], "dropped_links_count": 4,
         "status": {"message": "m", "code": "ERROR"}}]),
}
ENUM_PREFIXES = {"aggregation_temporality": "AGGREGATION_TEMPORALITY_", "kind": "SPAN_KIND_",
                 "code": "STATUS_CODE_"}


def blocks(language: str) -> list[str]:
    return re.findall(rf"(?s)```{language}\n(.*?)```", PAGE)


def span(start: str) -> str:
    (text,) = set(re.findall(rf"`({re.escape(start)}[^`]*)`", PAGE))
    return str(text)


def any_value(value: Any) -> dict[str, Any]:
    if isinstance(value, dict):
        return {"kvlist_value": {"values": pairs(value)}}
    if isinstance(value, list):
        return {"array_value": {"values": [any_value(it) for it in value]}}
    kind = {str: "string", bool: "bool", int: "int", float: "double"}[type(value)]
    return {f"{kind}_value": value}


def pairs(attributes: dict[str, Any]) -> list[dict[str, Any]]:
    return [{"key": key, "value": any_value(value)} for key, value in attributes.items()]


def otlp(shown: Any) -> Any:
    """Converts Thalweg's JSON to that of OTLP."""
    if isinstance(shown, list):
        return [otlp(it) for it in shown]
    if not isinstance(shown, dict):
        return shown
    if "data_points" in shown and "kind" in shown:
        names = {"data_points", "aggregation_temporality", "is_monotonic"}
        outer = {key: it for key, it in shown.items() if key not in names | {"kind"}}
        return otlp(outer) | {shown["kind"]: otlp({it: shown[it] for it in names & set(shown)})}
    converted: dict[str, Any] = {}
    for key, value in shown.items():
        if key.endswith("time"):
            converted[f"{key}_unix_nano"] = str(TIMES[value])
        elif key.endswith(("attributes", "metadata")):
            converted[key] = pairs(value)
        elif key == "resource":
            converted[key] = {"attributes": pairs(value)}
        elif key == "value" and "quantile" not in shown:
            converted["as_int" if isinstance(value, int) else "as_double"] = value
        elif key in ENUM_PREFIXES:
            converted[key] = ENUM_PREFIXES[key] + value
        elif key != "duration":
            converted[key] = any_value(value) if key == "body" else otlp(value)
    return converted


class Pipeline:
    def __init__(self, node: ConsoleNode) -> None:
        self.node, self.receiver = node, f"127.0.0.1:{free_port()}"

    def config(self) -> str:
        """Returns the page's settings with the test's addresses, and for logs and traces too."""
        text = blocks("yaml")[0].replace("localhost:4318", self.receiver)
        text = text.replace("localhost:9092", self.node.servers)
        for signal in "logs", "traces":
            text += f"    {signal}: {{receivers: [otlp], exporters: [kafka]}}\n"
        return text

    def send(self, signal: str, shown: Any, topic: str) -> None:
        """Sends a record to the Collector, and waits until the topic has one more."""
        before = self.record_count(topic)
        status, text = fetch(f"http://{self.receiver}/v1/{signal}", otlp(shown))
        assert status == 200, text
        self.node.until("it is exported", lambda: self.record_count(topic) > before)

    def record_count(self, topic: str) -> int:
        """Sums the end offsets, because a page of large records can reach its time limit."""
        status, text = self.node.api(f"topics/{topic}")
        assert status == 200, text
        return sum(int(it["end_offset"]) for it in json.loads(text)["partitions"])

    def lag_s(self) -> float | None:
        line = r'thalweg_group_lag_seconds\{group="check",topic="otlp_metrics"\} (\S+)'
        found = re.search(line, self.node.get("/metrics")[1])
        return float(found[1]) if found else None


def check_page(pipeline: Pipeline) -> None:
    node, (example,) = pipeline.node, blocks("json")
    consume = blocks("shell")[1].split()[1:]

    pipeline.send("metrics", json.loads(example), "otlp_metrics")
    assert json.loads(node.run(*consume)) == json.loads(example)

    for other in example.replace("web-07", "web-01"), example.replace("0.93", "0.1"):
        pipeline.send("metrics", json.loads(other), "otlp_metrics")
    page = node.read("otlp_metrics", field=span("host.name ="), columns=span("host.name,"))
    (found,) = page["records"]
    assert found["columns"] == ['"web-07"', "0.93", f'"{START}"'], found
    assert (page["scanned_records"], page["undecoded_records"]) == (3, 0), page

    rules = subprocess.check_output([node.thalweg, "metrics", "rules"], text=True)
    assert f"alert: {span('ThalwegGroup')}\n        expr: {blocks('text')[0]}" in rules
    node.until("the group lags", lambda: (pipeline.lag_s() or 0) > 0, pipeline.lag_s)
    assert len(node.run(*consume).splitlines()) == 2
    node.until("the group has caught up", lambda: pipeline.lag_s() == 0, pipeline.lag_s)


def check_fields(pipeline: Pipeline) -> None:
    node = pipeline.node
    for signal, (noun, list_name, items) in ITEMS.items():
        scope = {"scope": {"name": "n", "version": "1", **OWN}, list_name: items, "schema_url": "s"}
        resource = {"resource": {"host.name": "all"}, f"scope_{noun}": [scope], "schema_url": "r"}
        shown = {f"resource_{noun}": [resource]}

        pipeline.send(signal, shown, f"otlp_{noun}")

        (found,) = node.read(f"otlp_{noun}", field="host.name = all")["records"]
        assert found["value"]["decoded_as"] == f"otlp_{signal}", found
        assert json.loads(found["value"]["decoded"]) == shown, found["value"]["decoded"]
    assert node.offsets("otlp_logs", field=span("severity_number"))
    assert node.offsets("otlp_spans", field=span("duration >"))


def check_large_batch(pipeline: Pipeline) -> None:
    """The page's `max_size` splits a burst into records that are searched whole."""
    node, shown = pipeline.node, json.loads(blocks("json")[0])
    metric = shown["resource_metrics"][0]["scope_metrics"][0]["metrics"][0]
    metric["data_points"] = [{**POINT, "value": it} for it in range(5_000)]

    pipeline.send("metrics", shown, "otlp_metrics")

    node.until("the last point is found", lambda: node.offsets("otlp_metrics", field="value=4999"))
    assert node.read("otlp_metrics", field="value < -1e30")["undecoded_records"] == 0


def check_ingest_topic(node: ConsoleNode) -> None:
    node.run(*blocks("shell")[4].split()[1:])

    node.run("produce", "ingest", "--partition", 999, stdin="x" * 15_000_000)


class Store(ThreadingHTTPServer):
    """Takes OTLP at the page's path, unless it is down."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), StoreHandler)
        self.is_down, self.refusals = False, 0
        #: A list, because the Collector posts from several threads, and `+=` would lose a body.
        self.taken: list[bytes] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()


class StoreHandler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        store = self.server
        assert isinstance(store, Store) and self.path == "/api/v1/otlp/v1/metrics"
        body, is_down = self.rfile.read(int(self.headers["Content-Length"])), store.is_down
        if is_down:
            store.refusals += 1
        else:
            store.taken.append(gzip.decompress(body))
        self.send_response(503 if is_down else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: Any, **__: Any) -> None:
        pass


@contextlib.contextmanager
def collector(program: str, path: Path, config: str, receiver: str | None = None) -> Iterator[None]:
    """Runs a Collector, and waits until its OTLP receiver listens."""
    path.write_text(config + "  telemetry: {metrics: {level: none}}\n")
    with running([program, "--config", path], path.with_suffix(".log")) as process:
        if receiver:
            wait_for("the Collector listens", lambda: fetch(f"http://{receiver}/"),
                     retried=(OSError,), check=lambda: assert_running("the Collector", process))
        yield


def check_three_nodes(cluster: Cluster, program: str, folder: Path) -> None:
    """The store gets every record, although it, the Collector that feeds it and a node fail."""
    store, receiver = Store(), f"127.0.0.1:{free_port()}"
    writer, reader = (it.replace("localhost:9092", cluster.servers) for it in blocks("yaml"))
    writer = writer.replace("localhost:4318", receiver)
    reader = reader.replace("localhost:9090", f"127.0.0.1:{store.server_port}")

    def send(host: str) -> None:
        shown = json.loads(blocks("json")[0].replace("web-07", host))
        assert fetch(f"http://{receiver}/v1/metrics", otlp(shown))[0] == 200

    def await_stored(hosts: list[str]) -> None:
        cluster.until(f"{hosts} are stored",
                      lambda: all(it.encode() in b"".join(store.taken) for it in hosts))

    cluster.run(*blocks("shell")[2].split()[1:])
    for partition in range(6):
        cluster.run("produce", "otlp_metrics", "--partition", partition, stdin="not OTLP")
    with collector(program, folder / "writer.yaml", writer, receiver):
        with collector(program, folder / "reader.yaml", reader):
            send("first")
            await_stored(["first"])
            store.is_down = True
            send("refused")
            # The retry comes after several intervals of the Collector's commits.
            cluster.until("the store has refused twice", lambda: store.refusals >= 2)
        cluster.end([1], SIGKILL)
        store.is_down = False
        hosts = [f"later-{it}" for it in range(10)]
        for host in hosts:
            send(host)
        with collector(program, folder / "reader.yaml", reader):
            await_stored(["refused", *hosts])


def main(thalweg: str, program: str, folder: str) -> None:
    no_delay = "--override=group.initial.rebalance.delay.ms=0"
    with ConsoleNode(thalweg, folder, no_delay) as node:
        node.await_ready()
        node.run(*blocks("shell")[0].split()[1:])
        for topic in "otlp_logs", "otlp_spans":
            node.run("topic", "create", topic)
        pipeline = Pipeline(node)
        with collector(program, Path(folder, "single.yaml"), pipeline.config(), pipeline.receiver):
            check_page(pipeline)
            check_fields(pipeline)
            check_large_batch(pipeline)
        check_ingest_topic(node)
    Path(folder, "three").mkdir()
    with Cluster(thalweg, f"{folder}/three", 3, [no_delay]) as cluster:
        cluster.await_healthy()
        check_three_nodes(cluster, program, Path(folder))
    print("metrics_pipeline: PASSED")


if __name__ == "__main__":
    main(*sys.argv[1:])
