"""Starts each line that a call prints with the call's name, so that the log of one can be found."""

from __future__ import annotations

import io
import os
import sys
import threading
from typing import Any

from .call import current

# The worker reads the lines that start so.
COMMAND = "::"


class Labelled(io.TextIOWrapper):
    def __init__(self, stream: Any) -> None:
        super().__init__(
            stream.buffer,
            stream.encoding,
            stream.errors,
            line_buffering=True,
            write_through=stream.write_through,
        )
        vars(self)["mode"] = stream.mode
        self.reset()
        os.register_at_fork(after_in_child=self.reset)

    def reset(self) -> None:
        self.lock = threading.RLock()
        # The label of the line that has no end yet, and of those that another label has cut off.
        self.open: str | None = None
        self.cut: set[str] = set()

    def write(self, text: str) -> int:
        if not isinstance(text, str) or not text:
            return super().write(text)
        call = current.get()
        label = f"[{call.label}] " if call and call.label else ""
        with self.lock:
            rest = text.removeprefix("\n") if label in self.cut else text
            self.cut.discard(label)
            if rest:
                super().write(self.labelled(rest, label))
        return len(text)

    def labelled(self, text: str, label: str) -> str:
        lines, start = text.split("\n"), ""
        if self.open not in (None, label):
            self.cut.add(str(self.open))
            self.open, start = None, "\n"
        for at in range(self.open is not None, len(lines) - (not lines[-1])):
            lines[at] = lines[at] if lines[at].startswith(COMMAND) else label + lines[at]
        self.open = None if text.endswith("\n") else label
        return start + "\n".join(lines)


def install() -> None:
    sys.stdout, sys.stderr = Labelled(sys.stdout), Labelled(sys.stderr)
