"""Compares the speed of one node, and of three, with that of an earlier release, in one run.

    beside_release.py THALWEG LOADGEN EARLIER FOLDER [OPTION...]

EARLIER must be optimised, unlike the program that the step `upgrade` builds. The options replace
the default ones of `loadgen versus`, which alternates between the two versions.
"""

import subprocess
import sys
import tempfile

from resizing import ResizedCluster

OPTIONS = ["--repeats", "5", "--seconds", "2", "--warm-up", "1"]
#: The number of nodes, their options, and the presets. Three nodes must not pin their threads.
RUNS = [(1, [], ["two-million", "batch-1k"]),
        (3, ["--cores", "8", "--shards", "1"], ["two-million-3", "batch-1k"])]


class Measured(ResizedCluster):
    mode = ("--cache-bytes", "512MiB")

    def described(self):
        """The cluster as `loadgen versus` takes it."""
        pids = ",".join(f"pid={process.pid}" for process in self.processes.values())
        return f"{self.members()},{pids},data={self.folder}"


def main(thalweg, loadgen, earlier, folder, *options):
    for count, flags, presets in RUNS:
        with (tempfile.TemporaryDirectory(dir=folder) as new_folder,
              tempfile.TemporaryDirectory(dir=folder) as old_folder,
              Measured(thalweg, new_folder, count, flags) as new):
            # The ports of the second cluster are chosen when those of the first are taken.
            new.await_started()
            with Measured(earlier, old_folder, count, flags) as old:
                old.await_started()
                for preset in presets:
                    print(f"\n=== nodes: {count}, {preset}", flush=True)
                    subprocess.run(
                        [loadgen, "versus", "--preset", preset, "--replicas", str(count),
                         "--self", new.described(), "--against", f"earlier={old.described()}",
                         "--kafka-warm-up", "1", "--data-dir", folder, *(options or OPTIONS)],
                        check=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
