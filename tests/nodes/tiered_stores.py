"""A node tiers to a store other than S3, reads and deletes there, and a restore reads it back.

    tiered_stores.py THALWEG FOLDER azurite|gcs_client PROGRAM

`azurite` uses Microsoft's emulator. `gcs_client` runs the client for gs:// against MinIO, which has
the same XML requests, without a login. It says nothing about Google's servers or credentials.
"""

import base64
import contextlib
import hmac
import http.client
import json
import sys
from collections.abc import Iterator
from email.utils import formatdate

from harness import assert_running, free_port, running, wait_for
from tiered_harness import (
    BUCKET,
    OPTION,
    PREFIX,
    SECRET_KEY,
    Minio,
    TieredCluster,
    clean_environment,
    overrides,
)

URL = "remote.log.storage.url"
ACCOUNT = "dummy"
ACCOUNT_KEY = base64.b64encode(SECRET_KEY.encode()).decode()
LINES = "".join(f"{number} {'x' * 1_000}\n" for number in range(5_000))


def create_container(address: str) -> bool:
    """Sends Azure's Create Container, signed with the account's key."""
    path = f"/{ACCOUNT}/{BUCKET}"
    headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
    lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
    signed = "PUT" + "\n" * 12 + f"{lines}/{ACCOUNT}{path}\nrestype:container"
    signature = base64.b64encode(hmac.digest(SECRET_KEY.encode(), signed.encode(), "sha256"))
    headers["authorization"] = f"SharedKey {ACCOUNT}:{signature.decode()}"
    with contextlib.closing(http.client.HTTPConnection(address, timeout=30)) as link:
        link.request("PUT", f"{path}?restype=container", b"", headers)
        response = link.getresponse()
        assert response.status == 201, response.read()
    return True


@contextlib.contextmanager
def azurite(program: str, folder: str) -> Iterator[dict[str, str]]:
    port = free_port()
    command = [program, "--blobHost", "127.0.0.1", "--blobPort", str(port), "--location",
               f"{folder}/azurite", "--disableTelemetry", "--silent"]
    environment = clean_environment() | {"AZURITE_ACCOUNTS": f"{ACCOUNT}:{ACCOUNT_KEY}"}
    with running(command, f"{folder}/azurite.log", env=environment) as process:
        wait_for("Azurite serves", lambda: create_container(f"127.0.0.1:{port}"),
                 retried=(OSError,), check=lambda: assert_running("Azurite", process))
        yield {URL: f"az://{BUCKET}/{PREFIX}", f"{OPTION}account_name": ACCOUNT,
               f"{OPTION}account_key": ACCOUNT_KEY,
               f"{OPTION}endpoint": f"http://127.0.0.1:{port}/{ACCOUNT}"}


@contextlib.contextmanager
def gcs_client(program: str, folder: str) -> Iterator[dict[str, str]]:
    with Minio(program, folder) as store:
        rule = {"Effect": "Allow", "Principal": "*", "Action": "s3:*",
                "Resource": [f"arn:aws:s3:::{BUCKET}", f"arn:aws:s3:::{BUCKET}/*"]}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [rule]}).encode()
        assert store.request("PUT", f"/{BUCKET}", "policy=", policy)[0] == 204
        yield {URL: f"gs://{BUCKET}/{PREFIX}", f"{OPTION}skip_signature": "true",
               f"{OPTION}bearer_token": "dummy", f"{OPTION}endpoint": f"http://{store.address}"}


def check(node: TieredCluster) -> None:
    def read(topic: str) -> str:
        return node.run("consume", topic, "--from-beginning", "--until-end")

    def stored_topics() -> list[str]:
        done = node.offline("tier", "list", "--config", node.config(1), "--output", "json")
        return [it["topic"] for it in json.loads(done.stdout)["topics"]]

    findings = node.doctor(1)
    assert "delete" in findings and all(it[0] == "ok" for it in findings.values()), findings
    node.create_tiered("events")
    node.run("produce", "events", stdin=LINES)
    node.until("all records move", lambda: node.local_start("events", 0) == LINES.count("\n"),
               lambda: node.status_text(node.servers))
    assert read("events") == LINES
    node.run("tier", "restore", "events", "--to", "copy", "--config", node.config(1))
    assert read("copy") == LINES
    assert stored_topics() == ["events"]
    node.run("topic", "delete", "events")
    node.until("the objects are deleted", lambda: stored_topics() == [])
    assert node.metric("thalweg_remote_errors_total") == 0
    absent = {URL: node.settings[1][URL].replace(BUCKET, "absent")}
    done = node.offline("tier", "list", "--config", node.config(1), *overrides(absent))
    assert "the bucket does not exist" in done.stderr or "access denied" in done.stderr, done


def main(thalweg: str, folder: str, kind: str, program: str) -> None:
    start = {"azurite": azurite, "gcs_client": gcs_client}[kind]
    with start(program, folder) as settings, TieredCluster(thalweg, folder, 1, settings) as node:
        node.await_ready()
        check(node)


main(*sys.argv[1:])
