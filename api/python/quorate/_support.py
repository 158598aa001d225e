"""The parts of a task's runtime that most attempts never need."""

from __future__ import annotations

import os
import re
import sys
from typing import Any

# `quorate run` in a terminal sets this to a socket, which it connects to that terminal.
TERMINAL = "RUN_TERMINAL"

# A longer line is left out whole, because a shortened secret would escape the masks of the log.
LINE_CHARS_MAX = 1000


def report(cls: type[BaseException], error: BaseException, traceback: Any) -> None:
    """Print an exception, and end with its summary. The last line becomes the task's error."""
    sys.__excepthook__(cls, error, traceback)
    has_more = bool(getattr(error, "__notes__", None))
    while cls.__name__.endswith("ExceptionGroup") and (inner := getattr(error, "exceptions", ())):
        error, cls, has_more = inner[0], type(inner[0]), True
    lines = str(error).strip().splitlines()
    if has_more or len(lines) > 1:
        first = [line for line in lines[:1] if len(line) <= LINE_CHARS_MAX]
        print(cls.__name__, *first, sep=": ", file=sys.stderr)


def debug(*_: Any) -> None:
    """Give `breakpoint()` the terminal of a local run."""
    if TERMINAL not in os.environ:
        sys.exit("error: breakpoint() needs `quorate run` in a terminal; or set PYTHONBREAKPOINT=0")
    import pdb  # noqa: T100 - this is the debugger's hook
    import socket

    link = socket.socket(socket.AF_UNIX)
    link.connect(os.environ[TERMINAL])
    commands = link.makefile("r", encoding="utf-8", errors="replace")
    answers = link.makefile("w", encoding="utf-8", errors="replace")
    pdb.Pdb(stdin=commands, stdout=answers, nosigint=True).set_trace(sys._getframe(2))


def distributions(versions: dict[str, str], wanted: str | None) -> list[Any]:
    """Describe the project's own packages, which are shipped and not installed."""
    from importlib import metadata

    class Shipped(metadata.Distribution):
        def __init__(self, name: str) -> None:
            self.text = f"Metadata-Version: 2.1\nName: {name}\nVersion: {versions[name]}\n"

        def read_text(self, filename: str) -> str | None:
            return self.text if filename == "METADATA" else None

        def locate_file(self, path: Any) -> Any:
            return path

    def plain(name: str) -> str:
        return re.sub(r"[-_.]+", "-", name).lower()

    return [Shipped(name) for name in versions if wanted is None or plain(name) == plain(wanted)]
