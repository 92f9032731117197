"""Checks how waits fail, which the tests with healthy nodes never show."""

import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest.mock import Mock, patch

from . import Cluster, free_port, running, wait_for


class Harness(unittest.TestCase):
    def test_a_wait_returns_the_first_true_result(self) -> None:
        condition = Mock(side_effect=[None, OSError(), 0, "found"])

        self.assertEqual(wait_for("it", condition, retried=(OSError,)), "found")

    def test_an_unexpected_error_ends_a_wait(self) -> None:
        with self.assertRaises(KeyError):
            wait_for("it", Mock(side_effect=KeyError()), retried=(OSError,))

    def test_a_timeout_names_the_condition_and_the_last_state(self) -> None:
        refused = Mock(side_effect=OSError("refused"))
        with self.assertRaisesRegex(AssertionError, "a leader; last seen: refused"):
            wait_for("a leader", refused, timeout_s=0, retried=(OSError,))
        with self.assertRaisesRegex(AssertionError, "last seen: no quorum"):
            wait_for("a leader", lambda: False, timeout_s=0, describe=lambda: "no quorum")

    def test_a_node_that_ends_fails_a_wait(self) -> None:
        with (tempfile.TemporaryDirectory() as folder, Cluster("false", folder, 1) as cluster,
              self.assertRaisesRegex(AssertionError, "node 1 ended by itself, with status 1")):
            cluster.await_healthy()

    def test_a_process_ends_with_a_block_that_fails(self) -> None:
        with self.assertRaises(KeyError), running(["sleep", "600"], "/dev/null") as process:
            raise KeyError

        self.assertEqual(process.returncode, -signal.SIGKILL)

    def test_a_port_is_returned_only_once(self) -> None:
        with patch("random.SystemRandom.randrange", return_value=19_000):
            self.assertNotEqual(free_port(), free_port())

    def test_another_process_cannot_reserve_a_returned_port(self) -> None:
        port = free_port()
        script = f"from harness.processes import reserve_port; print(reserve_port({port}))"

        printed = subprocess.check_output([sys.executable, "-B", "-c", script], text=True,
                                          cwd=Path(__file__).parents[1])

        self.assertEqual(printed, "False\n")
