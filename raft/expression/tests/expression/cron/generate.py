"""Computes reference cron occurrences over two years, independently of Quorate.

    python3 tests/expression/cron/generate.py > tests/expression/cron/expected.tsv

Tests every minute in every zone against each pattern, using only Python's standard library.
A time skipped by a clock change is either delayed by the length of the gap (`shift`) or dropped
(`skip`). A repeated time fires on its `first` occurrence, its `last`, or `both`.

Columns: zone, pattern, policy for skipped times, policy for repeated times, number of occurrences,
their sum in minutes since 1970, and the occurrences within three hours of a clock change.
"""

import calendar
from datetime import UTC, datetime, timedelta
from itertools import product
from zoneinfo import ZoneInfo

BEGIN, END = datetime(2027, 1, 1, tzinfo=UTC), datetime(2029, 1, 1, tzinfo=UTC)
MINUTE = timedelta(minutes=1)

# Clocks change by half an hour in Lord Howe, and at midnight in Cairo and Santiago.
ZONES = ["Europe/Paris", "America/New_York", "Australia/Lord_Howe", "Africa/Cairo", "America/Santiago"]


def last_day(t):
    return t.day == calendar.monthrange(t.year, t.month)[1]


PATTERNS = {
    "30 2 * * *": lambda t: (t.hour, t.minute) == (2, 30),
    "0 0 * * *": lambda t: (t.hour, t.minute) == (0, 0),
    "*/20 2 * * *": lambda t: t.hour == 2 and t.minute % 20 == 0,
    "15 0-3/3,23 * * SAT,7": lambda t: t.minute == 15 and t.hour in (0, 3, 23) and t.weekday() > 4,
    "45 1 L * *": lambda t: (t.hour, t.minute) == (1, 45) and last_day(t),
}

for name in ZONES:
    zone = ZoneInfo(name)
    shown, skipped, changes = [], [], []
    at, before = BEGIN, (BEGIN - MINUTE).astimezone(zone).utcoffset()
    while at < END:
        local = at.astimezone(zone)
        offset = local.utcoffset()
        assert offset is not None and before is not None
        if offset != before:
            changes.append(at)
            wall = local.replace(tzinfo=None) - (offset - before)
            while offset > before and wall < local.replace(tzinfo=None):
                skipped.append((wall, (wall - before).replace(tzinfo=UTC)))
                wall += MINUTE
        twin = local.replace(fold=1 - local.fold)
        is_repeated = twin.utcoffset() != offset and twin.astimezone(UTC).astimezone(zone) == twin
        is_repeated = is_repeated and twin.astimezone(UTC) != at
        shown.append((local.replace(tzinfo=None), at, is_repeated, local.fold))
        at, before = at + MINUTE, offset
    for (pattern, means), gap, fold in product(PATTERNS.items(), ["skip", "shift"], ["first", "last", "both"]):
        counted = {"first": (0,), "last": (1,), "both": (0, 1)}[fold]
        found = {at for wall, at, twice, half in shown if means(wall) and (not twice or half in counted)}
        if gap == "shift":
            found |= {at for wall, at in skipped if means(wall)}
        minutes = sorted(int(at.timestamp()) // 60 for at in found)
        near = [m for m in minutes if any(abs(m - c.timestamp() // 60) <= 180 for c in changes)]
        print(name, pattern, gap, fold, len(minutes), sum(minutes), ",".join(map(str, near)), sep="\t")
