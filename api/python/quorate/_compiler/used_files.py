"""Finds the files of the project that a workflow's code uses. The CLI names those that stay behind."""

from __future__ import annotations

import ast
import functools
import glob
import os
from collections.abc import Iterator
from pathlib import Path

from . import Finding
from .imports import Imports, is_project_file

ENV_FILE = ".env"
FILES_MAX = 20

SHIP_IT = "list it in `files`, if tasks need it"
USE_SECRETS = "set its values with `env` and `secrets`; every viewer can read a file in `files`"


def find(
    path: Path, shipped: Imports, read: dict[Path, int], line: int
) -> list[tuple[str, dict[str, object]]]:
    """`read` has the files that the top level has opened, and `line` is that of the workflow."""
    used = {file: at for file, at in read.items() if file.is_file()}
    for module in map(Path, shipped.modules):
        for file, at in _named(module, shipped.folder, shipped.root):
            used.setdefault(file, at if module == path.resolve() else line)
    found = []
    for file, at in used.items():
        if is_project_file(file, shipped.root) and file.suffix not in (".py", ".pyc"):
            name = shipped.relative(file)
            advice = USE_SECRETS if file.name.startswith(ENV_FILE) else SHIP_IT
            message = f"the code uses {name}, which stays on this machine"
            found.append((name, Finding("file-left-behind", message, advice, at)._asdict()))
    return found[:FILES_MAX]


@functools.cache
def _named(module: Path, folder: Path, root: Path) -> list[tuple[Path, int]]:
    try:
        nodes = list(ast.walk(ast.parse(module.read_bytes())))
    except (SyntaxError, ValueError, OSError):
        return []
    folders = list(dict.fromkeys([module.parent, folder]))
    found = []
    for text, line, may_be_folder in _paths(nodes):
        for base in folders:
            matches = glob.glob(os.path.join(glob.escape(str(base)), text))[:FILES_MAX]
            files = [Path(os.path.normpath(it)) for it in sorted(matches)]
            files = [it for it in files if it.is_file() or may_be_folder and _has_data(it)]
            found += [(it, line) for it in files[:1] if it not in (*folders, *folder.parents)]
    for node in nodes:
        names = [it.name for it in getattr(node, "names", ()) if isinstance(it, ast.alias)]
        if "dotenv" in (getattr(node, "module", None), *names):
            places = [it / ENV_FILE for it in module.parents if it.is_relative_to(root)]
            found += [(it, getattr(node, "lineno", 1)) for it in places if it.is_file()][:1]
    return found


def _paths(nodes: list[ast.AST]) -> Iterator[tuple[str, int, bool]]:
    """Yield the strings that are arguments or parts of a path, and whether they can name a folder."""
    for node in nodes:
        is_join = isinstance(node, ast.BinOp) and isinstance(node.op, ast.Div)
        parts = list(node.args) if isinstance(node, ast.Call) else []
        texts = [it.value for it in parts if isinstance(it, ast.Constant)]
        # `open(NAME, "w")` makes the file.
        if {"w", "wb", "a", "ab", "x", "xb"} & {it for it in texts if type(it) is str}:
            continue
        for part in [_joined(node)] if is_join else map(_joined, parts):
            is_path = part and len(part) < 200 and not os.path.isabs(part) and "\0" not in part
            if is_path and part.strip("*?./") and (is_join or set(part) & set("./")):
                yield part, getattr(node, "lineno", 1), is_join or "/" in part


def _joined(node: ast.AST) -> str:
    """Return the constant end of `base / "a" / "b"`."""
    if isinstance(node, ast.BinOp) and isinstance(node.op, ast.Div):
        end = _joined(node.right)
        return end and os.path.join(_joined(node.left), end)
    return node.value if isinstance(node, ast.Constant) and type(node.value) is str else ""


def _has_data(folder: Path) -> bool:
    files = (name for _, _, names in os.walk(folder) for name in names)
    return any(not name.endswith((".py", ".pyc")) for name in files)
