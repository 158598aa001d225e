"""Saves the endings of calls on the worker's disk until the cluster has them.

If the process dies first, the worker adds them to the attempt's report.
"""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Callable, Iterator


class Endings:
    def __init__(self, path: str) -> None:
        self.file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW, 0o600)
        self.lock = threading.Lock()
        self.unsent, self.has_any = 0, False

    @contextlib.contextmanager
    def saved(self, line: bytes) -> Iterator[None]:
        """Keep an ending at least until the block has sent it."""
        with self.lock:
            self.unsent, self.has_any = self.unsent + 1, True
            # On a full disk, the ending can still reach the cluster.
            with contextlib.suppress(OSError):
                os.write(self.file, line)
        yield
        with self.lock:
            self.unsent -= 1

    def clear_if(self, is_confirmed: Callable[[], bool]) -> None:
        """Empty the file if `is_confirmed()` says that all that was sent is recorded."""
        with self.lock:
            if self.has_any and not self.unsent and is_confirmed():
                self.has_any = False
                with contextlib.suppress(OSError):
                    os.ftruncate(self.file, 0)
