"""Runs the commands of `thalweg mirror` between two clusters."""

import contextlib
import re
import signal
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Self

from harness import TIMEOUT_S, spawn
from mirror_sides import eventually

EXIT_TRY_AGAIN = 75


class Background:
    """A command that runs until it gets a signal. Its output is appended to a file."""

    def __init__(self, line: Sequence[str], log: str) -> None:
        self.line, self.log = line, Path(log)
        self.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def start(self) -> None:
        self.first_byte = self.log.stat().st_size if self.log.exists() else 0
        self.process = spawn(self.line, self.log)

    def output(self) -> str:
        """Returns what it has printed since its last start."""
        return self.log.read_bytes()[self.first_byte:].decode()

    def assert_alive(self) -> None:
        assert self.process.poll() is None, f"ended with {self.process.returncode}: {self.output()}"

    def await_output(self, pattern: str) -> str:
        """Returns the first line that matches."""
        def find() -> str | None:
            lines = (it for it in self.output().splitlines() if re.search(pattern, it))
            if (line := next(lines, None)) is None:
                self.assert_alive()
            return line
        return eventually(f"{self.log.name} has {pattern!r}", find)

    def kill(self) -> None:
        self.assert_alive()
        self.__exit__()

    def stop(self) -> None:
        self.assert_alive()
        self.process.send_signal(signal.SIGTERM)
        assert self.process.wait(TIMEOUT_S) == 0, f"{self.process.returncode}: {self.output()}"
        assert self.output().count("\n") < 1_000, f"{self.log.name} repeats its messages"


class Mirror:
    """`flags` are added to every command, and `selection` to those that select topics."""

    def __init__(self, thalweg: str, folder: str, source: str, target: str,
                 flags: Sequence[str] = (), selection: Sequence[str] = ()) -> None:
        self.thalweg, self.folder, self.selection = thalweg, folder, selection
        self.source_flags, self.flags = ["--from", source], ["--to", target, *flags]

    def line(self, verb: str, *words: str, has_source: bool = True) -> list[str]:
        return [self.thalweg, "mirror", verb, *(self.source_flags if has_source else []),
                *self.flags, *(self.selection if verb in ("check", "run") else []), *words]

    def attempt(self, verb: str, *words: str, has_source: bool = True) -> tuple[int, str]:
        """Returns the exit code, and all output."""
        done = subprocess.run(self.line(verb, *words, has_source=has_source), text=True,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, check=False, timeout=2 * TIMEOUT_S)
        with open(f"{self.folder}/commands.log", "a", encoding="utf-8") as log:
            log.write(f"$ mirror {verb} {' '.join(words)}\n{done.stdout}[{done.returncode}]\n")
        return done.returncode, done.stdout

    def succeeds(self, verb: str, *words: str, has_source: bool = True) -> str:
        code, output = self.attempt(verb, *words, has_source=has_source)
        assert code == 0, f"mirror {verb} {words} exited with {code}: {output}"
        return output

    def fails(self, reason: str, verb: str, *words: str) -> str:
        """Checks that a command refuses, with a message that matches `reason`."""
        code, output = self.attempt(verb, *words)
        assert code in (1, EXIT_TRY_AGAIN), f"mirror {verb} {words} exited with {code}: {output}"
        assert re.search(reason, output), f"mirror {verb} {words} lacks {reason!r}: {output}"
        return output

    def copy(self, *words: str) -> str:
        return self.succeeds("run", "--until-caught-up", *words)

    def await_no_lag(self) -> None:
        eventually("`status --check` passes", lambda: self.attempt("status", "--check")[0] == 0)

    @contextlib.contextmanager
    def running(self, *words: str) -> Iterator[Background]:
        """Runs `mirror run` during the block. It must last that long, and then stop cleanly."""
        with Background(self.line("run", *words), f"{self.folder}/mirror.log") as process:
            yield process
            process.stop()
