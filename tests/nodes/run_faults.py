"""Runs the example tests of three clients under `thalweg run`, each case on three nodes of its own.

    run_faults.py THALWEG FOLDER SEED PYTEST CLASSPATH

The idempotent producers must pass under every fault. Those without retries must pass without
faults, and report a failed delivery with them. One test of pytest causes its own faults, with
`thalweg fault`.
"""

import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from harness import running

TIMEOUT_S = 120
#: With many more at once, two cores could not keep the nodes' heartbeats on time.
CLUSTERS_MAX = 9
VERBS = {"kill": "killed", "pause": "paused", "restart": "terminated"}
GO_TESTS = {"idempotent": "Idempotent", "without_retries": "WithoutRetries"}


@dataclass(frozen=True)
class Case:
    client: str
    test: str
    fault: str | None = None
    every: str = "2s"
    #: A pattern for the error of the delivery that must fail.
    error: str | None = None

    def __str__(self) -> str:
        return f"{self.client}-{self.test}-{self.fault or 'none'}"


CLIENTS = ("pytest", "go", "java")
CHOSEN_LINES = Case("pytest", "chosen_lines")
CASES = [
    CHOSEN_LINES,
    *(Case(client, "idempotent", fault) for client in CLIENTS for fault in ("kill", "pause")),
    # A clean stop takes 5 s under franz-go, so a longer interval would leave time for few faults.
    *(Case(client, "idempotent", "restart", "1s") for client in CLIENTS),
    *(Case(client, "without_retries") for client in CLIENTS),
    # Whether a kill fails librdkafka or Java depends on its moment, and librdkafka passes restarts.
    # A pause catches a request every time, and this one exceeds the timeout in test_failover.py.
    Case("pytest", "without_retries", "pause", "5s", "TIMED_OUT"),
    Case("java", "without_retries", "pause", "5s", "NotLeaderOrFollower|NetworkException"),
    # franz-go reports the first error that it meets, also one of a dial or of a metadata request.
    *(Case("go", "without_retries", fault, error=".+") for fault in VERBS),
]


@dataclass(frozen=True)
class Runner:
    thalweg: str
    folder: str
    seed: str
    pytest: str
    classpath: str

    def command(self, case: Case) -> list[str]:
        """Returns a command with unbuffered output, so the log shows what preceded a fault."""
        return {
            "pytest": [self.pytest, "-qs", "--tb=line", "-p", "no:cacheprovider", "-k", case.test,
                       "tests/clients/test_failover.py"],
            "go": ["go", "-C", "tests/clients/go", "test", "-v", "-count=1", "-vet=off",
                   "-run", GO_TESTS.get(case.test, ""), "./failover"],
            "java": ["java", "-Xmx128m", "-XX:TieredStopAtLevel=1", "-cp", self.classpath,
                     "Failover", case.test],
        }[case.client]

    def passes(self, case: Case) -> bool:
        faults = [f"--fault={case.fault}", f"--every={case.every}", f"--seed={self.seed}"]
        command = [self.thalweg, "run", "--nodes", "3", "--topic", "numbers:1",
                   *(faults if case.fault else []), "--", *self.command(case)]
        folder = Path(self.folder, str(case))
        folder.mkdir()
        log = folder / "output"
        path = f"{Path(self.thalweg).absolute().parent}{os.pathsep}{os.environ['PATH']}"
        variables = {**os.environ, "TMPDIR": str(folder), "PATH": path}
        try:
            with running(command, log, env=variables) as process:
                status = process.wait(TIMEOUT_S)
            check = check_failed if case.error else check_passed
            print(f"{case}: {check(case, status, log.read_text())}\n", end="")
        except (AssertionError, subprocess.TimeoutExpired) as failure:
            ends = "".join(map(log_end, [*folder.glob("thalweg-logs-*/*"), log]))
            print(f"{ends}{case} FAILED: {failure}\n", end="")
            return False
        return True


def log_end(log: Path) -> str:
    lines = [f"the end of {log.name}:", *log.read_text().splitlines()[-40:]]
    return "".join(f"| {line}\n" for line in lines)


def count_faults(case: Case, output: str) -> int:
    verb = VERBS[case.fault] if case.fault else "|".join(VERBS.values())
    line = rf"thalweg run: .* s: (?:{verb}) node \d+, the leader of numbers-0"
    return len(re.findall(line, output))


def check_passed(case: Case, status: int, output: str) -> str:
    assert status == 0, f"exit code {status}"
    if case == CHOSEN_LINES:
        verbs = re.findall(r"thalweg run: .* s: (\w+) node \d+, the leader of numbers-0", output)
        assert verbs == ["killed", "paused", "slowed", "terminated"], verbs
        return f"wrote a record after each of {len(verbs)} faults"
    writing = re.search(r"writing\n(.*)wrote ([1-9]\d*) records", output, re.DOTALL)
    assert writing, "the test wrote no records"
    faults = count_faults(case, writing[1])
    assert faults >= 2 if case.fault else faults == 0, f"{faults} faults while the test wrote"
    return f"wrote {writing[2]} records during {faults} faults"


def check_failed(case: Case, status: int, output: str) -> str:
    assert status == 1, f"exit code {status}"
    failure = re.search(rf"delivery failed: .*?({case.error})", output)
    assert failure, f"no delivery failed with {case.error}: {output.splitlines()[-6:]}"
    faults = count_faults(case, output)
    assert faults >= 1, "a delivery failed without a fault"
    return f"a delivery failed with {failure[1]}, after {faults} faults"


def main() -> None:
    runner = Runner(*sys.argv[1:])
    with ThreadPoolExecutor(CLUSTERS_MAX) as pool:
        passed = list(pool.map(runner.passes, CASES))
    sys.exit(0 if all(passed) else f"{passed.count(False)} of {len(CASES)} cases failed")


if __name__ == "__main__":
    main()
