"""What the load generator does not measure, on Thalweg and on Apache Kafka in turn.

beside.py WHAT [--rounds N] [--small] [--flushed] [--data-dir DIR]

WHAT is one of: transactions, compaction, rebalance, heartbeats. Both brokers are started here, with
the same settings, and run at the same time; in each round one after the other is measured. Needs
`tests/run tools packages build` before. Prints medians and, with several rounds, the least and the
most of the ratio.

--flushed: Kafka acknowledges from the disk, too, as Thalweg does; by default from the page cache.
--small: only whether it works.
"""
import argparse
import os
import shutil
import statistics
import subprocess
import tempfile
from pathlib import Path

from harness import free_port

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
CACHE = Path(os.environ.get("THALWEG_CACHE") or Path(
    os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache"), "thalweg"))
JARS = CACHE / "kafka-tools-4.4.0"
PATIENCE_S = 1_800
#: Figures that must be the same of both.
SAME = ["records left", "their checksum"]

SETTINGS = {
    "transactions": {},
    # Kafka's cleaner looks every 15 s by default whether there is anything to do.
    "compaction": {"log.cleaner.backoff.ms": 1000},
    "rebalance": {"group.consumer.heartbeat.interval.ms": 1000,
                  "group.consumer.min.heartbeat.interval.ms": 1000},
    "heartbeats": {},
}


def runs(what, broker, is_small):
    """The programs of one round, each with its arguments."""
    return {
        "transactions": [["TransactionRates", count, 3 if is_small else 15] for count in
                         ([1, 5] if is_small else [1, 100])],
        "compaction": [["CompactionRates", broker.folder] +
                       ([1_000_000, 50_000] if is_small else [10_000_000, 1_000_000])],
        "rebalance": [["GroupRates", "rebalance", 50 if is_small else 1_000]],
        "heartbeats": [["GroupRates", "heartbeats"] + ([200, 3] if is_small else [10_000, 30])],
    }[what]


class Broker:
    def __init__(self, name, folder, command):
        self.name, self.folder = name, Path(folder, name)
        self.log = Path(folder, f"{name}.log")
        with self.log.open("w") as log:
            self.process = subprocess.Popen([*command, "--data-dir", self.folder],
                                            stdout=subprocess.PIPE, stderr=log, text=True)

    def measure(self, what, is_small):
        """Figures by name."""
        found = {}
        for program, *arguments in runs(what, self, is_small):
            java = ["java", "-Xmx2g", "-cp", f"{TARGET}/tests/java:{JARS}/*", program,
                    self.address, str(self.pid), *map(str, arguments)]
            done = subprocess.run(java, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                                  timeout=PATIENCE_S)
            assert done.returncode == 0, f"{self.name}: {done.stderr[-3000:]}"
            for line in done.stdout.splitlines():
                name, value = line.split("\t")
                found[name] = float(value)
        return found

    def stop(self):
        self.process.terminate()
        self.process.wait(60)


def thalweg(folder, settings):
    port = free_port()
    command = [TARGET / "tests/thalweg", "serve", "--listen", f"127.0.0.1:{port}", "--cores", "2"]
    settings = settings | {"group.initial.rebalance.delay.ms": 0}
    settings.pop("log.cleaner.backoff.ms", None)
    for name, value in settings.items():
        command += ["--override", f"{name}={value}"]
    broker = Broker("thalweg", folder, command)
    broker.address, broker.pid = f"127.0.0.1:{port}", broker.process.pid
    return broker


def kafka(folder, settings, is_flushed):
    command = [TARGET / "tests/loadgen", "kafka", "start", "--heap", "2g", "--node-id", "1000"]
    command += ["--flush"] if is_flushed else []
    for name, value in settings.items():
        command += ["--set", f"{name}={value}"]
    broker = Broker("kafka", folder, command)
    said = broker.process.stdout.readline().split()
    assert said[:1] == ["ready"], f"Kafka did not start: {broker.log.read_text()[-2000:]}"
    broker.address, broker.pid = said[1], int(said[3])
    return broker


def table(rounds):
    """A line a figure: medians, and how often Thalweg's goes into Kafka's or the other way."""
    lines = [f"{'':44} {'Thalweg':>12} {'Kafka':>12}  Thalweg / Kafka"]
    for name in rounds[0][0]:
        pairs = [(ours[name], kafkas[name]) for ours, kafkas in rounds]
        if name in SAME:
            assert len({value for pair in pairs for value in pair}) == 1, f"{name}: {pairs}"
        ratios = sorted(ours / kafkas for ours, kafkas in pairs if kafkas)
        spread = f" ({ratios[0]:.3g}-{ratios[-1]:.3g})" if len(ratios) > 1 else ""
        ratio = f"{statistics.median(ratios):.3g}{spread}" if ratios else ""
        ours, kafkas = (statistics.median(side) for side in zip(*pairs))
        lines.append(f"{name:44} {ours:12,.6g} {kafkas:12,.6g}  {ratio}")
    return "\n".join(lines)


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=SETTINGS)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--small", action="store_true")
    parser.add_argument("--flushed", action="store_true")
    parser.add_argument("--data-dir")
    asked = parser.parse_args()
    folder = tempfile.mkdtemp(prefix="thalweg-beside.", dir=asked.data_dir)
    brokers = []
    try:
        brokers.append(thalweg(folder, SETTINGS[asked.what]))
        brokers.append(kafka(folder, SETTINGS[asked.what], asked.flushed))
        if not asked.small:
            # Kafka's code is compiled while it runs: what comes first is not counted.
            brokers[1].measure(asked.what, True)
        rounds = []
        for _ in range(asked.rounds):
            rounds.append([broker.measure(asked.what, asked.small) for broker in brokers])
        print(table(rounds))
    finally:
        for broker in brokers:
            broker.stop()
        shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    main()
