"""What an attempt leaves for the next attempt of the same task, even across a retry."""

from __future__ import annotations

import json
from pathlib import Path

from ..cluster import Lost
from .contract import ARTIFACTS, Json
from .instance import Refused
from .runs import Runs

FILE = f"{ARTIFACTS}/attempt.json"


class Handover:
    def __init__(self, runs: Runs) -> None:
        self._instance = me = runs.instance
        last: Json = {"attempt": 0, "store": {}}
        if me.attempt > 1 and not me.callback:
            item = me.map_index if me.map_index >= 0 else None
            try:
                data = runs.cluster.artifact(runs.own.id, me.task_id, FILE, item)
            except Lost:
                data = None
            last = json.loads(data or "{}")
            if last.get("attempt") != me.attempt - 1:
                last = {}
        self._store: Json | None = last.get("store")
        # False after a loss or a crash, when the last attempt may not have seen what it started.
        self.follows_reported_failure = last.get("state") in ("failed", "up_for_retry")

    @property
    def store(self) -> Json:
        """The entries of Airflow's task state store."""
        if self._store is None:
            raise Refused(
                "the task state store was lost with an earlier attempt; check what that attempt "
                "started, then run `quorate retry` on the run"
            )
        return self._store

    def write(self, folder: Path) -> None:
        me = self._instance
        notes = {"attempt": me.attempt, "state": me.report.get("state"), "store": self._store}
        (folder / FILE).write_text(json.dumps(notes))
