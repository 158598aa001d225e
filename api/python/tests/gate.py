"""Takes shares of the gate that limits the load of all tests; see tests/support/src/gate.rs."""

from __future__ import annotations

import fcntl
import time
from io import BufferedWriter
from pathlib import Path

FOLDER = Path(__file__).resolve().parents[3] / "target/gate"
SHARES = 5
# Queuing for each short test would take longer than the test.
TURN_SECONDS = 10


class Gate:
    def __init__(self, wanted: int, folder: Path = FOLDER) -> None:
        self._wanted = wanted
        self._folder = folder
        self._taken: list[BufferedWriter] = []
        self._turn_ends = 0.0

    def take_turn(self) -> None:
        """Return with the shares. After a full turn, first let the waiting tests in."""
        if self._taken and time.monotonic() < self._turn_ends:
            return
        self.release()
        self._folder.mkdir(parents=True, exist_ok=True)
        with (self._folder / "queue").open("wb") as queue:
            fcntl.flock(queue, fcntl.LOCK_EX)
            while not self._collect():
                time.sleep(0.01)
        self._turn_ends = time.monotonic() + TURN_SECONDS

    def _collect(self) -> bool:
        for number in range(SHARES):
            share = (self._folder / str(number)).open("wb")
            try:
                fcntl.flock(share, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                share.close()
                continue
            self._taken.append(share)
            if len(self._taken) == self._wanted:
                return True
        return False

    def release(self) -> None:
        while self._taken:
            with self._taken.pop() as share:
                fcntl.flock(share, fcntl.LOCK_UN)
