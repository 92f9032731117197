"""Compares two small libraries, which have a module for each kind of change.

The real rustdoc reads them, so these tests also fail if a toolchain changes the JSON format.
"""

import json
import subprocess
import tempfile
import unittest
from pathlib import Path

from compare import violations
from rustdoc import Artifacts, Tree

STRUCT = "pub struct S { pub a: u8 }"
ENUM = "pub enum E { A { a: u8 } }"
OPEN = "#[non_exhaustive] "

# The released source, the current source, and what the report must say.
BREAKS = {
    "removed": ("pub fn f() {}", "fn f() {}", "f: lost: function"),
    "hidden": ("#[doc(hidden)] pub fn f() {}", "", "f: lost: function"),
    "method": (STRUCT + "impl S { pub fn f() {} }", STRUCT, "S::f: lost: function"),
    "second_path": (STRUCT + "pub use self::S as T;", STRUCT, "T: lost: struct"),
    "parameter": ("pub fn f(a: &[u8]) {}", "pub fn f(a: &[i8]) {}", "f: changed: function"),
    "mutable": ("pub fn f(a: &u8) {}", "pub fn f(a: &mut u8) {}", "f: changed: function"),
    "result": ("pub fn f() {}", "pub fn f() -> u8 { 0 }", "f: changed: function"),
    "bound": ("pub fn f<T>() {}", "pub fn f<T: Send>() {}", "f: changed: function"),
    "not_const": ("pub const fn f() {}", "pub fn f() {}", "f: lost: use in constants"),
    "constant": ("pub const C: u8 = 0;", "pub const C: i8 = 0;", "C: changed: constant"),
    "field_type": (STRUCT, "pub struct S { pub a: i8 }", "S::a: changed: field"),
    "public_field": (STRUCT, "pub struct S { pub a: u8, pub b: u8 }", "S: changed: fields"),
    "private_field": (STRUCT, "pub struct S { pub a: u8, b: u8 }", "S: lost: fields"),
    "tuple_field": ("pub struct S(pub u8);", "pub struct S(pub u8, u8);", "S: lost: fields"),
    "opened": (STRUCT, OPEN + STRUCT, "S: lost: fields"),
    "variant": (ENUM, "pub enum E { A { a: u8 }, B }", "E: changed: variants"),
    "variant_field": (ENUM, "pub enum E { A { a: u8, b: u8 } }", "E::A: changed: fields"),
    "derived": ("#[derive(Clone)]" + STRUCT, STRUCT, "S: lost: impl core::clone::Clone"),
    "auto": ("pub struct S(u8);", "pub struct S(*mut u8);", "S: lost: impl core::marker::Send"),
    "foreign_impl": ("pub trait T {} impl T for u8 {}", "pub trait T {}", "T: lost: impl"),
    "required": ("pub trait T {}", "pub trait T { fn f(&self); }", "T: changed: required"),
    "new_struct": ("", STRUCT, "S: a new type"),
    "new_enum": ("", ENUM, "E: a new type"),
    "moved_and_changed": ("pub struct S { pub a: i8 }", "pub use other::T as S;", "S::a: changed"),
    "major_version": ("pub use third::S;", "pub use third::S;", "S: changed: re-export"),
}
COMPATIBLE = {
    "additions": ("", f"pub fn f() {{}} pub struct P(u8); {OPEN}{STRUCT} {OPEN}{ENUM}"),
    "open_enum": (OPEN + ENUM, OPEN + "pub enum E { A { a: u8 }, B }"),
    "private": ("pub struct S { a: u8 }", "pub struct S { b: i8, pub c: u8 }"),
    "parameter_name": ("pub fn f(a: u8) {}", "pub const fn f(b: u8) {}"),
    "provided": ("pub trait T {}", "pub trait T { fn f(&self) {} }"),
    "glob": (STRUCT, f"mod inner {{ {STRUCT} }} pub use inner::*;"),
    "moved": (STRUCT + "pub fn f(a: S) {}", "pub use other::S; pub fn f(a: S) {}"),
    "alias": ("pub fn f(a: u8) {}", "pub type A = u8; pub fn f(a: A) {}"),
    "exported": (
        "mod m { pub struct P; } pub fn f(a: m::P) {}",
        "pub mod m { pub struct P; } pub fn f(a: m::P) {}",
    ),
    "renamed": (
        STRUCT + "pub fn f(a: S) {}",
        "pub struct New { pub a: u8 } pub type S = New; pub fn f(a: New) {}",
    ),
}


def third_party_crate(folder: Path) -> Artifacts:
    file = folder / "libthird.rmeta"
    command = ["rustc", "-", "--crate-name=third", "--crate-type=lib", f"--emit=metadata={file}"]
    subprocess.run(command, input=STRUCT, text=True, check=True, cwd=folder)
    message = {"package_id": "#third@0.2.0", "target": {"name": "third"}, "filenames": [str(file)]}
    return Artifacts([json.dumps(message)])


def library(root: Path, artifacts: Artifacts, side: int) -> Tree:
    """Writes the released (0) or the current (1) side of all cases."""
    cases = {**BREAKS, **COMPATIBLE}
    files = {
        "Cargo.toml": 'workspace = { members = ["cases"], resolver = "3" }',
        "src/lib.rs": "pub use cases as api;",
        "cases/Cargo.toml": 'package = { name = "cases", edition = "2024" }\n'
        f'dependencies = {{ other.path = "../other", third = "0.{side + 1}" }}',
        "cases/src/lib.rs": "".join(f"pub mod {it} {{ {cases[it][side]} }}\n" for it in cases),
        "other/Cargo.toml": 'package = { name = "other", edition = "2024" }',
        "other/src/lib.rs": f"mod a {{ {STRUCT} pub struct T {{ pub a: u8 }} }} pub use a::*;",
    }
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return Tree(root, artifacts, root / "output")


class Comparison(unittest.TestCase):
    report: str

    @classmethod
    def setUpClass(cls) -> None:
        with tempfile.TemporaryDirectory() as folder:
            artifacts = third_party_crate(Path(folder))
            released, current = (library(Path(folder, str(it)), artifacts, it) for it in (0, 1))
            cls.report = "\n".join(violations(released, current, ["api"]))

    def test_each_break_is_reported(self) -> None:
        for name, (_, _, expected) in BREAKS.items():
            with self.subTest(name):
                self.assertIn(f"api::{name}::{expected}", self.report)

    def test_no_compatible_change_is_reported(self) -> None:
        for name in COMPATIBLE:
            with self.subTest(name):
                self.assertNotIn(f"api::{name}::", self.report)


if __name__ == "__main__":
    unittest.main()
