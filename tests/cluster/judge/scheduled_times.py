"""Checks that every scheduled time was decided exactly once and correctly.

    python3 scheduled_times.py RECORD.json

Computes the scheduled times independently, with croniter (PyPI) and Python's time zones. Derives
the expected outcomes from the rules for `catchup`, `dst` and calendars in docs/guides/schedules.md, and
compares them with the cluster's decisions. Prints any differences and exits with 1.

The record holds the `gaps` in which the cluster had no leader, its `end` and the `calendars`. For
each of the `schedules` it holds the `versions` and `pauses`, and what the API reported: the `view`,
the `ticks` and the logical dates of the `runs`. Times are handled as
seconds since the Unix epoch.
"""

import json
import sys
from bisect import bisect_left, bisect_right
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from croniter import croniter

OUTCOMES = ["fired", "skipped", "missed"]

# A decision up to this many seconds late counts as on time.
ON_TIME = 60

# Maximum skew between the test's clock and the leader's, in seconds.
SKEW = 5

# Seconds allowed for electing a leader and deciding the missed times.
ELECTION = 30

DAY = timedelta(days=1)

# The longest run of days that any calendar in the record excludes.
EXCLUDED_MAX = 14 * 86_400

WEEKDAYS = ["MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"]


def seconds(text):
    return datetime.fromisoformat(text).timestamp()


