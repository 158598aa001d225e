"""Names the settings that a repository gives to Airflow through its containers.

Their values depend on the service, on overrides and on the deploying shell, so none is taken.
"""

from __future__ import annotations

import os
import re
from fnmatch import fnmatch
from pathlib import Path

from . import config, shell
from .report import Problem
from .request import Request

FILES = ("*.env", ".env.*", "*compose*.y*ml", "Dockerfile*", "*.Dockerfile", "*values*.y*ml")
BYTES_MAX = 1 << 20

NAME = re.compile(r"\bAIRFLOW_(?:_[A-Z0-9_]+?__|VAR_|CONN_)[A-Z0-9_]+")
COMMENT = re.compile(r"(?:^|\s)#.*")


def check(request: Request) -> list[Problem]:
    """Call this before Airflow is loaded, which replaces the shell's options."""
    known = {*os.environ, *request.env, *shell.stored(request)}
    paths = sorted([*request.root.glob("*"), *request.root.glob("*/*")])
    lost = {
        request.relative(path): names
        for path in paths
        if any(fnmatch(path.name, pattern) for pattern in FILES)
        and (names := set(filter(_matters, _names(path) - known)))
    }
    if not lost:
        return []
    listed = ", ".join(sorted(set[str]().union(*lost.values())))
    flag = "--env-file" if request.command == "run" else "--environment"
    message = f"DAG files and tasks do not get these settings of {', '.join(lost)}: {listed}"
    return [Problem("", None, message, f"set those that you need through {flag}", "warning")]


def _names(path: Path) -> set[str]:
    if not path.is_file() or not os.access(path, os.R_OK):
        return set()
    with path.open("rb") as file:
        # The names are ASCII, so this also reads UTF-16.
        text = file.read(BYTES_MAX).replace(b"\0", b"").decode("ascii", "ignore")
    return {name for line in text.splitlines() for name in NAME.findall(COMMENT.sub("", line))}


def _matters(name: str) -> bool:
    if name.startswith(shell.SETTINGS):
        return True
    _, section, key = name.lower().split("__", 2)
    return (
        key in config.OPTIONS.get(section, "").split()
        or (section, key) in (*config.BACKENDS, config.BUNDLES)
        or not config.is_replaced(section, key)
    )
