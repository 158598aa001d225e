"""Finds the absolute paths at which DAGs expect the files of their folder.

Only Airflow's well-known homes and paths through the DAG folder are mounted without being asked
for, because any other path may belong to the machine.
"""

from __future__ import annotations

import ast
import os
import re
import warnings
from collections.abc import Iterator
from contextlib import suppress
from fnmatch import fnmatch
from pathlib import Path, PurePosixPath

from .. import layout, namespace, settings
from . import deployment
from .report import Fatal, Problem
from .request import Request

# Those of Airflow's image, of Astro and MWAA, and of Cloud Composer.
HOMES = ("/opt/airflow", "/usr/local/airflow", "/home/airflow/gcs")
ENDINGS = (".py", ".sh", ".sql", ".yml", ".yaml", ".json", ".ini", ".conf", ".toml", ".R")
SKIPPED = {"logs", "venv", "node_modules", "site-packages", "__pycache__", "tests", "docs"}
BYTES_MAX = 1 << 20

# A path that does not continue a URL, a variable or a relative path.
_PATH = re.compile(r"(?<![\w/.}~)*])(?<!:/)(?:/[\w.@+-]+)+")

# For each absolute path, its source in the folder, and whether a task fails without the mount.
Mounts = dict[str, tuple[str, bool]]


def find(request: Request) -> tuple[Mounts, list[Problem]]:
    if request.mounts == ["none"]:
        return {}, []
    root, mounts = request.root, _declared(request)
    found: Mounts = {}
    unknown: dict[str, tuple[str, int | None, str]] = {}
    for file, line, text, is_needed in _texts(request):
        for path in map(PurePosixPath, _PATH.findall(text)):
            if any(path.is_relative_to(it) for it in mounts):
                continue
            known = _known(root, path)
            for target, source in known.items():
                found[target] = source, is_needed or found.get(target, ("", False))[1]
            if not known and (option := _option_for(root, path)):
                unknown.setdefault(option, (file, line, str(path)))
    problems = [
        Problem(
            *(file, line, f"tasks do not see the applied file at {path}"),
            *(f"if it is the folder's file, pass `--mount {option}`", "airflow-fixed-path"),
        )
        for option, (file, line, path) in unknown.items()
    ]
    if found:
        message = f"tasks see the applied files at {', '.join(sorted(found))}, which the code names"
        advice = "to use the workers' own files there, pass `--mount none`"
        problems.append(Problem("", None, message, advice, "airflow-mount"))
    return found | mounts, problems


def show(root: Path, mounts: Mounts) -> None:
    """Let the DAG files read those paths while they load, if this machine allows it."""
    if not mounts:
        return
    with suppress(OSError):
        namespace.enter()
        for target, (source, _) in sorted(mounts.items()):
            if not os.path.exists(target):
                namespace.conjure(Path(target), (root / source).is_dir())
            namespace.bind(root / source, Path(target))


def _declared(request: Request) -> Mounts:
    mounts: Mounts = {}
    for given in request.mounts:
        source, _, target = given.partition(":")
        found, target = (request.root / source).resolve(), os.path.normpath(target)
        is_own = source and found.exists() and found.is_relative_to(request.root)
        if not is_own or not os.path.isabs(target) or target == "/":
            advice = f"name a part of {request.root} and an absolute path, as in dbt:/usr/app/dbt"
            raise Fatal(f"--mount {given} is invalid", advice)
        mounts[target] = request.relative(found), True
    return mounts


def _known(root: Path, path: PurePosixPath) -> dict[str, str]:
    """Return the mounts for a path that lies in Airflow's home or DAG folder."""
    dags = layout.dags_folder(root)
    for home in (it for it in HOMES if path.is_relative_to(it)):
        if dags == root:
            is_named = path.relative_to(home).parts[:1] in ((), ("dags",))
            return {f"{home}/dags": "."} if is_named else {}
        names = path.relative_to(home).parts[:1] or tuple(it.name for it in _folders(root))
        is_shipped = {it for it in names if it != "logs" and not it.startswith(("airflow.", "."))}
        return {f"{home}/{it}": it for it in is_shipped if (root / it).exists()}
    name = "dags" if dags == root else dags.name
    for at in (at for at, part in enumerate(path.parts) if part == name and at > 1):
        if dags.joinpath(*path.parts[at + 1 :]).exists():
            return {str(PurePosixPath(*path.parts[: at + 1])): os.path.relpath(dags, root)}
    return {}


def _option_for(root: Path, path: PurePosixPath) -> str | None:
    """Return the value of `--mount` if the end of a path is a file in a subfolder."""
    for at in range(2, len(path.parts) - 1):
        if root.joinpath(*path.parts[at:]).is_file():
            return f"{path.parts[at]}:{PurePosixPath(*path.parts[: at + 1])}"
    return None


def _is_searched(name: str) -> bool:
    return name not in SKIPPED and not name.startswith(".")


def _folders(root: Path) -> list[Path]:
    return sorted(it for it in root.iterdir() if it.is_dir() and _is_searched(it.name))


def _texts(request: Request) -> Iterator[tuple[str, int | None, str, bool]]:
    """Yield each text that a task may use, with its file, its line and whether it needs its path."""
    for text in request.literal_env().values():
        yield "", None, text, True
    for snapshot in request.snapshots():
        for key in snapshot.variable_keys():
            with suppress(settings.Hidden, settings.Unsupported):
                yield "", None, snapshot.variable(key) or "", True
    is_flat = layout.dags_folder(request.root) == request.root
    for top in [request.root] if is_flat else _folders(request.root):
        for folder, folders, names in os.walk(top):
            folders[:] = sorted(filter(_is_searched, folders))
            for name in sorted(it for it in names if it.endswith(ENDINGS)):
                if not any(fnmatch(name, it) for it in deployment.FILES.split()):
                    file = request.relative(Path(folder, name))
                    yield from ((file, *it) for it in _of_file(Path(folder, name)))


def _of_file(path: Path) -> Iterator[tuple[int, str, bool]]:
    data = b""
    with suppress(OSError):
        if path.is_file() and path.stat().st_size <= BYTES_MAX:
            data = path.read_bytes()
    text = data.decode(errors="replace")
    if not _PATH.search(text):
        return
    if path.suffix != ".py":
        lines = enumerate(text.splitlines(), 1)
        yield from ((at, it, True) for at, it in lines if not it.lstrip().startswith(("#", "--")))
        return
    with suppress(SyntaxError, ValueError, RecursionError), warnings.catch_warnings(record=True):
        yield from _strings(ast.parse(data), True)


def _strings(node: ast.AST, is_needed: bool) -> Iterator[tuple[int, str, bool]]:
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.lineno, node.value, is_needed
    elif isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return
    elif isinstance(node, ast.Call) and node.args:
        # Tasks have $AIRFLOW_HOME, and can import the folder's modules anyway.
        if isinstance(node.args[0], ast.Constant) and node.args[0].value == "AIRFLOW_HOME":
            return
        is_needed = is_needed and not ast.unparse(node.func).startswith("sys.path.")
    children = list(ast.iter_child_nodes(node))
    if isinstance(node, ast.JoinedStr):
        # The text after a value continues a path that starts elsewhere.
        parts = (it.value if isinstance(it, ast.Constant) else "{}" for it in node.values)
        yield node.lineno, "".join(map(str, parts)), is_needed
        children = [it for it in children if not isinstance(it, ast.Constant)]
    for child in children:
        yield from _strings(child, is_needed)
