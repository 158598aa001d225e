"""Finds the files of the project that a workflow's code uses. The CLI names those that stay behind."""

from __future__ import annotations

import ast
import functools
import glob
import os
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from . import Finding
from .imports import Imports, is_project_file

ENV_FILE = ".env"
FILES_MAX = 1000
MATCHES_MAX = 200

SHIP_IT = "list it in `files`, if tasks need it"
USE_SECRETS = "set its values with `env` and `secrets`; every author can read a file in `files`"


def find(
    path: Path, shipped: Imports, read: dict[Path, int], line: int
) -> list[tuple[str, dict[str, object]]]:
    """`read` has the files that the top level has opened, and `line` is that of the workflow."""
    used = {file: (at, "") for file, at in read.items() if file.is_file()}
    for module in map(Path, shipped.modules):
        for file, at, pattern in _named(module, shipped.folder, shipped.root):
            used.setdefault(file, (at if module == path.resolve() else line, pattern))
    used = {file: use for file, use in used.items() if file.suffix not in (".py", ".pyc")}
    used |= {
        Path(os.path.normpath(shipped.folder / it)): (line, "") for it in sorted(shipped.single)
    }
    modules = [it for it in map(Path, shipped.modules) if it.suffix == ".py"]
    used |= {it: (line, "") for it in modules if it != path.resolve()}
    optional = {name for module in modules for name in _optional_imports(module)}
    found = []
    for file, (at, pattern) in used.items():
        if is_project_file(file, shipped.root):
            name = shipped.relative(file)
            advice = USE_SECRETS if file.name.startswith(ENV_FILE) else SHIP_IT
            message = f"the code uses {pattern or name}, which stays on this machine"
            message += ", in whole or in part" if pattern else ""
            # Without one of these, a task goes on with other data. Without any other, it fails.
            is_silent = pattern or file.name.startswith(ENV_FILE) or file.is_dir()
            is_needed = file.stem not in optional if file.suffix == ".py" else file in read
            if is_silent or is_needed:
                finding = Finding("file-left-behind", message, advice, at)
            else:
                finding = Finding("withheld-file", message, advice, at)
            found.append((name, finding._asdict()))
    return found[:FILES_MAX]


@functools.cache
def _nodes(module: Path) -> list[ast.AST]:
    try:
        return list(ast.walk(ast.parse(module.read_bytes())))
    except (SyntaxError, ValueError, OSError):
        return []


@functools.cache
def _optional_imports(module: Path) -> set[str]:
    """Return the last parts of the names that a module imports under `except ImportError`."""
    names = set()
    for node in _nodes(module):
        caught = [ast.dump(it) for it in node.handlers] if isinstance(node, ast.Try) else []
        if any("ImportError" in it or "ModuleNotFoundError" in it for it in caught):
            for line in getattr(node, "body", ()):
                names |= {getattr(line, "module", None) or ""}
                names |= {it.name for it in getattr(line, "names", ()) if isinstance(it, ast.alias)}
    return {name.rpartition(".")[2] for name in names}


@functools.cache
def _named(module: Path, folder: Path, root: Path) -> list[tuple[Path, int, str]]:
    """Each file comes with its line, and with the pattern if one has matched it."""
    nodes = _nodes(module)
    folders = list(dict.fromkeys([module.parent, folder]))
    found = []
    for text, line, may_be_folder in _paths(nodes):
        for base in folders:
            matches = glob.iglob(os.path.join(glob.escape(str(base)), text), recursive=True)
            files = sorted(Path(os.path.normpath(it)) for it in islice(matches, MATCHES_MAX))
            pattern = text if glob.has_magic(text) else ""
            files = [it for it in files if it.is_file() or may_be_folder and _has_data(it)]
            found += [(it, line, pattern) for it in files if it not in (*folders, *folder.parents)]
    for node in nodes:
        names = [it.name for it in getattr(node, "names", ()) if isinstance(it, ast.alias)]
        if "dotenv" in (getattr(node, "module", None), *names):
            places = [it / ENV_FILE for it in module.parents if it.is_relative_to(root)]
            found += [(it, getattr(node, "lineno", 1), "") for it in places if it.is_file()][:1]
    return found


def _paths(nodes: list[ast.AST]) -> Iterator[tuple[str, int, bool]]:
    """Yield the strings that are arguments or parts of a path, and whether they can name a folder."""
    for node in nodes:
        if listed := _listed(node):
            yield listed, getattr(node, "lineno", 1), False
            continue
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


def _listed(node: ast.AST) -> str:
    """Return the pattern of `FOLDER.glob(...)`, or of another listing of a constant folder."""
    if not (isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute)):
        return ""
    owner, first = _joined(node.func.value), _joined(node.args[0]) if node.args else ""
    folder, pattern = {
        "glob": (owner, first),
        "rglob": (owner, first and f"**/{first}"),
        "iterdir": (owner, "*"),
        "listdir": (first, "*"),
        "scandir": (first, "*"),
    }.get(node.func.attr, ("", ""))
    is_own = folder.strip("./") and not os.path.isabs(folder) and "\0" not in folder + pattern
    return os.path.join(folder, pattern) if is_own and pattern else ""


def _joined(node: ast.AST) -> str:
    """Return the constant end of `base / "a" / "b"`."""
    if isinstance(node, ast.BinOp) and isinstance(node.op, ast.Div):
        end = _joined(node.right)
        return end and os.path.join(_joined(node.left), end)
    if isinstance(node, ast.Call) and ast.unparse(node.func) in ("Path", "pathlib.Path"):
        parts = [_joined(it) for it in node.args]
        return os.path.join(*parts) if parts and all(parts) else ""
    return node.value if isinstance(node, ast.Constant) and type(node.value) is str else ""


def _has_data(folder: Path) -> bool:
    files = (name for _, _, names in os.walk(folder) for name in names)
    return any(not name.endswith((".py", ".pyc")) for name in files)
