"""Cron patterns in croniter's dialect, and the times at which Quorate fires for them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any
from zoneinfo import ZoneInfo

UTC = timezone.utc
INSTANT = timedelta(microseconds=1)
PATTERN_BYTES_MAX = 180

_DAY = timedelta(days=1)
# In croniter's order: minute, hour, day, month, weekday, second and year.
_RANGES = [(0, 59), (0, 23), (1, 31), (1, 12), (0, 6), (0, 59), (1970, 2099)]


class Unsupported(Exception):
    """A timetable that would run at other times than in Airflow."""

    def __init__(self, message: str, help: str) -> None:
        super().__init__(message)
        self.message, self.help = message, help


def _croniter(expression: str, start: datetime | None = None) -> Any:
    from croniter import croniter

    return croniter(expression, start)


def _field(values: Sequence[Any], position: int) -> str:
    """Write a field's values with plain ranges and steps, which mean the same in both dialects."""
    numbers = sorted({it for it in values if isinstance(it, int)})
    words = sorted({it.upper() for it in values if isinstance(it, str)})
    if "*" in words:
        return "*"
    step = numbers[1] - numbers[0] if len(numbers) > 3 else 1
    if step > 1 and numbers == list(range(numbers[0], numbers[-1] + 1, step)):
        low, high = _RANGES[position]
        is_whole = position in (0, 1, 3, 5) and numbers[0] == low and numbers[-1] + step > high
        return ",".join([f"*/{step}" if is_whole else f"{numbers[0]}-{numbers[-1]}/{step}", *words])
    firsts = [it for it in numbers if it - 1 not in numbers]
    lasts = [it for it in numbers if it + 1 not in numbers]
    return ",".join([*(str(a) if a == b else f"{a}-{b}" for a, b in zip(firsts, lasts)), *words])


def merge(expressions: Sequence[str]) -> str:
    """Return one pattern with the times of all, if they differ in a single field."""
    if len(set(expressions)) == 1:
        return expressions[0]
    parsed = [_croniter(it).expanded for it in expressions]
    columns = [[it[at] for it in parsed] for at in range(5)]
    differing = [at for at, values in enumerate(columns) if any(it != values[0] for it in values)]
    is_plain = all(re.fullmatch(r"([-\d*/,]+ ){4}[-\d*/,]+", pattern(it)) for it in expressions)
    # A day or a weekday of `*` changes how the other one counts.
    changes_days = any(at in (2, 4) and ["*"] in columns[at] for at in differing)
    if not is_plain or len(differing) > 1 or changes_days:
        raise Unsupported(
            f"the cron patterns {', '.join(map(repr, expressions))} cannot be written as one",
            "use patterns that differ in only one field, or make a DAG for each pattern",
        )
    return " ".join(
        _field([it for values in column for it in values], at) for at, column in enumerate(columns)
    )


def pattern(expression: str) -> str:
    """Translate a pattern to Quorate's `posix` dialect."""
    if re.search(r"(?i)(^|[\s,])[rh]|[\dl]w|w\d", expression):
        raise Unsupported(
            f"the cron pattern {expression!r} has a random value or a nearest weekday",
            "replace R, H and W with fixed values",
        )
    parsed = _croniter(expression)
    fields = [_field(values, at) for at, values in enumerate(parsed.expanded)]
    if parsed.nth_weekday_of_month:
        weeks = [(day, it) for day, found in parsed.nth_weekday_of_month.items() for it in found]
        if fields[2] != "*" or set(parsed.expanded[4]) - {"*"} != {day for day, _ in weeks}:
            raise Unsupported(
                f"the cron pattern {expression!r} mixes a numbered weekday with other days",
                "use only numbered weekdays, as in `0 9 * * 1#1,5#3`",
            )
        fields[4] = ",".join(sorted(f"{day}L" if it == "l" else f"{day}#{it}" for day, it in weeks))
    text = " ".join(fields[5:6] + fields[:5] + fields[6:])
    if max(len(text), len(expression)) > PATTERN_BYTES_MAX:
        raise Unsupported(
            f"the cron pattern is longer than {PATTERN_BYTES_MAX} bytes", "use ranges and steps"
        )
    return text


@dataclass(frozen=True)
class Cron:
    """A pattern in a zone. Its methods take and return times in UTC."""

    expression: str
    zone: str

    @property
    def is_hourly(self) -> bool:
        return bool(_croniter(self.expression).expanded[1] == ["*"])

    @property
    def is_daily(self) -> bool:
        """Whether all days have the same times."""
        parsed = _croniter(self.expression)
        days = parsed.expanded[2:5] + parsed.expanded[6:]
        return all(it == ["*"] for it in days) and not parsed.nth_weekday_of_month

    @property
    def dst(self) -> list[str]:
        """The daylight saving policy that Airflow applies to the pattern."""
        return ["skip", "both"] if self.is_hourly else ["shift", "last"]

    def after(self, time: datetime) -> datetime | None:
        return next(self.times(time), None)

    def before(self, time: datetime) -> datetime | None:
        return next(self.times(time, -1), None)

    def times(self, time: datetime, direction: int = 1) -> Iterator[datetime]:
        """Yield the times after `time`, or with the direction -1 those before it, nearest first."""
        from croniter import CroniterBadDateError

        def margin(around: datetime) -> timedelta:
            return abs(offset(self.zone, around + _DAY) - offset(self.zone, around - _DAY))

        def distance(other: datetime) -> timedelta:
            return (other - time) * direction

        # Near a clock change, local times are out of order by up to the size of the change.
        start = time + offset(self.zone, time) - (margin(time) + timedelta(seconds=1)) * direction
        local = _croniter(self.expression, start.replace(tzinfo=None, microsecond=0))
        step, is_hourly = local.get_next if direction > 0 else local.get_prev, self.is_hourly
        pending: set[datetime] = set()
        while True:
            try:
                found = self._instants(step(datetime), is_hourly)
            except CroniterBadDateError:
                yield from sorted(pending, key=distance)
                return
            pending.update(it for it in found if distance(it) > timedelta())
            if found:
                settled = min(map(distance, found)) - margin(found[0])
                ready = sorted((it for it in pending if distance(it) <= settled), key=distance)
                pending.difference_update(ready)
                yield from ready

    def _instants(self, local: datetime, is_hourly: bool) -> list[datetime]:
        zone = ZoneInfo(self.zone)
        first, second = (local.replace(tzinfo=zone, fold=it).astimezone(UTC) for it in (0, 1))
        if is_hourly:
            is_skipped = first > second
            return [] if is_skipped else [first, second]
        return [max(first, second)]


def offset(zone: str, time: datetime) -> timedelta:
    return time.astimezone(ZoneInfo(zone)).utcoffset() or timedelta()


def clock_changes(zone: str, start: datetime, end: datetime) -> Iterator[datetime]:
    """Yield the first full hour of UTC from which each new offset applies."""
    day = start.replace(minute=0, second=0, microsecond=0)
    while day < end:
        if offset(zone, day) != offset(zone, day + _DAY):
            hours = (day + timedelta(hours=it) for it in range(25))
            yield next(it for it in hours if offset(zone, it) != offset(zone, day))
        day += _DAY
