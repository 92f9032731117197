"""A Podman with storage and networks of its own, and the image built from tuning/Dockerfile.

It runs in new network, mount and PID namespaces. So it can reach no registry, the manual's ports
are free, and every process and mount ends with the test.
"""

import json
import os
import resource
import shlex
import shutil
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

from harness import TIMEOUT_S, assert_running, spawn, wait_for

SKIPPED = 77
#: The engine's hard limits are at most these, and it may not raise them, like a rootless engine.
OPEN_FILES, LOCKED_BYTES = 16_384, 8 << 20
BASE = "docker.io/library/debian:bookworm-slim"
CGROUPS = Path("/sys/fs/cgroup")
SOCKET = "/run/podman.sock"


def enter_namespaces() -> None:
    """Starts this script again in the namespaces, under an init that reaps the engine's daemons."""
    if "--inside" in sys.argv:
        sys.argv.remove("--inside")
        return
    prefix = ["prlimit", f"--nofile={hard_limit('nofile', OPEN_FILES)}",
              f"--memlock={hard_limit('memlock', LOCKED_BYTES)}",
              "setpriv", "--bounding-set=-sys_resource",
              "unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    # Keeps the containers' cgroups below ours. Version 2 allows no limits there.
    if cgroup_v1_mounts():
        prefix.append("--cgroup")
    probe = subprocess.run([*prefix, "true"], capture_output=True, text=True, check=False)
    if probe.returncode:
        print(f"no namespaces: {probe.stderr.strip()}")
        sys.exit(SKIPPED)
    os.execvp(prefix[0], [*prefix, "catatonit", "--", sys.executable, "-u", *sys.argv, "--inside"])


def hard_limit(name: str, most: int) -> int:
    _, hard = resource.getrlimit(getattr(resource, f"RLIMIT_{name.upper()}"))
    return most if hard == resource.RLIM_INFINITY else min(hard, most)


def cgroup_v1_mounts() -> dict[str, str]:
    """Returns the mount options of each hierarchy, by its path."""
    mounts = (line.split() for line in Path("/proc/mounts").read_text().splitlines())
    return {path: options for _, path, kind, options, *_ in mounts if kind == "cgroup"}


def attempt(*command: str | Path, text: str = "",
            **options: Any) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=text, capture_output=True, text=True, check=False,
                          timeout=2 * TIMEOUT_S, **options)


def run(*command: str | Path, text: str = "", **options: Any) -> str:
    """Runs a command that must succeed, and returns its standard output."""
    done = attempt(*command, text=text, **options)
    assert done.returncode == 0, f"{shlex.join(map(str, command))}:\n{done.stdout}{done.stderr}"
    return done.stdout


def podman(*arguments: str | Path, text: str = "") -> str:
    return run("podman", *arguments, text=text).strip()


def inspect(container: str) -> Any:
    return json.loads(podman("container", "inspect", container))[0]


def logs(container: str) -> str:
    done = attempt("podman", "logs", container)
    return done.stdout + done.stderr


def start(folder: Path) -> None:
    """Configures the engine, and serves Docker's API to the children of this process."""
    run("ip", "link", "set", "lo", "up")
    # Podman has locks and caches here, whatever its configuration says.
    for path in ["/run", "/dev/shm", "/var/lib/containers"]:
        os.makedirs(path, exist_ok=True)
        run("mount", "-t", "tmpfs", "none", path)
    mount_cgroups()
    configure(folder)
    service = spawn(["podman", "system", "service", "--time=0", os.environ["DOCKER_HOST"]],
                    folder / "podman.log")
    with socket.socket(socket.AF_UNIX) as client:
        wait_for("the engine's API", lambda: client.connect_ex(SOCKET) == 0,
                 check=lambda: assert_running("the engine's API", service))
    print(podman("--version"))


def mount_cgroups() -> None:
    """Shows only the hierarchies of version 1, if there are any, because crun refuses a hybrid."""
    if hierarchies := cgroup_v1_mounts():
        run("umount", "--recursive", CGROUPS)
        run("mount", "-t", "tmpfs", "none", CGROUPS)
    for path, options in hierarchies.items():
        os.makedirs(path, exist_ok=True)
        run("mount", "-t", "cgroup", "-o", options, "cgroup", path)


def configure(folder: Path) -> None:
    (folder / "storage.conf").write_text(f"""
        [storage]
        driver = "overlay"
        graphroot = "{folder}/storage"
        runroot = "/run/storage"
    """)
    # Podman's own default limits are above the hard limits.
    files, processes = hard_limit("nofile", OPEN_FILES), hard_limit("nproc", 32_768)
    (folder / "containers.conf").write_text(f"""
        [containers]
        cgroups = "disabled"
        log_driver = "k8s-file"
        default_ulimits = ["nofile={files}:{files}", "nproc={processes}:{processes}"]
        [engine]
        runtime = "crun"
        cgroup_manager = "cgroupfs"
        events_logger = "file"
        [network]
        network_backend = "netavark"
        network_config_dir = "{folder}/networks"
    """)
    (folder / "docker").mkdir()
    (folder / "docker/config.json").write_text("{}")
    os.environ.update(CONTAINERS_STORAGE_CONF=str(folder / "storage.conf"),
                      CONTAINERS_CONF=str(folder / "containers.conf"),
                      DOCKER_HOST=f"unix://{SOCKET}", DOCKER_CONFIG=str(folder / "docker"))


def build_image(command: list[str], base: Path, thalweg: Path, folder: Path) -> None:
    """Runs a `docker build` with an archive as the base image, and `thalweg` as its first stage."""
    podman("import", "--quiet", base, BASE)
    built = folder / "stage/source/target/dist"
    built.mkdir(parents=True)
    shutil.copy(thalweg, built / "thalweg")
    # Without an image for each instruction, the build takes half as long.
    podman(command[1], "--pull=never", "--layers=false", f"--build-context=build={folder}/stage",
           *command[2:])
