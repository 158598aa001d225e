"""Names the settings that a repository gives to Airflow through its containers.

Their values depend on the service, on overrides and on the deploying shell, so none is taken.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from fnmatch import fnmatch
from importlib import import_module
from pathlib import Path

from .. import layout
from . import config, shell
from .report import Problem
from .request import Request

FILES = """*.env .env.* *compose*.y*ml Dockerfile* *.Dockerfile *values*.y*ml startup.sh
    airflow_settings.yaml"""
BYTES_MAX = 1 << 20

NAME = re.compile(r"\bAIRFLOW_(?:_[A-Z0-9_]+?__|VAR_|CONN_)[A-Z0-9_]+")
WORD = re.compile(r"\b[A-Z][A-Z0-9_]+\b")
ASSIGNED = re.compile(r"""(?m)(?:^[ \t"'-]*|\b(?:ENV|export) +)(\w+)["' ]*[=:]|\bname: "?(\w+)""")
COMMENT = re.compile(r"(?m)(?:^|[ \t])#.*")


def check(request: Request, known: set[str]) -> list[Problem]:
    """`known` has the variables of the user's shell, which other checks cover."""
    known = {*known, *request.env, *shell.stored(request)}
    paths = sorted([*request.root.glob("*"), *request.root.glob("*/*")])
    paths = [it for it in paths if any(fnmatch(it.name, pattern) for pattern in FILES.split())]
    used = _words_of_code(request.root) if paths else set()
    lost = {request.relative(it): names for it in paths if (names := _names(it, used) - known)}
    if not lost:
        return []
    listed = ", ".join(sorted(set[str]().union(*lost.values())))
    flag = "--env-file" if request.command == "run" else "--environment"
    message = f"DAG files and tasks do not get these settings of {', '.join(lost)}: {listed}"
    return [
        Problem(
            "",
            None,
            message,
            f"set those that you need through {flag}",
            "airflow-lost-deployment-setting",
        )
    ]


def _names(path: Path, used: set[str]) -> set[str]:
    """Return the settings of Airflow in a file, and the other variables that are `used`."""
    text = _read(path)
    nested = _nested(text) if path.suffix in (".yaml", ".yml") else set()
    text = COMMENT.sub("", text)
    plain = {one or other for one, other in ASSIGNED.findall(text)} & used
    own = filter(_matters, {*NAME.findall(text), *nested})
    return {*own, *(name for name in plain if not name.startswith(shell.PROVIDED))}


def _nested(text: str) -> set[str]:
    """Name the `config` of Airflow's Helm chart, and the settings of Astro's file, as variables."""
    yaml, found = import_module("yaml"), set[str]()
    # A file with another structure has none of them.
    with suppress(yaml.YAMLError, AttributeError, TypeError, ValueError, RecursionError):
        top = yaml.safe_load(text)
        for owner in (top, top.get("airflow") or {}):
            for section, options in (owner.get("config") or {}).items():
                if isinstance(options, dict):
                    found.update(config.variable(section, key) for key in options)
            lists = [("variables", "variable_name"), ("connections", "conn_id")]
            for prefix, (kind, key) in zip(shell.SETTINGS, lists):
                names = (it.get(key) for it in owner.get(kind) or [])
                found.update(f"{prefix}{name}".upper() for name in names if name)
    return found


def _words_of_code(root: Path) -> set[str]:
    found: set[str] = set()
    for top in (layout.dags_folder(root), layout.plugins_folder(root), root / "include"):
        for folder, folders, names in os.walk(top):
            folders[:] = [it for it in folders if it != "site-packages" and it[0] != "."]
            for name in (it for it in names if it.endswith((".py", ".sh", ".sql", "profiles.yml"))):
                found.update(WORD.findall(_read(Path(folder, name))))
    return found


def _read(path: Path) -> str:
    if not path.is_file() or not os.access(path, os.R_OK):
        return ""
    with path.open("rb") as file:
        # The names are ASCII, so this also reads UTF-16.
        text = file.read(BYTES_MAX).replace(b"\0", b"").decode("ascii", "ignore")
    return "\n".join(text.splitlines())


def _matters(name: str) -> bool:
    if name.startswith(shell.SETTINGS):
        return True
    _, section, key = name.lower().split("__", 2)
    return (
        key in config.OPTIONS.get(section, "").split()
        or (section, key) in (*config.BACKENDS, config.BUNDLES)
        or not config.is_replaced(section, key)
    )
