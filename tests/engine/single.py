"""The manual's `docker run` commands, and what a build copies."""

import contextlib
import os
import re
import shutil
import uuid
from collections.abc import Iterator
from pathlib import Path

import manual
from confluent_kafka.admin import AdminClient, ConfigResource
from harness import TIMEOUT_S, assert_running, running, wait_for
from podman import BASE, CGROUPS, attempt, inspect, podman, run

NAME = "broker"
MIB = 1 << 20


class Unsupported(Exception):
    """The machine cannot run a part."""


def documented(word: str) -> list[str]:
    """Returns the options and the image of the first `docker run` that has the word."""
    runs = (it[2:] for it in manual.commands("Containers") if it[:2] == ["docker", "run"])
    return next(it for it in runs if word in it)


@contextlib.contextmanager
def broker(folder: Path, arguments: list[str]) -> Iterator[str]:
    """Runs a container in the foreground, and yields its banner. It must then stop cleanly."""
    log = folder / "run.log"
    log.write_text("")
    with running(["podman", "run", "--name", NAME, *arguments], log) as process:
        wait_for("the banner", lambda: "Kafka Server started" in log.read_text(),
                 check=lambda: assert_running("the container", process))
        yield log.read_text()
        podman("stop", NAME)
        assert process.wait(TIMEOUT_S) == 0, f"the container exited with {process.returncode}"
    podman("rm", NAME)


def client(arguments: str, text: str = "") -> str:
    """Runs a command of Thalweg on the host, which reaches the published port by default."""
    return run("thalweg", *arguments.split(), text=text)


def read(topic: str) -> str:
    return client(f"consume {topic} --from-beginning --until-end")


def check_context(folder: Path) -> None:
    """Checks that neither a build nor git takes the files of `secure init`, at any depth."""
    tree = folder / "tree"
    (tree / "tuning").mkdir(parents=True)
    kept = [".dockerignore", ".gitignore"]
    for name in kept:
        shutil.copy(name, tree)
    for place in tree, tree / "tuning":
        run("thalweg", "secure", "init", "--hosts", "localhost", cwd=place)
        # A copy of the files may lack the folder's own rule.
        (place / "thalweg-secure/.gitignore").unlink()
    (folder / "Copying").write_text(f"FROM {BASE}\nCOPY . /source\n")

    podman("build", "--pull=never", "-f", folder / "Copying", "-t", "copied", tree)
    run("git", "init", cwd=tree)

    copied = podman("run", "--rm", "copied", "find", "/source", "-type", "f", "-printf", "%P\\n")
    assert sorted(copied.split()) == kept, copied
    assert run("git", "ls-files", "--others", "--exclude-standard", cwd=tree).split() == kept


def check_plain(folder: Path) -> None:
    with broker(folder, documented("-p")) as banner:
        client("produce orders", "one\ntwo\n")

        assert read("orders") == "one\ntwo\n"
        _, *listing = manual.quoted("Containers", "docker exec")
        assert "orders" in podman(*(NAME if it == "NAME" else it for it in listing))
        # The engine's own profile blocks io_uring, and the log has the remedy.
        assert re.search("driver +threads", banner), banner
        assert "--security-opt seccomp=tuning/seccomp.json" in banner, banner

    # All commands have run where a larger limit of open files would fail them.
    refused = attempt("podman", "run", "--rm", "--ulimit", "nofile=65536", BASE, "true")
    assert "RLIMIT_NOFILE" in refused.stderr, refused


def check_volume(folder: Path) -> None:
    """Checks that records outlive a stop, a kill and the container."""
    arguments = documented("-v")
    with broker(folder, arguments) as banner:
        assert re.search("driver +io_uring", banner), banner
        client("produce orders --partition 0", "before the stop\n")

    podman("run", "--detach", "--name", NAME, *arguments)
    wait_for("the broker", lambda: client("topic list"), retried=(AssertionError,))
    client("produce orders --partition 0", "before the kill\n")
    podman("kill", NAME)
    assert podman("wait", NAME) == "137"
    podman("start", NAME)
    wait_for("the broker", lambda: client("topic list"), retried=(AssertionError,))
    client("produce orders --partition 0", "after the restart\n")
    podman("rm", "--force", NAME)

    with broker(folder, arguments):
        assert read("orders") == "before the stop\nbefore the kill\nafter the restart\n"
    podman("volume", "rm", "thalweg-data")

    # A Compose file for Confluent's or Bitnami's image mounts its volume elsewhere.
    for path in "/var/lib/kafka/data", "/bitnami":
        arguments = ["-v", f"other:{path}", *documented("-p")]
        with broker(folder, arguments):
            client("produce orders", f"{path}\n")
        with broker(folder, arguments):
            assert read("orders") == f"{path}\n"
        podman("volume", "rm", "other")


