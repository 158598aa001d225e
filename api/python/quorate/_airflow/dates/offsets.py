"""How far the runs of one DAG are from those of another, in Quorate's logical dates."""

from __future__ import annotations

import functools
import math
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from typing import Union

from .cron import INSTANT, UTC, Cron

# The least and the most seconds. They differ if months or clock changes come into play.
Offsets = tuple[int, int]
Interval = Union[Cron, timedelta]

# The reach of a workflow's `links`.
SECONDS_MAX = 62 * 86400


def days() -> Iterator[datetime]:
    """Yield a time on each day of a fixed year. The hours vary."""
    start = datetime(2025, 1, 1, tzinfo=UTC)
    return (start + timedelta(days=day, minutes=day * 433 % 1440) for day in range(365))


def spread(spans: Iterable[timedelta]) -> Offsets | None:
    seconds = [it.total_seconds() for it in spans]
    if not seconds or max(map(abs, seconds)) > SECONDS_MAX:
        return None
    return math.floor(min(seconds)), math.ceil(max(seconds))


@functools.cache
def of_sensor(own: Interval, other: Interval, delta: timedelta) -> Offsets | None:
    """A run is at the end of its interval, but a sensor compares the starts."""
    if isinstance(own, Cron):
        if own == other and not delta:
            return 0, 0
        ends = {it for it in map(own.after, days()) if it}
        pairs = [(end, start - delta) for end in ends if (start := own.before(end))]
    else:
        starts = filter(None, map(other.after, days())) if isinstance(other, Cron) else days()
        pairs = [(start + delta + own, start) for start in set(starts)]
    return spread(end - time for time, start in pairs if (end := _end(other, start)))


def _end(interval: Interval, start: datetime) -> datetime | None:
    if isinstance(interval, timedelta):
        return start + interval
    return interval.after(start) if interval.after(start - INSTANT) == start else None
