"""Support for unit tests of tasks."""

from __future__ import annotations

import contextlib
import datetime
import os
import sys
import zoneinfo
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from unittest import mock
from urllib.parse import unquote, urlsplit

from . import _runtime, context
from ._compiler import imports
from ._types import ZONE, parse

_PORTS = {"postgres": 5432, "postgresql": 5432, "mysql": 3306, "http": 80, "https": 443, "ssh": 22}


def load(path: str | os.PathLike[str]) -> Any:
    """Import a `NAME.quorate.py` file. Its folder and its project are added to `sys.path`."""
    file = Path(path).absolute()
    roots = map(str, imports.default_roots(file.parent.resolve()))
    sys.path[:0] = [root for root in roots if root not in sys.path]
    return _runtime.load(str(file))


@contextlib.contextmanager
def task_context(
    date: datetime.date | str | None = None,
    *,
    interval_start: datetime.date | str | None = None,
    timezone: str = "UTC",
    secrets: Mapping[str, str] | None = None,
    connections: Mapping[str, str] | None = None,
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