def describe(topic: str) -> tuple[int, int, str]:
    """Returns a topic's partitions, replicas and cleanup policy, as librdkafka gets them."""
    admin = AdminClient({"bootstrap.servers": "127.0.0.1:9092"})
    # A request for all topics creates none.
    partitions = admin.list_topics(timeout=TIMEOUT_S).topics[topic].partitions
    [configs] = admin.describe_configs([ConfigResource("topic", topic)]).values()
    policy = configs.result(TIMEOUT_S)["cleanup.policy"].value
    return len(partitions), len(partitions[0].replicas), policy


def check_topics(folder: Path) -> None:
    """Checks that KAFKA_CREATE_TOPICS creates topics, changes none, and refuses a bad entry."""
    volume = ["-v", "declared:/data"]
    with broker(folder, [*volume, *documented("-e")]):
        assert describe("orders") == (6, 1, "delete")
        assert describe("prices") == (1, 1, "compact")

    # The start script also takes variables as arguments.
    script = ["/etc/kafka/docker/run", "KAFKA_CREATE_TOPICS=orders:2:1:compact, audit:3:1"]
    with broker(folder, [*volume, *documented("-p"), *script]):
        assert describe("orders") == (6, 1, "delete")
        assert describe("audit") == (3, 1, "delete")

    refused = attempt("podman", "run", "--rm", "-e", "KAFKA_CREATE_TOPICS=orders:six:1", "thalweg")
    assert refused.returncode and "KAFKA_CREATE_TOPICS" in refused.stderr, refused
    assert "orders:six:1" in refused.stderr, refused
    podman("volume", "rm", "declared")


@contextlib.contextmanager
def cgroups() -> Iterator[list[str]]:
    """Yields the options that give a container a cgroup, and removes what the engine leaves."""
    parent = f"thalweg-test-{uuid.uuid4().hex}"
    try:
        yield ["--cgroups=no-conmon", f"--cgroup-parent=/{parent}"]
    finally:
        attempt("podman", "rm", "--force", "--time=0", NAME)
        for top in [CGROUPS / parent, *CGROUPS.glob(f"*/{parent}")]:
            for path, _, _ in os.walk(top, topdown=False):
                with contextlib.suppress(OSError):
                    os.rmdir(path)


def check_memory(folder: Path) -> None:
    """Checks that a broker fits into `--memory`, and refuses a limit that is too small."""
    _, limit = option = manual.quoted("Containers", "--memory")
    limit_mib = int(limit.removesuffix("m"))
    records = ("x" * 1023 + "\n") * 1024 * limit_mib
    with cgroups() as options:
        # The file of version 2, or that of version 1.
        probe = attempt("podman", "run", "--rm", *options, *option, BASE, "sh", "-c",
                        f"cd {CGROUPS}; cat memory.max || cat memory/memory.limit_in_bytes")
        if probe.stdout.strip() != str(limit_mib * MIB):
            raise Unsupported(f"the engine cannot limit memory: {probe.stderr.strip()}")

        with broker(folder, [*options, *option, *documented("-v")]) as banner:
            cache = re.search(r"cache +([\d.]+) MiB", banner)
            assert cache and float(cache[1]) < limit_mib / 2, banner
            for _ in range(2):
                client("produce large --partition 0", records)
            assert len(read("large")) == 2 * len(records)
            assert not inspect(NAME)["State"]["OOMKilled"]
        podman("volume", "rm", "thalweg-data")

        refused = attempt("podman", "run", "--rm", *options, "--memory=128m", *documented("-p"))
        assert refused.returncode and "docker run --memory" in refused.stderr, refused
