"""Writes Rust code that compiles only while the library crates keep their public API.

The code names each documented path, calls each function, and reads each field and variant. A type
that a client sends must not gain a field. Generic items are checked by path only. The input is
rustdoc's JSON output, which is unstable and may need changes here for a new toolchain.
"""

import contextlib
import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from released import REPOSITORY, Release, cargo

CRATES = ["expression", "model", "spec", "wire", "client", "import", "raft", "api"]

# Structs that are defined here are built by clients, so they must not gain a field.
BUILT_BY_CLIENTS = ("quorate_client::", "quorate_wire::request::")

# Other crates whose types the test can name, at the crate's root.
DEPENDENCIES = {"axum", "bytes", "jiff", "serde_json", "uuid"}

TRAITS = {
    **{name: name for name in ("Clone", "Copy", "Default", "Eq", "Ord", "Send", "Sync")},
    "Debug": "std::fmt::Debug",
    "Deserialize": "serde::de::DeserializeOwned",
    "Display": "std::fmt::Display",
    "Error": "std::error::Error",
    "FromStr": "std::str::FromStr",
    "Hash": "std::hash::Hash",
    "Serialize": "serde::Serialize",
}

PRELUDE = {"boxed::Box", "option::Option", "result::Result", "string::String", "vec::Vec"}

# A crate's name, and an item's id in the JSON of that crate.
Key = tuple[str, int]


class Unnameable(Exception):
    """The type is generic, opaque, or from a crate that the test does not depend on."""


def split(tagged: Any) -> tuple[str, Any]:
    """Returns the variant and the content of one of rustdoc's enums."""
    return (tagged, None) if isinstance(tagged, str) else next(iter(tagged.items()))


def has_type_parameters(content: Any) -> bool:
    return any("lifetime" not in it["kind"] for it in content["generics"]["params"])


