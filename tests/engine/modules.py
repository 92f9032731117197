"""Testcontainers' Kafka modules start the image, and a client in the same language uses it.

Each program in `drivers` starts a container, prints its address, and stops it at the end of its
input. The variables TESTCONTAINERS, CLIENTS, TOOL_JARS and KAFKAJS name the folders with the
modules and the clients.
"""

import os
import subprocess
import sys
from pathlib import Path

import manual
from harness import TIMEOUT_S
from podman import podman, run

DRIVERS = "tests/engine/drivers"
JAVA = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-cp"]
SETTINGS = {
    # Ryuk, which removes containers that a test has left, is an image that must be pulled.
    "TESTCONTAINERS_RYUK_DISABLED": "true",
    # If the tests themselves run in a container, the modules look for the engine outside of it.
    "TESTCONTAINERS_HOST_OVERRIDE": "localhost",
    "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
}


def check(folder: Path) -> None:
    modules, clients, jars, kafkajs = map(os.environ.__getitem__,
                                          ["TESTCONTAINERS", "CLIENTS", "TOOL_JARS", "KAFKAJS"])
    os.environ.update(SETTINGS, PYTHONPATH=f"{modules}/python",
                      NODE_PATH=f"{modules}/node/node_modules:{kafkajs}/node_modules")
    podman(*manual.quoted("Testcontainers", "docker tag")[1:])
    python = [sys.executable, f"{DRIVERS}/start.py"]

    check_module(folder / "java.log", [*JAVA, f"{modules}/java/*", f"{DRIVERS}/Start.java"],
                 [*JAVA, f"{clients}/java:{jars}/*", "Client"])
    check_module(folder / "go.log", [f"{clients}/go/testcontainers"], [f"{clients}/go/franz"])
    check_module(folder / "python.log", python, [sys.executable, "tests/clients/kafka_python.py"])
    check_module(folder / "python-kraft.log", [*python, "kraft"],
                 [sys.executable, "tests/clients/aio.py"])
    check_module(folder / "node.log", ["node", f"{DRIVERS}/start.js"],
                 ["node", "tests/clients/kafkajs/client.js"])


def check_module(log: Path, driver: list[str], client: list[str]) -> None:
    with log.open("w") as errors:
        process = subprocess.Popen(driver, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                   stderr=errors, text=True)
    assert process.stdout
    address = process.stdout.readline().strip()
    assert address, f"{log.stem}: the module has started no container"

    run(*client, address, "topics", "produce", "consume")

    process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 0, f"{log.stem}: the module has not stopped its container"
    assert not podman("ps", "--quiet"), f"{log.stem}: a container is left"
    print(f"{log.stem}: the module's container has served a client at {address}")
