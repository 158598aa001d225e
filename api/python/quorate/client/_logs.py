"""Reads the logs of a run in pieces. Each request names its offset, so any server can continue."""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Iterator

from ._errors import ApiError, Unavailable
from ._results import Json, LogLine, Run
from ._transport import Request, Transport, route

PIECE_BYTES = 4 << 20
POLL_SECONDS = 0.5

_log = logging.getLogger("quorate.client")


class LogReader:
    """The position in each log of one run and its child runs."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._offsets: dict[str, int] = {}
        self._first_attempts: dict[tuple[str, str], int] = {}
        # The paths of the logs, and the IDs of the child runs, that were read to their end.
        self._finished: set[str] = set()
        # How often a log was left for the next pass.
        self._misses = 0
        self._is_first_pass = True
        self._is_last_pass = False

    def read(self, run: str, task: str | None, follow: bool) -> Iterator[LogLine]:
        """Yield each line once."""
        while True:
            # The state is read first, so that the last pass starts after the last line.
            if task is None:
                self._is_last_pass = not follow or Run.of(self._get("runs", run)).finished
                yield from self._run(run)
            else:
                view = self._get("runs", run, "tasks", task)
                if "done_by" in view:
                    run = view["done_by"]
                    continue
                self._is_last_pass = not follow or _has_ended(view)
                yield from self._task(run, {**view, "id": task}, "")
            if self._is_last_pass:
                return
            self._is_first_pass = False
            time.sleep(POLL_SECONDS)

    def _get(self, *segments: str) -> Json:
        found: Json = self._transport.call(Request("GET", route(*segments)))
        return found

    def _run(self, run: str, prefix: str = "", parent: str = "") -> Iterator[LogLine]:
        for task in self._transport.items(route("runs", run, "tasks"), {}):
            # An item of a loop, such as `load.3`, already has the name of its parent.
            yield from self._task(run, task, prefix if "item" in task else prefix + parent)

    def _task(self, run: str, task: Json, prefix: str) -> Iterator[LogLine]:
        name, children = task["id"], task.get("runs", [])
        latest = max((one["attempt"] for one in task["attempts"] + children), default=0)
        first = self._first_attempts.setdefault((run, name), latest if self._is_first_pass else 0)
        for attempt in task["attempts"]:
            number, has_ended = attempt["attempt"], "ended_at" in attempt
            path = route("runs", run, "tasks", name, "attempts", number, "log")
            if number < first or path in self._finished:
                continue
            try:
                yield from (LogLine.of(prefix + name, number, raw) for raw in self._lines(path))
            except (ApiError, Unavailable) as error:
                # A lost worker must not hide the attempt that replaces its own.
                is_lost = error.code in ("worker-unreachable", "no-such-file")
                if not is_lost or (self._is_last_pass and number == latest):
                    raise
                if number == latest:
                    self._misses += 1
                    continue
                _log.warning("the log of attempt %s of %s is incomplete: %s", number, name, error)
            if has_ended:
                self._finished.add(path)
        for child in children:
            if child["attempt"] >= first:
                yield from self._child(child["run"], task, prefix)

    def _child(self, run: str, task: Json, prefix: str) -> Iterator[LogLine]:
        if run in self._finished:
            return
        misses = self._misses
        try:
            has_ended = Run.of(self._get("runs", run)).finished
            yield from self._run(run, prefix, f"{task['id']}/")
        except ApiError as error:
            if error.code != "no-such-run":
                raise
            _log.warning("run %s of task %s was deleted, or you may not read it", run, task["id"])
            has_ended = True
        if has_ended and self._misses == misses:
            self._finished.add(run)

    def _lines(self, path: str) -> Iterator[Json]:
        while True:
            query = {"format": "ndjson", "offset": self._offsets.get(path, 0)}
            piece = self._transport.send(Request("GET", path, query, bytes_max=PIECE_BYTES))
            # A piece can end in the middle of a line, which the next request reads again.
            lines = [json.loads(line) for line in piece.split(b"\n")[:-1] if line]
            if not lines:
                return
            self._offsets[path] = lines[-1]["next"]
            yield from lines


def _has_ended(task: Json) -> bool:
    return task["state"] not in ("waiting", "queued", "asking", "running", "retrying")
