"""Finds the project's modules that a workflow file imports, so that workers get them too."""

from __future__ import annotations

import ast
import functools
import importlib.machinery
import importlib.util
import os
import re
import sys
from collections.abc import Iterator
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

from . import Finding

PROJECT_FILES = [f"quorate.project.{ending}" for ending in ("yaml", "yml", "json")]


def project_root(folder: Path) -> Path:
    """Return the folder of the nearest project file in this repository, or else `folder`."""
    for parent in [folder, *folder.parents]:
        # Anybody can put a project file into a sticky folder such as /tmp.
        if parent != folder and parent.stat().st_mode & 0o1000:
            break
        if any((parent / name).is_file() for name in PROJECT_FILES):
            return parent
        if (parent / ".git").exists():
            break
    return folder


def default_roots(folder: Path) -> list[Path]:
    root = project_root(folder)
    return list(dict.fromkeys([folder, root, root / "src"]))


def is_project_file(path: Path, root: Path) -> bool:
    """Python and its packages may be installed inside the project, but are not part of it."""
    installed = [Path(os.__file__).parent, Path(__file__).parents[1]]
    if not path.is_relative_to(root) or any(path.is_relative_to(it) for it in installed):
        return False
    return not {"site-packages", "dist-packages"} & set(path.relative_to(root).parts)


@functools.cache
def is_own(file: str, root: Path) -> bool:
    """Whether the file name of a piece of code is in the project."""
    return not file.startswith("<") and is_project_file(Path(os.path.abspath(file)), root)


def versions(folders: list[Path]) -> dict[str, str]:
    """Read the name and the version of the project in each folder, or above a folder `src`."""
    found = {}
    for folder in folders:
        file = (folder.parent if folder.name == "src" else folder) / "pyproject.toml"
        text = file.read_text(encoding="utf-8", errors="replace") if file.is_file() else ""
        # Python 3.9 has no reader for TOML.
        tables = "".join(re.findall(r"(?ms)^\[(?:project|tool\.poetry)\](.*?)(?=^\[|\Z)", text))
        keys = dict(re.findall(r"""(?m)^(name|version)\s*=\s*["']([\w.!+-]+)["']""", tables))
        if "name" in keys and (version := keys.get("version") or _installed(keys["name"])):
            found[keys["name"]] = version
    return found


def _installed(name: str) -> str | None:
    from importlib import metadata

    try:
        return metadata.version(name)
    except metadata.PackageNotFoundError:
        return None


@functools.cache
def _imported(file: Path) -> list[tuple[int, str]]:
    """List the names that a file imports, each with the number of its leading dots."""
    try:
        tree = ast.parse(file.read_bytes())
    except (SyntaxError, ValueError, OSError):
        # A package may hold files that are never imported.
        return []
    found = []
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            found += [(0, it.name) for it in node.names]
        elif isinstance(node, ast.ImportFrom):
            prefix = f"{node.module}." if node.module else ""
            found += [(node.level, prefix + it.name) for it in node.names]
    return found


def _module_files(folder: Path, name: str) -> Iterator[Path]:
    for part in name.split("."):
        names = [f"{part}/__init__.py", *(part + it for it in importlib.machinery.all_suffixes())]
        yield from (folder / it for it in names if os.path.isfile(folder / it))
        folder /= part


class Imports:
    """The entries for `files` and for a task's `sys.path`, relative to the workflow file."""

    def __init__(self, path: Path) -> None:
        self.folder, self.root = path.parent, project_root(path.parent)
        self.files = {path.name}
        self.seen = {"quorate", "__main__"}
        self.used = {self.folder}
        self.pending = [path]
        # Loaded modules include dynamic imports. The syntax includes imports inside functions.
        for name in list(sys.modules):
            self.add(name)
        while self.pending:
            self.scan(self.pending.pop())
        order = [*(Path(os.path.abspath(entry)) for entry in sys.path), *sorted(self.used)]
        self.roots = [self.relative(it) for it in dict.fromkeys(order) if it in self.used]
        usual = self.used | {it for it in default_roots(self.folder) if it.is_dir()}
        self.project_roots = [self.relative(it) for it in dict.fromkeys(order) if it in usual]
        # The imported modules that are files of their own, and in no package.
        self.single = {it for it in self.files - {path.name} if (self.folder / it).is_file()}
        self.versions = versions(sorted(self.used)) if len(self.files) > 1 else {}
        self.modules = sorted(map(os.path.realpath, self.reached(path)))

    def reached(self, start: Path) -> set[Path]:
        """Find the modules that are loaded, and those that their import statements lead to."""
        loaded = [vars(it).get("__file__") for it in sys.modules.values() if type(it) is type(os)]
        pending = [start, *(Path(it).absolute() for it in loaded if it and is_own(it, self.root))]
        found: set[Path] = set()
        while pending:
            if (file := pending.pop()) in found:
                continue
            found.add(file)
            for level, name in _imported(file):
                for folder in list(file.parents)[level - 1 : level] if level else self.used:
                    pending += _module_files(folder, name)
        return found

    def project(self) -> set[str]:
        """Return the entry for the whole project. A home folder or `/tmp` is no project."""
        is_shared = self.root.stat().st_mode & 0o1000 or self.root == self.root.parent
        is_home = Path.home().resolve().is_relative_to(self.root)
        is_marked = any((self.root / it).exists() for it in (".git", *PROJECT_FILES))
        return set() if is_shared or is_home and not is_marked else {self.relative(self.root)}

    def relative(self, path: Path) -> str:
        return os.path.relpath(path, self.folder)

    def check(self, read: dict[Path, int], entries: list[Any]) -> Iterator[tuple[str, Finding]]:
        """Find the files that the top level reads, and that a worker would lack."""

        def is_shipped(file: Path) -> bool:
            names = [self.relative(it) for it in (file, *file.parents)]
            patterns = [os.path.normpath(str(it)).replace("**/", "*") for it in entries]
            return any(fnmatch(name, pattern) for name in names for pattern in patterns)

        for path, line in read.items():
            files = list(path.iterdir()) if path.is_dir() else [path]
            # A hidden file, such as `.env`, is meant for this machine.
            files = [it for it in files if it.is_file() and not it.name.startswith(".")]
            files = [it for it in files if it.suffix != ".py" and is_project_file(it, self.root)]
            if files and not any(map(is_shipped, files)):
                message = f"the top level reads {self.relative(path)}, which workers will not have"
                advice = "list it in @workflow(files=[...])"
                yield (
                    self.relative(path),
                    Finding("unshipped-top-level-file", message, advice, line),
                )

    def scan(self, file: Path) -> None:
        for level, name in _imported(file):
            if not level:
                self.add(name)

    def add(self, module: str) -> None:
        name = module.partition(".")[0]
        if name in self.seen:
            return
        self.seen.add(name)
        try:
            spec = importlib.util.find_spec(name)
        except (ImportError, ValueError):
            return
        if spec is None:
            return
        single = [spec.origin] if spec.origin and spec.has_location else []
        for location in spec.submodule_search_locations or single:
            path = Path(os.path.abspath(location))
            if not is_project_file(path.parent, self.root):
                continue
            if files := sorted(path.rglob("*.py")) if path.is_dir() else [path]:
                self.files.add(self.relative(path))
                self.used.add(path.parent)
                self.pending.extend(files)
