"""Makes and reads the rustdoc JSON of a source tree's crates.

This calls rustc and rustdoc directly, with the third-party crates that cargo has already checked.
`cargo doc` would check those again for each tree, because it selects other features, and because
build scripts react to RUSTC_BOOTSTRAP, which the JSON output needs.
"""

import json
import os
import re
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]


def compatible(version: str) -> str:
    """Returns the part of a version or a requirement that compatible releases share."""
    numbers = re.findall(r"\d+", version)
    return ".".join(numbers[:2] if numbers[:1] == ["0"] else numbers[:1])


class Artifacts:
    """The checked crates and the build scripts' variables, from cargo's JSON messages."""

    def __init__(self, lines: Iterable[str]) -> None:
        self.by_package: dict[str, dict[str, tuple[str, Path]]] = {}
        self.directories: set[Path] = set()
        self.variables: dict[str, str] = {}
        for message in map(json.loads, lines):
            self.variables.update(message.get("env", []))
            files = [Path(it) for it in message.get("filenames", [])]
            # A crate that also has an rlib was compiled for a build script or a macro.
            if [it.suffix for it in files] == [".rmeta"]:
                package, _, version = message["package_id"].split("#")[-1].partition("@")
                versions = self.by_package.setdefault(package, {})
                versions[compatible(version)] = (message["target"]["name"], files[0])
                self.directories.add(files[0].parent)

    def find(self, dependency: Json) -> tuple[str, Path]:
        """Returns a dependency's crate name and file, if possible of the required version."""
        versions = self.by_package.get(dependency["name"])
        if not versions:
            raise SystemExit(f"cargo has not checked the dependency {dependency['name']}")
        return versions.get(compatible(dependency["req"]), versions[max(versions)])


class Tree:
    """A workspace, whose crates are compiled without features when they are first needed."""

    def __init__(self, root: Path, artifacts: Artifacts, output: Path) -> None:
        self.root, self.artifacts, self.output = root, artifacts, output
        command = ["cargo", "metadata", "--no-deps", "--offline", "--format-version=1"]
        packages = json.loads(subprocess.check_output(command, cwd=root))["packages"]
        self.packages: dict[str, Json] = {crate_name(it): it for it in packages}
        self.required_versions = {
            crate_name(it): compatible(it["req"])
            for package in packages
            for it in package["dependencies"]
        }
        self.crates: dict[str, Crate] = {}

    def crate(self, name: str) -> "Crate":
        if name not in self.crates:
            options = ["-Zunstable-options", "--output-format=json", "--document-hidden-items"]
            file = self.make(f"{name}.json", name, ["rustdoc", *options])
            self.crates[name] = Crate(self, json.loads(file.read_text()))
        return self.crates[name]

    def make(self, file_name: str, name: str, program: list[str]) -> Path:
        """Runs rustc or rustdoc on a crate, unless the file that it writes exists."""
        file = self.output / file_name
        if file.exists():
            return file
        package = self.packages[name]
        source = next(it["src_path"] for it in package["targets"] if "lib" in it["kind"])
        command = [*program, source, "--crate-type=lib", f"--crate-name={name}"]
        command += [f"--edition={package['edition']}", "--cap-lints=allow"]
        command += [f"--out-dir={self.output}"]
        command += [f"-Ldependency={it}" for it in [self.output, *self.artifacts.directories]]
        for dependency in package["dependencies"]:
            if dependency["kind"] is None and not dependency["optional"]:
                command.append(self.extern_option(dependency))
        variables = self.artifacts.variables | {
            "RUSTC_BOOTSTRAP": name,
            "CARGO_PKG_VERSION": package["version"],
            "CARGO_PKG_DESCRIPTION": package["description"] or "",
        }
        if subprocess.run(command, check=False, env=os.environ | variables).returncode:
            raise SystemExit(f"{program[0]} failed on {source}")
        return file

    def extern_option(self, dependency: Json) -> str:
        name = crate_name(dependency)
        if name in self.packages:
            file = self.make(f"lib{name}.rmeta", name, ["rustc", "--emit=metadata"])
        else:
            name, file = self.artifacts.find(dependency)
        return f"--extern={dependency['rename'] or name}={file}"


def crate_name(package: Json) -> str:
    return str(package["name"]).replace("-", "_")


class Crate:
    """The rustdoc JSON of one crate. Its ids mean nothing in another crate."""

    def __init__(self, tree: Tree, document: Json) -> None:
        self.tree = tree
        self.index: Json = document["index"]
        self.paths: Json = document["paths"]
        self.root = Item(self, str(document["root"]))
        self.ids = {(it["kind"], *it["path"]): item_id for item_id, it in self.paths.items()}

    def items(self, ids: Iterable[int]) -> list["Item"]:
        return [Item(self, str(it)) for it in ids if str(it) in self.index]

    def definition(self, item_id: int) -> "Item | None":
        """Finds an item in the crate that defines it, unless it is private or third-party."""
        summary = self.paths.get(str(item_id))
        if summary is None or summary["crate_id"] == 0:
            return next(iter(self.items([item_id])), None)
        if summary["path"][0] not in self.tree.packages:
            return None
        other = self.tree.crate(summary["path"][0])
        other_id = other.ids.get((summary["kind"], *summary["path"]), "")
        return Item(other, other_id) if other_id in other.index else None


@dataclass(frozen=True)
class Item:
    crate: Crate
    item_id: str

    def __getitem__(self, key: str) -> Any:
        return self.crate.index[self.item_id][key]

    @property
    def kind(self) -> str:
        return str(next(iter(self["inner"])))

    @property
    def details(self) -> Any:
        return self["inner"][self.kind]

    def without_alias(self) -> "Item":
        """Follows `type Old = New;`, which keeps the name of a renamed type."""
        if self.kind == "type_alias":
            match self.details["type"]:
                case {"resolved_path": {"id": target_id, "args": None}}:
                    target = self.crate.definition(target_id)
                    return target.without_alias() if target else self
        return self
