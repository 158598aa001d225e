"""Finds the project's modules that a workflow file imports, so that workers get them too."""

from __future__ import annotations

import ast
import functools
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
        self.versions = versions(sorted(self.used)) if len(self.files) > 1 else {}

    def relative(self, path: Path) -> str:
        return os.path.relpath(path, self.folder)

    def check(self, read: dict[Path, int], entries: list[Any]) -> Iterator[Finding]:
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
                yield Finding("warning", message, "list it in @workflow(files=[...])", line)

    def scan(self, file: Path) -> None:
        try:
            tree = ast.parse(file.read_bytes())
        except (SyntaxError, ValueError, OSError):
            # A package may hold files that are never imported.
            return
        for node in ast.walk(tree):
            if isinstance(node, ast.Import):
                for alias in node.names:
                    self.add(alias.name)
            elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
                self.add(node.module)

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
