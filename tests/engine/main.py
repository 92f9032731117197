"""Builds the image, and runs it under Podman. From the top of the tree, as root:

    main.py BASE THALWEG FOLDER PART...

BASE is an archive of the base image. The parts are those of `PARTS`. If the machine cannot run
one, the file FOLDER/unsupported says why. Without namespaces the script exits with 77.
"""

import os
import sys
import time
from pathlib import Path

import compose
import manual
import modules
import podman
import single

PARTS = {
    "context": single.check_context,
    "plain": single.check_plain,
    "volume": single.check_volume,
    "topics": single.check_topics,
    "memory": single.check_memory,
    "compose": compose.check,
    "testcontainers": modules.check,
}


def main(base: Path, thalweg: Path, folder: Path, parts: list[str]) -> None:
    os.environ["PATH"] = f"{thalweg.parent}:{os.environ['PATH']}"
    podman.start(folder)
    podman.build_image(manual.commands("Containers")[0], base, thalweg, folder)
    for part in parts:
        started = time.monotonic()
        try:
            PARTS[part](folder)
            print(f"{part}: passed in {time.monotonic() - started:.0f} s")
        except single.Unsupported as reason:
            (folder / "unsupported").write_text(f"{part}: {reason}")
        except BaseException:
            for name in podman.podman("ps", "--all", "--format={{.Names}}").split():
                (folder / f"{name}.log").write_text(podman.logs(name))
            raise


if __name__ == "__main__":
    podman.enter_namespaces()
    base, thalweg, folder = (Path(it).absolute() for it in sys.argv[1:4])
    main(base, thalweg, folder, sys.argv[4:])
