"""The order of steps, their outcomes, and the report."""

import re
from pathlib import Path

from fakes import RunnerTest, starts

HANG = "sleep 600 & echo $! >pid"


class Order(RunnerTest):
    def test_the_longest_step_starts_first_whatever_its_kind(self) -> None:
        self.declare("fake short alone 9", "fake long alone 100", "fake medium shared 20")

        self.assertEqual(list(starts(self.execute())), ["long", "medium", "short"])

    def test_a_step_waits_for_the_prerequisites_that_are_selected(self) -> None:
        self.declare("fake user shared 9 'test -f made'", "fake maker shared 1 'touch made'",
                     "after user maker")

        self.assertEqual(starts(self.execute()), {"maker": set(), "user": set()})
        self.assertEqual(list(starts(self.execute("user"))), ["user"])

    def test_builds_come_first_and_overlap_only_with_installs(self) -> None:
        self.declare("fake end last 9", "fake lint idle 8", "fake one build 3", "fake two build 2",
                     "fake fetch install 1")

        beside = starts(self.execute())

        self.assertEqual(list(beside), ["one", "fetch", "two", "lint", "end"])
        self.assertEqual(beside["fetch"], {"one"})
        self.assertNotIn("one", beside["two"])
        self.assertEqual(beside["lint"] | beside["end"], set())

    def test_shared_steps_overlap_up_to_the_limit_but_not_with_an_alone_step(self) -> None:
        self.declare("fake a shared 9 'await test -f done'", "fake nodes alone 8",
                     "fake b shared 7", "fake c shared 6 'touch done'")

        beside = starts(self.execute(JOBS=2))

        self.assertEqual(beside, {"a": set(), "b": {"a"}, "c": {"a"}, "nodes": set()})

    def test_one_idle_step_runs_beside_brokers_at_the_lowest_priority(self) -> None:
        self.declare("fake a idle 9 'await test -s priority'", "fake b idle 8 'nice >priority'",
                     "fake nodes alone 1")

        beside = starts(self.execute())

        self.assertEqual(beside, {"a": set(), "nodes": {"a"}, "b": {"a"}})
        self.assertEqual((self.folder / "priority").read_text(), "19\n")


class Outcomes(RunnerTest):
    def assert_sleep_has_ended(self) -> None:
        pid = int((self.folder / "pid").read_text())
        try:
            self.assertNotRegex(Path(f"/proc/{pid}/stat").read_text(), r"\(sleep\) [^ZX]")
        except (FileNotFoundError, ProcessLookupError):
            pass

    def test_the_last_line_counts_the_outcomes(self) -> None:
        self.declare("fake bad shared 9 'echo the cause; false'", "fake good shared 1",
                     "fake unexplained shared 1 'return 77'",
                     "fake lacking shared 1 true default absent", "after good lacking")

        output = self.execute(status=1)

        self.assertIn("--- bad ended with:\nthe cause\n", output)
        self.assertEqual(output.splitlines()[-1], "1 passed, 2 failed, 1 skipped")

    def test_a_missing_program_fails_the_run_only_for_root(self) -> None:
        self.declare("fake good shared 1", "fake lacking shared 1 true default absent")

        self.assertIn("needs absent", self.execute())
        self.assertIn("missing: absent", self.execute(status=1, FAKE_ROOT=1))

    def test_a_failure_stops_only_the_steps_that_depend_on_it(self) -> None:
        self.declare("fake a install 1 false", "fake b shared 2", "fake c shared 3",
                     "fake other shared 1", "after b a", "after c b")

        output = self.execute(status=1)

        self.assertEqual(list(starts(output)), ["a", "other"])
        self.assertIn("1 passed, 3 failed", output)

    def test_no_test_runs_after_a_failed_build(self) -> None:
        self.declare("fake compile build 1 false", "fake nodes alone 1")

        self.assertIn("not run: compile failed", self.execute(status=1))

    def test_a_cycle_of_prerequisites_fails_and_does_not_hang(self) -> None:
        self.declare("fake a idle 1", "fake b idle 1", "fake c idle 1", "after a b", "after b a")

        self.assertIn("1 passed, 2 failed", self.execute(status=1))

    def test_a_timeout_fails_the_step(self) -> None:
        self.declare("fake hung alone 1 'sleep 600; true'")

        output = self.execute(status=1, STEP_SECONDS=1)

        self.assertIn("stopped after 1 s", output)
        self.assertIn("0 passed, 1 failed", output)

    def test_a_step_leaves_no_process_behind(self) -> None:
        self.declare(f"fake careless alone 1 '{HANG}'")

        self.execute()

        self.assert_sleep_has_ended()

    def test_sigterm_stops_the_steps_and_removes_their_directories(self) -> None:
        self.declare("export MAIN=${MAIN:-$$}", f"fake hung alone 1 '{HANG}; kill $MAIN; wait'")

        self.execute(status=130)

        self.assert_sleep_has_ended()
        self.assertEqual(list(self.folder.glob("thalweg-tests.*")), [])

    def test_a_wrong_declaration_is_refused(self) -> None:
        for line in ["fake b typo 1", "fake b idle 1 true typo", "after a typo", "after typo a",
                     "on_change src typo", "step typo ci 1 idle - text"]:
            self.declare("fake a idle 1", line)

            self.assertIn("typo", self.execute(status=2))


class Progress(RunnerTest):
    def test_a_log_file_shows_a_build_while_it_runs(self) -> None:
        checks = "await grep -q Compiling output; await grep -q running.slow output"
        self.declare(f"fake slow build 1 'echo Compiling; {checks}'", "fake other idle 1")

        self.assertRegex(self.execute(PROGRESS_SECONDS=1), r"^\[\d+:\d\d 0/2\] started slow")

    def test_each_step_has_its_own_cpu_time(self) -> None:
        self.declare("fake busy alone 9 '! (ulimit -t 2; while true; do true; done)'",
                     "fake lazy alone 1")

        rows = re.findall(r"(?m)^passed +\w+ +(\d+)s +(\d+)s", self.execute())

        (busy_wall, busy_cpu), (_, lazy_cpu) = rows
        self.assertGreater(int(busy_wall), 0)
        self.assertGreater(int(busy_cpu), int(lazy_cpu))
