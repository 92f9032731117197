"""Describes a library's public API as facts on which a program can depend."""

import re
from collections.abc import Collection, Iterator
from typing import Any

from rustdoc import Crate, Item, Json, Tree

# These facts exist only for types to which nothing can be added.
ALL_FIELDS = "fields of a literal"
ALL_VARIANTS = "variants of a match"

UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "TrivialClone"}
NAMESPACES = {"function": "value", "constant": "value", "static": "value", "macro": "macro"}

# A module's items by name and namespace. Of a third-party item there is only its path.
Exports = dict[tuple[str, str], Item | str]


def exports(module: Item, importers: tuple[Item, ...] = ()) -> Exports:
    """Resolves a module's re-exports. As in Rust, a named item hides one from a glob."""
    named: Exports = {}
    from_globs: Exports = {}
    for item in module.crate.items(module.details["items"]):
        if item.kind != "use":
            named[item["name"], NAMESPACES.get(item.kind, "type")] = item.without_alias()
            continue
        use = item.details
        target = item.crate.definition(use["id"])
        if target is None:
            named[use["name"], "type"] = foreign_name(item.crate, use["id"])
        elif not use["is_glob"]:
            named[use["name"], NAMESPACES.get(target.kind, "type")] = target.without_alias()
        elif target.kind == "enum":
            variants = target.crate.items(target.details["variants"])
            from_globs |= {(it["name"], "type"): it for it in variants}
        elif target not in importers:
            from_globs |= exports(target, (*importers, module))
    return from_globs | named


def walk(
    path: str, item: Item | str, parents: tuple[Item, ...] = ()
) -> Iterator[tuple[str, Item | str]]:
    """Yields every public path below `path`. A `compat` module contains itself, by its glob."""
    yield path, item
    if isinstance(item, Item) and item.kind == "module" and item not in parents:
        for (name, _), child in exports(item).items():
            yield from walk(f"{path}::{name}", child, (*parents, item))


def top_module(tree: Tree, name: str) -> Item:
    """Finds `thalweg::NAME` without compiling the root crate, which needs all others."""
    found = re.search(rf"pub use ([\w:]+) as {name};", (tree.root / "src/lib.rs").read_text())
    if not found:
        raise SystemExit(f"{tree.root}/src/lib.rs exports no module {name}")
    crate, *modules = found[1].split("::")
    module = tree.crate(crate).root
    for part in modules:
        child = exports(module)[part, "type"]
        assert isinstance(child, Item)
        module = child
    return module


def foreign_name(crate: Crate, item_id: int) -> str:
    """Names an item outside the compared modules. Another major version has other types."""
    origin, *path = crate.paths[str(item_id)]["path"]
    if origin in crate.tree.packages:
        return str(path[-1])
    version = crate.tree.required_versions.get(origin)
    return "::".join([f"{origin}@{version}" if version else origin, *path])


