"""The values that the client returns. A `raw` field holds the whole JSON object of the API."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

Json = dict[str, Any]


def _time(text: str) -> datetime:
    # Before Python 3.11, `fromisoformat` takes no `Z`, and only 3 or 6 decimals.
    text = re.sub(r"\.\d+", lambda found: found[0].ljust(7, "0")[:7], text)
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


@dataclass(frozen=True)
class Applied:
    """The latest version of a workflow, and whether the call created it."""

    name: str
    version: int
    changed: bool

    @classmethod
    def of(cls, raw: Json) -> Applied:
        return cls(raw["name"], raw["version"], raw["changed"])


@dataclass(frozen=True)
class Run:
    """A run at the time of the request."""

    id: str
    workflow: str
    version: int
    state: str
    logical_time: datetime
    outputs: Json
    raw: Json = field(repr=False)

    @classmethod
    def of(cls, raw: Json) -> Run:
        date, outputs = _time(raw["logical_time"]), raw.get("outputs") or {}
        return cls(raw["id"], raw["workflow"], raw["version"], raw["state"], date, outputs, raw)

    @property
    def finished(self) -> bool:
        return self.state in ("succeeded", "failed", "cancelled", "timed_out")


@dataclass(frozen=True)
class LogLine:
    """A line without its line feed. If `partial`, it continues in the next line of its stream."""

    task: str
    attempt: int
    stream: str
    text: str
    partial: bool
    time: datetime | None

    @classmethod
    def of(cls, task: str, attempt: int, raw: Json) -> LogLine:
        time = _time(raw["ts"]) if raw["ts"] else None
        return cls(task, attempt, raw["stream"], raw["line"], raw.get("partial", False), time)

    def __str__(self) -> str:
        return f"{self.task} | {self.text}"


@dataclass(frozen=True)
class Date:
    """The state of a logical date over all its runs. The time has the workflow's UTC offset."""

    logical_time: datetime
    state: str
    stale: bool | None
    raw: Json = field(repr=False)

    @classmethod
    def of(cls, raw: Json) -> Date:
        time = _time(raw["logical_time"]).astimezone(_time(raw["local"]).tzinfo)
        return cls(time, raw["state"], raw.get("stale"), raw)


@dataclass(frozen=True)
class RepairPlan:
    """The dates that a repair would handle, in order. `digest` identifies the plan."""

    digest: str
    dates: list[Json]
    warnings: list[str]


@dataclass(frozen=True)
class Backfill:
    """The part of a repair that covers one workflow, with its numbers of runs."""

    id: int
    state: str
    succeeded: int
    failed: int
    raw: Json = field(repr=False)

    @classmethod
    def of(cls, raw: Json) -> Backfill:
        return cls(raw["id"], raw["state"], raw["succeeded"], raw["failed"], raw)
