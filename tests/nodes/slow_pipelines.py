"""The pipelines of slow_clients.py, and what their clients measure themselves."""

import re
from collections import defaultdict
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from statistics import mean
from typing import NamedTuple

#: The span that a finding judges.
WINDOW_S = 20
HISTORY = "history"
LINE = re.compile(rb"^(acked|got) (\S+) (\d+) (\d+) (\d+) (\d+)$", re.MULTILINE)


@dataclass(frozen=True)
class Producer:
    #: The most records a second.
    rate: int
    linger_ms: int = 0
    #: What follows each record: `nothing`, a `flush`, or a `close` and a new producer.
    after_record: str = "nothing"
    #: The share of records with one key. The others have random keys.
    hot_percent: int = 0
    #: How far the timestamps are ahead of the brokers' clock.
    clock_ms: int = 0
    #: Each timestamp is a random time up to this long ago.
    event_age_ms: int = 0


@dataclass(frozen=True)
class Consumer:
    """A member. Those of a pipeline share their client id, which is also their group's name."""

    min_bytes: int = 0
    sleep_ms: int = 0
    #: How many records it takes before it begins to sleep after each.
    prompt_records: int = 0
    start: str = "latest"


@dataclass(frozen=True)
class Pipeline:
    """The name of a mistake is the kind of its finding."""

    name: str
    partitions: int
    producer: Producer
    consumers: tuple[Consumer, ...] = ()
    library: str = ""

    @property
    def topic(self) -> str:
        return HISTORY if self.name == "replay" else f"{self.library}-{self.name}"

    @property
    def writer(self) -> str:
        return f"{self.library}-{self.name}-writer"

    @property
    def reader(self) -> str:
        return f"{self.library}-{self.name}-reader"

    @property
    def culprit(self) -> str:
        return self.reader if self.name in ("fetch_min_bytes", "slow_member") else self.writer

    def arguments(self) -> list[str]:
        """Describes the clients as tests/clients/pipeline.py takes them."""
        clients = [{"id": self.writer, **asdict(self.producer)}]
        clients += [{"id": self.reader, **asdict(it)} for it in self.consumers]
        return [",".join(f"{name}={value}" for name, value in {**it, "topic": self.topic}.items())
                for it in clients]


#: Its batches have several records, so wrong timestamps make it look as if it lingered.
BATCHING = Producer(25, linger_ms=80)
HEALTHY = [
    Pipeline("plain", 3, Producer(10), (Consumer(), Consumer())),
    Pipeline("clock_ahead", 1, replace(BATCHING, clock_ms=60_000), (Consumer(),)),
    Pipeline("clock_behind", 1, replace(BATCHING, clock_ms=-60_000), (Consumer(),)),
    Pipeline("event_times", 1, replace(BATCHING, event_age_ms=3_000), (Consumer(),)),
]
#: One member has twice the partitions, and so still replays when the other has caught up.
REPLAYS = [Pipeline("replay", 3, Producer(5), 2 * (Consumer(sleep_ms=3, start="earliest"),))]
MISTAKES = [
    Pipeline("linger", 3, Producer(40, linger_ms=500)),
    Pipeline("fetch_min_bytes", 1, Producer(10), (Consumer(min_bytes=1_000_000),)),
    Pipeline("flush_per_record", 1, Producer(100_000, after_record="flush")),
    Pipeline("connection_per_record", 1, Producer(2, after_record="close")),
    # The broker knows a member's progress only from its first commit on.
    Pipeline("slow_member", 2, Producer(10),
             (Consumer(), Consumer(sleep_ms=2000, prompt_records=50))),
    Pipeline("hot_partition", 3, Producer(40, linger_ms=80, hot_percent=80)),
]


class Event(NamedTuple):
    partition: int
    offset: int
    #: When an acknowledged record was sent, or how long the member sleeps after a fetched one.
    detail: int
    at: float


class Measurements:
    """Follows the lines that the clients print. Times are seconds since 1970."""

    def __init__(self) -> None:
        self.positions: dict[Path, int] = {}
        self.events: dict[str, list[Event]] = defaultdict(list)

    def read(self) -> None:
        for path, position in self.positions.items():
            with path.open("rb") as file:
                file.seek(position)
                lines = file.read().rpartition(b"\n")[0]
            self.positions[path] += len(lines)
            for _, client, *numbers in LINE.findall(lines):
                partition, offset, detail, at_us = map(int, numbers)
                self.events[client.decode()].append(Event(partition, offset, detail, at_us / 1e6))

    def since(self, client: str, start: float) -> list[Event]:
        return [it for it in self.events[client] if it.at >= start]

    def of_culprit(self, mistake: Pipeline) -> list[Event]:
        events = self.events[mistake.culprit]
        return [it for it in events if it.detail > 0 or mistake.name != "slow_member"]

    def ack_seconds(self, writer: str, start: float) -> float:
        return mean(it.at - it.detail / 1e6 for it in self.since(writer, start))

    def waits(self, pipeline: Pipeline, fetched: list[Event]) -> list[float]:
        """Returns the time from each record's acknowledgement until the application got it."""
        acked = {it[:2]: it.at for it in self.events[pipeline.writer]}
        return [it.at - acked[it[:2]] for it in fetched if it[:2] in acked]

    def hottest(self, writer: str, start: float) -> tuple[int, float]:
        """Returns the partition with the most records, and its share."""
        partitions = [it.partition for it in self.since(writer, start)]
        hottest = max(set(partitions), key=partitions.count)
        return hottest, partitions.count(hottest) / len(partitions)

    def figure(self, mistake: Pipeline, now: float) -> float:
        """Returns the delay that a mistake causes, or the share of its hot partition."""
        start = now - WINDOW_S
        match mistake.name:
            case "linger":
                # A producer that flushes does not linger, so its time is the broker's part.
                prompt = replace(mistake, name="flush_per_record")
                return (self.ack_seconds(mistake.writer, start)
                        - self.ack_seconds(prompt.writer, start))
            case "fetch_min_bytes":
                return mean(self.waits(mistake, self.since(mistake.reader, start)))
            case "slow_member":
                return self.waits(mistake, self.of_culprit(mistake))[-1]
            case "hot_partition":
                return self.hottest(mistake.writer, start)[1]
            case _:
                return self.ack_seconds(mistake.writer, start)
