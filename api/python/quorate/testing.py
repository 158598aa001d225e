"""Support for tests of tasks and workflows."""

from __future__ import annotations

import contextlib
import datetime
import json
import os
import subprocess
import sys
import tempfile
import zoneinfo
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock
from urllib.parse import unquote, urlsplit

from . import _runtime, context
from ._compiler import imports
from ._types import ZONE, parse
from ._values import encode
from .client._deploy import find_binary

_PORTS = {"postgres": 5432, "postgresql": 5432, "mysql": 3306, "http": 80, "https": 443, "ssh": 22}


def load(path: str | os.PathLike[str]) -> Any:
    """Import a `NAME.quorate.py` file. Its folder and its project are added to `sys.path`."""
    file = Path(path).absolute()
    roots = map(str, imports.default_roots(file.parent.resolve()))
    sys.path[:0] = [root for root in roots if root not in sys.path]
    return _runtime.load(str(file))


class Result(NamedTuple):
    """The end of a run. `log` has the progress and the output of the tasks."""

    state: str
    outputs: dict[str, str]
    failed_tasks: list[str]
    log: str


def run(
    path: str | os.PathLike[str],
    params: Mapping[str, Any] | None = None,
    *,
    workflow: str | None = None,
    date: datetime.date | str | None = None,
    secrets: Mapping[str, str] | None = None,
    check: bool = True,
) -> Result:
    """Run a workflow file on a temporary node, with its order, conditions, retries and hooks.

    With `check`, a run that does not succeed raises `AssertionError`.
    """
    binary = find_binary()
    if binary is None:
        raise RuntimeError("testing.run needs the quorate binary, which runs on Linux; install it")
    command = [binary, "run", os.fspath(path) + (f":{workflow}" if workflow else "")]
    command += ["--output=json", "--color=never", *([f"--logical-time={date}"] if date else [])]
    plain = {name: "" if it is None else encode(it)[1] for name, it in (params or {}).items()}
    texts = {name: it if isinstance(it, str) else json.dumps(it) for name, it in plain.items()}
    # On the command line, `@` would name a file.
    command += [f"--param={it}={texts.pop(it)}" for it in plain if not texts[it].startswith("@")]
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        print(json.dumps(texts), file=file, flush=True)
        done = subprocess.run(
            [*command, f"--params-file={file.name}"],
            env={"QUORATE_PYTHON": sys.executable, **os.environ, **(secrets or {})},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            check=False,
        )
    if not done.stdout.strip():
        raise RuntimeError(done.stderr.strip())
    ended = json.loads(done.stdout)
    if check and ended["state"] != "succeeded":
        raise AssertionError(f"the run ended as {ended['state']}:\n{done.stderr}")
    return Result(ended["state"], ended["outputs"], ended.get("failed_tasks", []), done.stderr)


@contextlib.contextmanager
def task_context(
    date: datetime.date | str | None = None,
    *,
    interval_start: datetime.date | str | None = None,
    timezone: str = "UTC",
    secrets: Mapping[str, str] | None = None,
    connections: Mapping[str, str] | None = None,
    variables: Mapping[str, Any] | None = None,
    attempt: int = 1,
) -> Iterator[None]:
    """Set the values of `quorate.context`. `connections` holds URLs."""
    zone = datetime.timezone.utc if timezone == "UTC" else zoneinfo.ZoneInfo(timezone)
    env = {
        ZONE: timezone,
        "QUORATE_RUN_ID": "test",
        "QUORATE_IDEMPOTENCY_KEY": "test/task",
        "QUORATE_ATTEMPT": str(attempt),
        "QUORATE_FENCING_TOKEN": str(attempt),
        "QUORATE_EXIT_SKIP": "99",
        "QUORATE_EXIT_RESCHEDULE": "98",
        "QUORATE_OUTPUT": os.devnull,
        **(secrets or {}),
        **{
            f"VARIABLE_{context._prefix(it)}": json.dumps(to)
            for it, to in (variables or {}).items()
        },
    }
    for name, given in zip(context._TIMES, [date, interval_start or date, date]):
        if given is not None:
            moment = parse(str(given), "datetime")
            env[name] = moment.replace(tzinfo=moment.tzinfo or zone).isoformat()
    for name, text in (connections or {}).items():
        url = urlsplit(text.removeprefix("jdbc:"))
        parts = {
            "URL": text,
            "HOST": url.hostname or "",
            "PORT": str(url.port or _PORTS.get(url.scheme) or ""),
            "DATABASE": unquote(url.path.removeprefix("/") if url.netloc else url.path),
            "USER": unquote(url.username or ""),
            "PASSWORD": unquote(url.password or ""),
        }
        env.update({f"{context._prefix(name)}_{key}": part for key, part in parts.items()})
    with mock.patch.dict(os.environ, env):
        yield
