"""Which steps a run has: by tier, by rotation and by the changed paths."""

import subprocess

from fakes import ROOT, RunnerTest, planned


class RepositoryTest(RunnerTest):
    def setUp(self) -> None:
        super().setUp()
        self.environment |= {"GIT_DIR": f"{self.folder}/.git", "ROTATING_PART": "0"}
        self.git("init")
        self.git("config", "core.worktree", str(self.folder))
        self.commit("first", hour=0)

    def git(self, *words: str) -> None:
        subprocess.run(["git", "-c", "user.name=test", "-c", "user.email=test@localhost", *words],
                       cwd=self.folder, env=self.environment, check=True, capture_output=True)

    def commit(self, path: str, hour: int = 100) -> None:
        file = self.folder / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(path)
        self.environment["GIT_COMMITTER_DATE"] = f"{1_700_000_000 + 3600 * hour} +0000"
        self.git("add", path)
        self.git("commit", "-m", path)

    def plan(self, **settings: object) -> set[str]:
        return set(planned(self.execute("--ci", "--plan", status=0, **settings)))


class FakeSteps(RepositoryTest):
    def setUp(self) -> None:
        super().setUp()
        self.declare("fake always shared 1 'test ! -f broken' ci",
                     "fake build_release build 1 true long",
                     "fake disk shared 100 true rotating", "fake net shared 200 true rotating",
                     "fake speed shared 50 true rotating release",
                     "on_change disk disk", "on_change 'tls net' net", "on_change hot speed")

    def test_the_number_of_commits_selects_the_part(self) -> None:
        self.assertEqual(self.plan(ROTATING_PART="", CHANGED_SINCE="HEAD"),
                         {"always", "speed", "build_release"})
        self.commit("second")
        self.assertEqual(self.plan(ROTATING_PART=""), {"always", "disk", "net"})

    def test_all_recent_commits_count_unless_a_base_is_given(self) -> None:
        self.commit("hot/old", hour=87)
        self.commit("disk/recent", hour=89)
        self.commit("net/newest", hour=100)

        self.assertEqual(self.plan(), {"always", "disk", "net"})
        self.assertEqual(self.plan(CHANGED_SINCE="HEAD~"), {"always", "net"})

    def test_only_a_whole_run_that_passes_moves_the_base(self) -> None:
        self.commit("disk/file")
        self.execute("--ci", "always")
        self.execute("--ci", CHANGED_SINCE="HEAD")
        (self.folder / "broken").touch()
        self.execute("--ci", status=1)
        self.assertEqual(self.plan(), {"always", "disk"})

        (self.folder / "broken").unlink()
        self.execute("--ci")
        self.commit("net/file")

        self.assertEqual(self.plan(), {"always", "net"})

    def test_a_commit_that_passed_on_another_branch_is_no_base(self) -> None:
        self.commit("disk/file")
        self.execute("--ci")
        self.git("commit", "--amend", "-m", "another")

        self.assertEqual(self.plan(), {"always", "disk"})

    def test_without_a_history_all_paths_count_as_changed(self) -> None:
        everything = {"always", "disk", "net", "speed", "build_release"}

        self.assertEqual(self.plan(), everything)
        self.assertEqual(self.plan(GIT_DIR=self.folder / "none"), everything)

    def test_steps_beyond_the_budget_are_named_above_the_count(self) -> None:
        output = self.execute("--ci", CHANGED_SECONDS=250)

        self.assertIn("left out for lack of time: net\n4 passed", output)

    def test_a_wide_change_adds_no_release_build(self) -> None:
        self.assertEqual(self.plan(WIDE_SECONDS=349), {"always", "disk", "net"})

    def test_a_wrong_base_part_or_name_is_refused(self) -> None:
        self.assertIn("not a commit", self.execute("--ci", status=2, CHANGED_SINCE="typo"))
        self.assertIn("1 to 2", self.execute("--ci", status=2, ROTATING_PART=3))
        self.assertIn("no step or group", self.execute("typo", status=2))


class RealSteps(RepositoryTest):
    program = ROOT / "tests/run"

    def test_a_change_of_the_journal_runs_its_three_steps(self) -> None:
        self.commit("src/journal/lib.rs")

        added = self.plan() - self.plan(CHANGED_SINCE="HEAD")

        self.assertEqual(added, {"relaxed", "memory_cap", "instructions", "build_release"})

    def test_a_change_of_everything_prefers_durability_and_adds_no_build(self) -> None:
        self.assertEqual(self.plan() & {"relaxed", "build_release", "glommio"}, {"relaxed"})

    def test_the_default_tier_needs_neither_root_nor_a_jvm(self) -> None:
        steps = planned(self.execute("--plan"))

        self.assertIn("build", steps)
        self.assertNotIn("packages", steps)
        self.assertNotRegex(" ".join(steps.values()), "root|java|mvn")

    def test_each_rule_names_paths_that_exist(self) -> None:
        script = 'on_change() { echo "$1"; }; source tests/steps/paths.sh'
        paths = subprocess.check_output(["bash", "-c", script], cwd=ROOT, text=True).split()

        self.assertIn("src/journal", paths)
        self.assertEqual([it for it in paths if not any(ROOT.glob(it))], [])