class Surface:
    """The facts about some modules, by the path and the aspect that each describes.

    An item with several paths is described under one. That is its name in `released`, if it has
    one, so that a renamed or moved type leaves all signatures the same.
    """

    def __init__(self, tree: Tree, modules: list[str], released: Collection[str] = ()) -> None:
        self.facts: dict[tuple[str, str], str] = {}
        self.names: dict[Item, str] = {}
        paths = [it for name in modules for it in walk(name, top_module(tree, name))]
        paths.sort(key=lambda it: (it[0] not in released, it[0].count("::"), it[0]))
        for path, item in paths:
            if isinstance(item, Item):
                self.names.setdefault(item, path)
        # A type that had no public path in the release is printed as it was there.
        self.printed_names = {
            item: name for item, name in self.names.items() if not released or name in released
        }
        for path, item in paths:
            if isinstance(item, str):
                self.facts[path, "re-export"] = item
            elif item.kind in ("struct", "enum", "trait"):
                self.facts[path, item.kind] = self.names[item]
                if self.names[item] == path:
                    self.add_type(path, item)
            else:
                self.add_item(path, item, Printer(self.printed_names, item.crate, "Self"))

    def add_type(self, path: str, item: Item) -> None:
        details, crate = item.details, item.crate
        printer = Printer(self.printed_names, crate, path)
        self.facts[path, "generics"] = printer.text(details["generics"])
        if item.kind == "struct":
            self.add_fields(path, item, printer)
        elif item.kind == "enum":
            variants = crate.items(details["variants"])
            for variant in variants:
                self.add_item(f"{path}::{variant['name']}", variant, printer)
            if "non_exhaustive" not in item["attrs"]:
                self.facts[path, ALL_VARIANTS] = sorted_names(variants)
        else:
            members = crate.items(details["items"])
            for member in members:
                self.add_item(f"{path}::{member['name']}", member, printer)
            self.facts[path, "supertraits"] = printer.text(details["bounds"])
            self.facts[path, "required items"] = sorted_names(list(filter(is_required, members)))
            if details["is_dyn_compatible"]:
                self.facts[path, "use as dyn"] = ""
        for impl in crate.items(details["implementations" if item.kind == "trait" else "impls"]):
            self.add_impl(path, impl.details, printer)

    def add_fields(self, path: str, item: Item, printer: "Printer") -> None:
        """Describes the fields of a struct or a variant."""
        match item.details["kind"]:
            case {"tuple": ids}:
                has_private = None in ids
            case {"plain": named} | {"struct": named}:
                ids, has_private = named["fields"], named["has_stripped_fields"]
            case _:
                ids, has_private = [], False
        fields = item.crate.items(ids)
        for field in fields:
            self.facts[f"{path}::{field['name']}", "field"] = printer.text(field.details)
        if not has_private and "non_exhaustive" not in item["attrs"]:
            self.facts[path, ALL_FIELDS] = sorted_names(fields)

    def add_impl(self, path: str, impl: Json, printer: "Printer") -> None:
        trait, members = impl["trait"], printer.crate.items(impl["items"])
        if impl["blanket_impl"] or impl["is_negative"]:
            return
        bounds = printer.text(impl["generics"])
        if trait is None:
            for member in members:
                self.add_item(f"{path}::{member['name']}", member, printer)
                if bounds:
                    self.facts[f"{path}::{member['name']}", "bounds of its impl"] = bounds
        elif trait["path"] not in UNSTABLE_TRAITS:
            types = {it["name"]: it.details for it in members if it.kind == "assoc_type"}
            aspect = f"impl {printer.text(trait)} for {printer.text(impl['for'])}"
            self.facts[path, aspect] = bounds + printer.text(types)

    def add_item(self, path: str, item: Item, printer: "Printer") -> None:
        details = item.details
        match item.kind:
            case "function":
                qualifiers = {it: details["header"][it] for it in ("is_unsafe", "is_async")}
                parts = [qualifiers, details["generics"], details["sig"]]
                if details["header"]["is_const"]:
                    self.facts[path, "use in constants"] = ""
            case "variant":
                parts = [(details["discriminant"] or {}).get("value")]
                self.add_fields(path, item, printer)
            case "constant" | "assoc_const" | "static":
                parts = [details["type"]]
            case "module" | "macro":
                parts = []
            case _:
                parts = [details]
        self.facts[path, item.kind] = printer.text(parts)


def sorted_names(items: list[Item]) -> str:
    return ", ".join(sorted(it["name"] for it in items))


def is_required(member: Item) -> bool:
    default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]
    return not member.details[default]


class Printer:
    """Prints types and signatures without what callers cannot see, such as parameter names."""

    def __init__(self, names: dict[Item, str], crate: Crate, self_name: str) -> None:
        self.names, self.crate, self.self_name = names, crate, self_name

    def text(self, value: Any) -> str:
        text = self.text
        match value:
            case None | False:
                return ""
            case {"generic": "Self"}:
                return self.self_name
            case {"id": item_id, "args": arguments}:
                return self.name(item_id) + text(arguments)
            case {"resolved_path": inner} | {"primitive": inner} | {"generic": inner}:
                return text(inner)
            case {"type": inner} if len(value) == 1:
                return text(inner)
            case {"angle_bracketed": {"args": arguments, "constraints": constraints}}:
                return f"<{text(arguments + constraints)}>" if arguments or constraints else ""
            case {"borrowed_ref": {"lifetime": lifetime, "is_mutable": is_mutable, "type": inner}}:
                return "&" + " ".join(filter(None, [lifetime, is_mutable and "mut", text(inner)]))
            case {"tuple": members}:
                return f"({text(members)})"
            case {"inputs": inputs, "output": output, "is_c_variadic": _}:
                types = [("self: " if name == "self" else "") + text(it) for name, it in inputs]
                return f"fn({', '.join(types)}) -> {text(output) or '()'}"
            case {"kind": {"type": {"is_synthetic": True}}}:
                return ""  # The parameter's `impl Trait` has the same bounds.
            case list():
                return ", ".join(filter(None, map(text, value)))
            case dict():
                # Rarer forms keep the structure of their JSON, so that no difference is lost.
                parts = ((key, text(it)) for key, it in sorted(value.items()))
                return " ".join(f"{key}({part})" for key, part in parts if part)
        return str(value)

    def name(self, item_id: int) -> str:
        item = self.crate.definition(item_id)
        if item and item.kind == "type_alias" and not item.details["generics"]["params"]:
            return Printer(self.names, item.crate, self.self_name).text(item.details["type"])
        return self.names[item] if item in self.names else foreign_name(self.crate, item_id)
