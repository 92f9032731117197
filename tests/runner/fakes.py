"""Runs the runner in a scratch folder."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


class RunnerTest(unittest.TestCase):
    program = ROOT / "tests/runner/fake_run"

    def setUp(self) -> None:
        scratch = tempfile.TemporaryDirectory()
        self.addCleanup(scratch.cleanup)
        self.folder = Path(scratch.name)
        # The tier and the settings of the run that has started these tests must not apply.
        self.environment = {
            "PATH": os.environ["PATH"], "HOME": scratch.name, "TMPDIR": scratch.name,
            "FAKE": scratch.name, "GIT_CEILING_DIRECTORIES": str(self.folder.parent),
            "STEP_SECONDS": "120"}

    def declare(self, *lines: str) -> None:
        (self.folder / "steps.sh").write_text("\n".join(lines))

    def execute(self, *words: str, status: int = 0, **settings: object) -> str:
        """Returns the output, which steps can read meanwhile in the file `output`."""
        path = self.folder / "output"
        environment = self.environment | {name: str(it) for name, it in settings.items()}
        with path.open("w") as log:
            done = subprocess.run([self.program, *words], env=environment, stdout=log, stderr=log,
                                  timeout=300, check=False)
        output = path.read_text()
        self.assertEqual(done.returncode, status, output)
        return output


def starts(output: str) -> dict[str, set[str]]:
    """Returns the steps in the order of their starts, each with the steps that ran at that time."""
    running: set[str] = set()
    found = {}
    for event, name in re.findall(r"\] (started|passed|FAILED|SKIPPED) (\w+):", output):
        if event == "started":
            found[name] = set(running)
            running.add(name)
        else:
            running.discard(name)
    return found


def planned(output: str) -> dict[str, str]:
    """Returns the steps in the output of `--plan`, each with its needs."""
    return dict(re.findall(r"(?m)^(\w+) +\w+ +\d+s +(\S+)", output))
