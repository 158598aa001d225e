"""Finds the project's modules that a workflow file imports, so that workers get them too."""

from __future__ import annotations

import ast
import importlib.util
import os
import sys
from pathlib import Path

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

    def relative(self, path: Path) -> str:
        return os.path.relpath(path, self.folder)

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
                self.files.add(self.relative(path / "**/*.py" if path.is_dir() else path))
                self.used.add(path.parent)
                self.pending.extend(files)