def show(second):
    return datetime.fromtimestamp(second, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def point(text, zone):
    """Converts a local time, or the start of a local date, to a timestamp."""
    return datetime.fromisoformat(text).replace(tzinfo=zone).timestamp()


def window(version, zone):
    """Returns the inclusive time range in which a version is active."""
    start, end = version.get("start"), version.get("end")
    begin = point(start, zone) if start else 0
    if end and "T" not in end:
        tomorrow = datetime.fromisoformat(end) + DAY
        return begin, point(tomorrow.isoformat(), zone) - 1
    return begin, point(end, zone) if end else float("inf")


def cron_times(version, after, upto):
    """Returns the times that match a version's cron expression, ignoring its calendar."""
    zone, dst = ZoneInfo(version["timezone"]), version["dst"]
    follows_the_clock = croniter.expand(version["cron"])[0][1] == ["*"]
    is_moved = "shift" in dst or not (follows_the_clock or "skip" in dst)
    usual = "both" if follows_the_clock else "first"
    repeated = next((word for word in dst if word in ("first", "last", "both")), usual)
    begin, end = (datetime.fromtimestamp(at, zone).replace(tzinfo=None) for at in (after, upto))
    clock, found = croniter(version["cron"], begin - DAY), set()
    while (shown := clock.get_next(datetime)) < end + DAY:
        # Python shifts a time in a DST gap forward by the length of the gap.
        first, second = (shown.replace(tzinfo=zone, fold=fold).timestamp() for fold in (0, 1))
        if datetime.fromtimestamp(first, zone).replace(tzinfo=None) != shown:
            found |= {first} if is_moved else set()
        else:
            found |= {"first": {first}, "last": {second}, "both": {first, second}}[repeated]
    begin, end = window(version, zone)
    return {at for at in found if after < at <= upto and begin <= at <= end}


def matches(word, day):
    """Whether `MON-FRI`, `12-25`, `2026-12-24` or `2026-12-24..2027-01-02` matches a day."""
    if word[0].isalpha():
        first, last = (WEEKDAYS.index(name) for name in (word.split("-") * 2)[:2])
        return (day.weekday() - first) % 7 <= (last - first) % 7
    if len(word) == len("12-25"):
        return day.isoformat().endswith(f"-{word}")
    first, last = (word.split("..") * 2)[:2]
    return first <= day.isoformat() <= last


def is_in(calendar, day):
    include, exclude = calendar["include"], calendar["exclude"]
    is_included = not include or any(matches(word, day) for word in include)
    return is_included and not any(matches(word, day) for word in exclude)


def version_times(version, calendars, after, upto):
    """Maps each scheduled time of a version in the range (after, upto] to whether its calendar
    excludes that time."""
    calendar = calendars.get(version.get("calendar"))
    if not calendar:
        return dict.fromkeys(sorted(cron_times(version, after, upto)), False)
    zone = ZoneInfo(version["timezone"])
    own = cron_times(version, after - EXCLUDED_MAX, upto + EXCLUDED_MAX)
    own = {at: datetime.fromtimestamp(at, zone).replace(tzinfo=None) for at in own}
    found = {at: not is_in(calendar, shown.date()) for at, shown in own.items()}
    days = {shown.date() for shown in own.values()}
    begin, end = window(version, zone)
    step = {"skip": None, "next": DAY, "previous": -DAY}[calendar["shift"]]
    for shown in [own[at] for at, is_excluded in found.items() if is_excluded and step]:
        while not is_in(calendar, shown.date()):
            shown += step
        moved = shown.replace(tzinfo=zone).timestamp()
        if shown.date() not in days and begin <= moved <= end:
            found[moved] = False
    return {at: found[at] for at in sorted(found) if after < at <= upto}


def shifted_from(version, calendars, at):
    """Returns the excluded times that the calendar shifts to `at`."""
    calendar = calendars.get(version.get("calendar"))
    if not calendar or calendar["shift"] == "skip":
        return []
    zone, moved = ZoneInfo(version["timezone"]), []
    step = DAY if calendar["shift"] == "next" else -DAY
    for own in cron_times(version, at - EXCLUDED_MAX, at + EXCLUDED_MAX):
        shown = datetime.fromtimestamp(own, zone).replace(tzinfo=None)
        if is_in(calendar, shown.date()):
            continue
        while not is_in(calendar, shown.date()):
            shown += step
        moved += [own] if shown.replace(tzinfo=zone).timestamp() == at else []
    return moved


def schedule_times(schedule, calendars, end):
    """Maps each scheduled time up to `end`, across all versions, to whether a calendar excludes
    that time."""
    versions = schedule["versions"]
    found: dict[float, bool] = {}
    for version, following in zip(versions, versions[1:] + [{"at": end}]):
        found |= version_times(version, calendars, version["at"], following["at"])
    return found


def allowed_outcomes(schedule, calendars, gaps, end):
    """Returns the allowed outcomes of each scheduled time."""
    times = schedule_times(schedule, calendars, end)
    allowed = {at: {"skipped" if is_excluded else "fired"} for at, is_excluded in times.items()}
    known = list(times)
    pauses = schedule["pauses"]
    absences = [(*gap, False) for gap in gaps if not any(p[0] < gap[1] < p[1] for p in pauses)]
    absences = sorted(absences + [(*pause, True) for pause in pauses])
    for (begin, over, is_pause), following in zip(absences, absences[1:] + [(end,)]):
        # All missed times were decided together with the first run that started afterwards.
        fired = [tick["decided"] for tick in schedule["ticks"] if tick["outcome"] == "fired"]
        decided = min((at for at in fired if over - SKEW < at <= following[0]), default=over)
        version = [one for one in schedule["versions"] if one["at"] <= decided][-1]
        most = {"none": 0, "last": 1, "all": version["limit"]}[version["mode"]]
        # The deciding version fires only times that it matches and does not exclude.
        own = version_times(version, calendars, begin, decided)
        possible: dict[float, set[str]] = {}
        # The decision may or may not include the times that fell during the election.
        for seen_to in (decided - ELECTION, decided):
            elapsed = known[bisect_right(known, begin) : bisect_right(known, seen_to)]
            due = [at for at in elapsed if own.get(at) is False and not times[at]]
            late = [at for at in elapsed if at <= (over if is_pause else decided - ON_TIME)]
            caught_up = due[-most:] if late and most else []
            left_out = "skipped" if most or is_pause else "missed"
            for at in late:
                outcome = "fired" if at in caught_up else left_out
                possible.setdefault(at, set()).add(outcome if at in due else "skipped")
        allowed |= possible
        for at in due:
            delayed = at + version["jitter"]
            if not is_pause and at - SKEW < decided - ON_TIME and over - ON_TIME < delayed + SKEW:
                allowed[at] = set(OUTCOMES)
    for version in schedule["versions"][1:]:
        # A time just before an edit may have been decided just after it.
        begin, over = version["at"] - SKEW, version["at"] + SKEW
        own = version_times(version, calendars, begin, over)
        for at in known[bisect_right(known, begin) : bisect_right(known, over)]:
            allowed[at] |= set() if own.get(at) is False else {"skipped"}
    had = {tick["first"] for tick in schedule["ticks"] if tick["outcome"] == "fired"}
    for version in schedule["versions"][1:]:
        # A day that fired before a new calendar excluded it is not shifted and fired again.
        for at in known[bisect_right(known, version["at"]) :]:
            if at > version["at"] + EXCLUDED_MAX:
                break
            sources = shifted_from(version, calendars, at) if allowed[at] != {"skipped"} else []
            allowed[at] |= {"skipped"} if sources and had.issuperset(sources) else set()
    return allowed


def latest(schedule, gaps, at):
    """Returns the latest allowed start of the run for a scheduled time."""
    absences = sorted(gaps + schedule["pauses"], key=lambda absence: absence[1])
    begins = at
    for begin, over in absences:
        begins = over if begin - SKEW < begins <= over else begins
    return begins + max(version["jitter"] for version in schedule["versions"]) + ELECTION


def differences(schedule, calendars, gaps, end):
    """Yields a message for each wrong decision of a schedule."""
    allowed = allowed_outcomes(schedule, calendars, gaps, max(end, schedule["decided_to"]))
    known = sorted(allowed)
    seen: dict[float, str] = {}
    for tick in schedule["ticks"]:
        first, last, outcome = tick["first"], tick["last"], tick["outcome"]
        batch = known[bisect_left(known, first) : bisect_right(known, last)]
        if (first, last, tick["count"]) != (*batch[:1], *batch[-1:], len(batch)):
            yield f"{tick['count']} {outcome} from {show(first)} to {show(last)}, not {len(batch)}"
        for at in batch:
            if at in seen:
                yield f"{show(at)} was decided twice: {seen[at]}, {outcome}"
            if outcome not in allowed[at]:
                yield f"{show(at)} was {outcome}, not {' or '.join(allowed[at])}"
            seen[at] = outcome
            if outcome == "fired" and not at <= tick["decided"] <= latest(schedule, gaps, at):
                yield f"the run of {show(at)} started at {show(tick['decided'])}"
    yield from (f"{show(at)} was never decided" for at in known if at not in seen)
    for outcome in OUTCOMES:
        count = list(seen.values()).count(outcome)
        if schedule["counts"][outcome] != count:
            yield f"{count} were {outcome}, but its counter is {schedule['counts'][outcome]}"
    if schedule["runs"] != [at for at in known if seen.get(at) == "fired"]:
        yield f"the {len(schedule['runs'])} runs do not match the times that fired"


def read(raw):
    """Parses a schedule of the record, converting times to numbers."""
    versions = [
        {**version, "at": seconds(version["at"]), "jitter": int(version["jitter"].rstrip("s"))}
        for version in raw["versions"]
    ]
    ticks = [
        {
            "first": seconds(tick["at"]["at"]),
            "last": seconds(tick.get("to", tick["at"])["at"]),
            "decided": seconds(tick["decided_at"]),
            "count": tick["count"],
            "outcome": tick["outcome"],
        }
        for tick in raw["ticks"]
    ]
    return {
        "versions": versions,
        "pauses": [[seconds(at) for at in pause] for pause in raw["pauses"]],
        "ticks": ticks,
        "runs": sorted(map(seconds, raw["runs"])),
        "counts": raw["view"],
        "decided_to": seconds(raw["view"]["decided_to"]),
    }


def main():
    with open(sys.argv[1], encoding="utf-8") as file:
        record = json.load(file)
    gaps = [[seconds(at) for at in gap] for gap in record["gaps"]]
    ok, total = True, dict.fromkeys(OUTCOMES, 0)
    for name, raw in record["schedules"].items():
        schedule = read(raw)
        end = seconds(record["end"])
        for difference in differences(schedule, record["calendars"], gaps, end):
            ok = False
            print(f"{name}, {' then '.join(one['cron'] for one in raw['versions'])}: {difference}")
        for outcome in total:
            total[outcome] += schedule["counts"][outcome]
    print(", ".join(f"{count} {outcome}" for outcome, count in total.items()))
    sys.exit(0 if ok else 1)


if __name__ == "__main__":
    main()