class Library:
    def __init__(self, documents: dict[str, Any]) -> None:
        self.documents = documents
        self.defined = {
            (*entry["path"], entry["kind"]): (crate, int(number))
            for crate, document in documents.items()
            for number, entry in document["paths"].items()
            if entry["crate_id"] == 0
        }
        self.modules: dict[str, set[str]] = {}
        # The first public path of each item.
        self.names: dict[Key, str] = {}
        queue = [(it.removeprefix("quorate_"), (it, documents[it]["root"])) for it in documents]
        for path, module in queue:
            for name, key in self.list_children(module):
                self.modules.setdefault(path, set()).add(name)
                if key:
                    self.names.setdefault(key, f"{path}::{name}")
                    if "module" in self.item(key)["inner"]:
                        queue.append((f"{path}::{name}", key))

    def item(self, key: Key) -> Any:
        return self.documents[key[0]]["index"].get(str(key[1]))

    def entry(self, key: Key) -> Any:
        return self.documents[key[0]]["paths"].get(str(key[1]), {"path": [""], "kind": ""})

    def resolve(self, key: Key) -> Key | None:
        """Finds an item in the JSON of the crate that defines it."""
        entry = self.entry(key)
        key = self.defined.get((*entry["path"], entry["kind"]), key)
        return key if self.item(key) and self.item(key)["crate_id"] == 0 else None

    def list_children(self, module: Key) -> Iterator[tuple[str, Key | None]]:
        for number in self.item(module)["inner"]["module"]["items"]:
            item = self.item((module[0], number))
            if use := item["inner"].get("use"):
                target = self.resolve((module[0], use["id"]))
                if not use["is_glob"]:
                    yield use["name"], target
                elif target:
                    yield from self.list_children(target)
            elif item["name"]:
                yield item["name"], (module[0], number)

    def name_path(self, key: Key) -> str:
        if (own := self.resolve(key)) and own in self.names:
            return self.names[own]
        crate, *rest = self.entry(key)["path"]
        if crate in ("std", "core", "alloc"):
            return str(rest[-1]) if "::".join(rest) in PRELUDE else f"std::{rest[0]}::{rest[-1]}"
        if crate in DEPENDENCIES and len(rest) <= 2:
            return f"{crate}::{rest[-1]}"
        raise Unnameable

    def name_type(self, owner: Key, tagged: Any, may_infer: bool = False) -> str:
        """Renders a type. With `may_infer`, each part that has no name becomes `_`."""

        def name(inner: Any) -> str:
            return self.name_type(owner, inner, may_infer)

        kind, content = split(tagged)
        with contextlib.suppress(Unnameable):
            match kind:
                case "primitive" if content != "never":
                    return str(content)
                case "generic" if content == "Self":
                    return self.names[owner]
                case "type":
                    return name(content)
                case "const":
                    return str(content["expr"])
                case "lifetime":
                    return "'static" if content == "'static" else "'_"
                case "tuple":
                    return "(" + "".join(f"{name(it)}," for it in content) + ")"
                case "slice":
                    return f"[{name(content)}]"
                case "array":
                    return f"[{name(content['type'])}; {content['len']}]"
                case "borrowed_ref":
                    lifetime = "'static " if content["lifetime"] == "'static" else ""
                    mutable = "mut " if content["is_mutable"] else ""
                    return f"&{lifetime}{mutable}{name(content['type'])}"
                case "resolved_path":
                    path = self.name_path((owner[0], content["id"]))
                    args = content["args"]["angle_bracketed"]["args"] if content["args"] else []
                    return f"{path}<{', '.join(map(name, args))}>" if args else path
        if may_infer:
            return "_"
        raise Unnameable

    def pin_value(self, owner: Key, path: str, item: Any) -> Iterator[str]:
        """Pins a constant or a function."""
        kind, content = split(item["inner"])
        if kind in ("constant", "assoc_const"):
            yield f"let _: {self.name_type(owner, content['type'], True)} = {path};"
        elif kind == "function" and not has_type_parameters(content):
            inputs = [self.name_type(owner, it, True) for _, it in content["sig"]["inputs"]]
            output = self.name_type(owner, content["sig"]["output"] or {"tuple": []}, True)
            args = ", ".join(f"any::<{it}>()" for it in inputs)
            suffix = ".await" if content["header"]["is_async"] else ""
            yield f"let _: {output} = {path}({args}){suffix};"

    def pin_fields(self, owner: Key, path: str, shape: Any, is_closed: bool) -> str:
        """Pins a struct or a variant. A closed one must not gain fields."""
        content = split(shape)[1] or []
        numbers = content["fields"] if isinstance(content, dict) else content
        fields = [self.item((owner[0], it)) for it in numbers if it is not None]
        pattern = [f"{escape(it['name'])}: f{n}" for n, it in enumerate(fields)]
        if not (is_closed and isinstance(content, dict) and not content["has_stripped_fields"]):
            pattern.append("..")
        types = [self.name_type(owner, it["inner"]["struct_field"], True) for it in fields]
        # A raw pointer allows no deref coercion, which would hide a new wrapper type.
        body = "".join(f" let _: *const {it} = f{n};" for n, it in enumerate(types))
        return f"if let {path} {{ {', '.join(pattern)} }} = any::<&T>() {{{body} }}"

    def pin_type(self, key: Key, content: Any) -> Iterator[str]:
        crate, traits = key[0], set()
        if "variants" in content:
            for variant in (self.item((crate, it)) for it in content["variants"]):
                shape = variant["inner"]["variant"]["kind"]
                yield self.pin_fields(key, f"T::{variant['name']}", shape, False)
        else:
            is_built = "::".join(self.entry(key)["path"]).startswith(BUILT_BY_CLIENTS)
            is_open = "non_exhaustive" in self.item(key)["attrs"]
            yield self.pin_fields(key, "T", content["kind"], is_built and not is_open)
        for block in (self.item((crate, it))["inner"]["impl"] for it in content["impls"]):
            if not block["trait"]:
                for item in (self.item((crate, it)) for it in block["items"]):
                    yield from self.pin_value(key, f"T::{item['name']}", item)
            elif not block["is_negative"] and not block["blanket_impl"]:
                traits.add(block["trait"]["path"].split("::")[-1])
        if not content["generics"]["params"]:
            bounds = " + ".join(path for name, path in TRAITS.items() if name in traits)
            yield f"fn traits() where T: {bounds} {{}}"

    def render(self) -> Iterator[str]:
        yield from (f"use quorate_{name} as {name};" for name in CRATES)
        yield "fn any<T>() -> T { unreachable!() }"
        for path, names in sorted(self.modules.items()):
            yield f"const _: () = {{ use {path}::{{{', '.join(sorted(names))}}}; }};"
        for number, (key, path) in enumerate(sorted(self.names.items(), key=lambda it: it[1])):
            kind, content = split(self.item(key)["inner"])
            lines = list(self.pin_value(key, path, self.item(key)))
            if kind in ("struct", "enum") and not has_type_parameters(content):
                lines = [f"use {path} as T;", *self.pin_type(key, content)]
            if lines:
                yield "\n  ".join([f"async fn item_{number}() {{", *lines]) + "\n}"


def escape(name: str) -> str:
    return f"r#{name}" if name in ("type", "in", "for", "if", "ref", "use", "match") else name


def render_library(folder: Path) -> str:
    crates = [f"quorate_{name}" for name in CRATES]
    library = Library({it: json.loads((folder / f"{it}.json").read_text()) for it in crates})
    return "".join(f"{line}\n" for line in library.render())


def write_library(_: Release, out: Path) -> None:
    packages = [f"--package=quorate-{name}" for name in CRATES]
    flags = "-Z unstable-options --output-format json"
    cargo("doc", "--no-deps", "--lib", *packages, RUSTC_BOOTSTRAP="1", RUSTDOCFLAGS=flags)
    target = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
    (out / "library.rs.in").write_text(render_library(target / "doc"))
