"""The folders behind the volumes of a pod: claims, their snapshots, ConfigMaps and Secrets."""

import base64
import os
import subprocess
from pathlib import Path

from api_server import ApiServer, Object
from containers import USER
from machines import run


def create_folder(folder: Path) -> None:
    """As with `fsGroup`, root owns the folder and the group has access."""
    folder.mkdir(exist_ok=True)
    os.chown(folder, 0, USER)
    folder.chmod(0o2775)


def copy(source: Path, target: Path) -> None:
    subprocess.run(["cp", "--archive", "--sparse=always", source, target], check=True)


def claim_folder(api: ApiServer, name: str) -> Path | None:
    """Provisions a claim's volume, unless the claim is missing or is being deleted.

    A claim that is created again gets a new folder. Only a size in Mi is enforced.
    """
    claim = api.get(f"persistentvolumeclaims/{name}")
    if not claim or "deletionTimestamp" in claim["metadata"]:
        return None
    folder = api.folder / f"claim-{claim['metadata']['uid']}"
    if folder.exists():
        return folder
    if source := claim["spec"].get("dataSource"):
        copy(api.folder / f"snapshot-{source['name']}", folder)
        return folder
    folder.mkdir()
    size = claim["spec"]["resources"]["requests"]["storage"]
    if size.endswith("Mi"):
        run(f"mount -t tmpfs -o size={size.removesuffix('i')} none {folder}")
    create_folder(folder)
    (folder / "lost+found").mkdir(0o700)
    return folder


def take_snapshot(api: ApiServer, name: str) -> Object:
    """Copies a claim's volume, and returns a claim of the same name that restores the copy."""
    folder = claim_folder(api, name)
    assert folder, name
    copy(folder, api.folder / f"snapshot-{name}")
    source = {"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": name}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
            "spec": api.get(f"persistentvolumeclaims/{name}")["spec"] | {"dataSource": source}}


def write_files(api: ApiServer, volume: Object, folder: Path) -> None:
    """Writes the keys of a ConfigMap or Secret. The files of a deleted one stay as they are."""
    if mounted := volume.get("secret"):
        data = api.get(f"secrets/{mounted['secretName']}").get("data", {})
        contents = {key: base64.b64decode(text) for key, text in data.items()}
    else:
        mounted = volume["configMap"]
        data = api.get(f"configmaps/{mounted['name']}").get("data", {})
        contents = {key: text.encode() for key, text in data.items()}
    if not contents:
        return
    create_folder(folder)
    paths = {it["key"]: it["path"] for it in mounted.get("items", [])} or {it: it for it in data}
    # The kubelet replaces all files at once. In this order, join-node is there before maintenance.
    for key, path in sorted(paths.items()):
        file, new = folder / path, folder / ".new"
        if not file.exists() or file.read_bytes() != contents[key]:
            new.write_bytes(contents[key])
            new.chmod(mounted["defaultMode"])
            new.rename(file)
