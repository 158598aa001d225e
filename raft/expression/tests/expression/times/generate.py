"""Writes expected.tsv: times in several forms, ordered by Python's `zoneinfo`.

Usage: python3 generate.py > expected.tsv
"""

import random
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

ZONES = ["UTC", "Europe/Berlin", "America/New_York", "Asia/Shanghai", "Australia/Lord_Howe"]

# Clock changes of those zones, and the end of a year.
ANCHORS = ["2026-03-29T01", "2026-10-25T01", "2026-11-01T06", "2026-04-04T15", "2027-01-01T00"]


def spell(moment: datetime, home: ZoneInfo, rng: random.Random) -> tuple[str, datetime]:
    """Return a text for a time near `moment`, and the instant that it names in `home`."""
    there, local = moment.astimezone(ZoneInfo(rng.choice(ZONES))), moment.astimezone(home)
    midnight = local.replace(hour=0, minute=0, fold=0)
    return rng.choice(
        [
            (there.isoformat(), moment),
            (there.isoformat(" ", "milliseconds"), moment),
            (there.strftime("%Y-%m-%d %H:%M:%S %z"), moment),
            (moment.strftime("%Y-%m-%dT%H:%M:%SZ"), moment),
            (local.strftime("%Y-%m-%d %H:%M"), local.replace(fold=0).astimezone(UTC)),
            (local.strftime("%Y-%m-%d"), midnight.astimezone(UTC)),
        ]
    )


def main() -> None:
    rng = random.Random(63)
    for zone in ZONES:
        for anchor in ANCHORS:
            center = datetime.fromisoformat(anchor + ":00+00:00")
            for _ in range(12):
                moments = [center + timedelta(minutes=30 * rng.randint(-3, 3)) for _ in range(2)]
                (first, a), (second, b) = (spell(it, ZoneInfo(zone), rng) for it in moments)
                print(zone, first, second, (a > b) - (a < b), sep="\t")


if __name__ == "__main__":
    main()
