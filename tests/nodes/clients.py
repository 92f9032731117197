"""What writers were promised, and what readers find."""

import subprocess
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from harness import wait_for

LOOK_S = 0.05
READ_S = 120
#: Brokers that end are no news here.
QUIET = 2


class Client:
    """A process that prints a line of numbers for each record, the partition first."""

    def __init__(self, name, command, words, partitions, folder):
        self.name, self.partitions = name, partitions
        self.errors = open(f"{folder}/{name}.log", "w+", encoding="utf-8")
        with open(f"{folder}/{name}.records", "w", encoding="ascii") as output:
            self.process = subprocess.Popen([*command, *words], stdin=subprocess.PIPE,
                                            stdout=output, stderr=self.errors)
        self.output = open(output.name, encoding="ascii")
        self.half = ""

    def new_lines(self):
        *lines, self.half = (self.half + self.output.read()).split("\n")
        return [tuple(map(int, line.split())) for line in lines]

    def wait(self, done, deadline_s, what):
        """Until `done` finds nothing more that is missing."""
        def assert_alive():
            assert self.process.poll() is None, f"{self.name} ended:\n{self.said()}"

        wait_for(f"progress of {self.name}", lambda: not done(), timeout_s=deadline_s,
                 poll_s=LOOK_S, check=assert_alive,
                 describe=lambda: f"{what}: {done()}\n{self.said()}")

    def said(self):
        self.errors.seek(0)
        return "".join(self.errors.readlines()[-20:])

    def finish(self):
        self.process.stdin.close()
        assert self.process.wait(READ_S) == 0, f"{self.name} failed:\n{self.said()}"


class Writer(Client):
    """Writes numbers to a topic of its own, and notes what is acknowledged."""

    def __init__(self, name, command, servers, partitions, folder):
        super().__init__(name, command, [servers, name, str(partitions)], partitions, folder)
        #: Of each partition the numbers and their times, in the order of the acknowledgements.
        self.acks = [[] for _ in range(partitions)]

    def look(self):
        for partition, number, micros in self.new_lines():
            self.acks[partition].append((number, micros / 1e6))

    def await_acks(self, since, deadline_s):
        """Until each partition has an acknowledgement that is younger than `since`."""
        def waiting():
            self.look()
            return [partition for partition, acks in enumerate(self.acks)
                    if not acks or acks[-1][1] < since]
        self.wait(waiting, deadline_s, "partitions without an acknowledgement")

    def promised(self):
        self.look()
        return [{number for number, _ in acks} for acks in self.acks]

    def gap(self, since, until, left_out=()):
        """The longest time that one partition went without an acknowledgement, in seconds.

        `left_out`: pairs of topic and partition that do not count.
        """
        return max((longest_gap([at for _, at in acks], since, until)
                    for partition, acks in enumerate(self.acks)
                    if (self.name, partition) not in left_out), default=0)


def longest_gap(times, since, until):
    """Of those that lie between `since` and `until`, if only in part.

    Each begins and ends with one of `times`: how long ago the last was looked at says nothing.

    >>> longest_gap([0, 7, 8, 11, 12, 20], 8, 12)
    3
    >>> longest_gap([0, 7, 8, 11, 12, 20], 6, 12), longest_gap([0, 7, 8, 11, 12, 20], 8, 13)
    (7, 8)
    """
    times = sorted(times)
    assert times[0] <= since and until <= times[-1], "a gap has no beginning or no end"
    return max(later - earlier for earlier, later in zip(times, times[1:])
               if since < later and earlier < until)


class Member(Client):
    """One of a group that reads what a writer writes."""

    def __init__(self, number, command, servers, writer, folder):
        name = f"reader-{number}"
        super().__init__(name, command, [servers, writer.name], writer.partitions, folder)


def await_read(members, writer, found, deadline_s):
    """Until the members have read all that is acknowledged now; `found` keeps what they have."""
    promised = writer.promised()

    def missing():
        for member in members:
            for partition, number in member.new_lines():
                found[partition].add(number)
        late = [wanted - there for wanted, there in zip(promised, found)]
        return [f"{len(numbers)} from {min(numbers)} on" for numbers in late if numbers]

    members[0].wait(missing, deadline_s, "records that the group has not read")


def check(writer, servers):
    """Reads all from the beginning: what was acknowledged is there, and all once and in order."""
    promised = writer.promised()
    found = read_all(writer, servers)
    faults = {"lost": 0, "doubled": 0, "out of order": 0}
    for numbers, wanted in zip(found, promised):
        there = set(numbers)
        faults["lost"] += len(wanted - there)
        faults["doubled"] += len(numbers) - len(there)
        pairs = zip(numbers, numbers[1:])
        faults["out of order"] += sum(later < earlier for earlier, later in pairs)
    assert not any(faults.values()), f"{writer.name}: {faults}"
    return sum(map(len, promised))


def read_all(writer, servers, isolation="read_committed"):
    """The numbers in each partition, in the order of the log.

    It ends where the log ends now: a transaction that nobody ends would keep readers from there.
    """
    reader = Consumer({"bootstrap.servers": servers, "group.id": "unused", "log_level": QUIET,
                       "enable.auto.commit": False, "auto.offset.reset": "error",
                       "isolation.level": isolation, "enable.partition.eof": True})
    places = [TopicPartition(writer.name, partition, 0) for partition in range(writer.partitions)]
    # librdkafka does not repeat this query if a leader has just changed.
    ends = wait_for("every leader tells its end",
                    lambda: [reader.get_watermark_offsets(place, READ_S)[1] for place in places],
                    timeout_s=READ_S, retried=(KafkaException,))
    reader.assign(places)
    found = [[] for _ in places]
    offsets = [0 for _ in places]
    until = time.monotonic() + READ_S
    while any(offset < end for offset, end in zip(offsets, ends)):
        assert time.monotonic() < until, f"{writer.name}: read up to {offsets} of {ends}"
        for message in reader.consume(10_000, 0.1):
            if message.error() is None:
                offsets[message.partition()] = message.offset() + 1
                found[message.partition()].append(int(message.value()))
            else:
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                # Past markers, which no reader is given.
                offsets[message.partition()] = message.offset()
    reader.close()
    return found
