"""Whether every instant of every schedule came to one decision, and to the right one.

    python3 instants.py RECORD.json

Works out by itself when schedules come, with croniter (PyPI) and Python's own time zones, and
what is to become of each instant, by what docs/schedules.md says of `catchup`, `dst` and calendars; then
holds that against what the cluster said. Exits with 1 and the differences if there are any.

The record has the `gaps` in which nobody led the cluster, its `end`, the `calendars`, and of each
of the `schedules` what was done to it, its `versions`, each with what the file said, and `pauses`,
and what the API says of it: its `view`, `ticks` and the logical times of its `runs`. Inside, times
are seconds since 1970.
"""

import json
import sys
from bisect import bisect_left, bisect_right
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from croniter import croniter

OUTCOMES = ["fired", "skipped", "missed"]

# What is decided so late counts as on time, in seconds.
ON_TIME = 60

# How far apart the clock of the test and that of the leader may be, in seconds.
BLUR = 5

# How long it may take until somebody leads, and has decided what had gone by, in seconds.
ELECTION = 30

DAY = timedelta(days=1)

# No calendar of the record leaves out more days in a row.
LEFT_OUT_MAX = 14 * 86_400

WEEKDAYS = ["MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"]


def seconds(text):
    return datetime.fromisoformat(text).timestamp()


def show(second):
    return datetime.fromtimestamp(second, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def point(text, zone):
    """The instant at which clocks show a time, or at which a day begins."""
    return datetime.fromisoformat(text).replace(tzinfo=zone).timestamp()


def window(version, zone):
    """From when to when a version comes, both included."""
    start, end = version.get("start"), version.get("end")
    begin = point(start, zone) if start else 0
    if end and "T" not in end:
        tomorrow = datetime.fromisoformat(end) + DAY
        return begin, point(tomorrow.isoformat(), zone) - 1
    return begin, point(end, zone) if end else float("inf")


def own_instants(version, after, upto):
    """When the pattern of a version has it come, on whichever day."""
    zone, said = ZoneInfo(version["timezone"]), version["dst"]
    follows_the_clock = croniter.expand(version["cron"])[0][1] == ["*"]
    is_moved = "shift" in said or not (follows_the_clock or "skip" in said)
    usual = "both" if follows_the_clock else "first"
    repeated = next((word for word in said if word in ("first", "last", "both")), usual)
    begin, end = (datetime.fromtimestamp(at, zone).replace(tzinfo=None) for at in (after, upto))
    clock, found = croniter(version["cron"], begin - DAY), set()
    while (shown := clock.get_next(datetime)) < end + DAY:
        # Python takes a time that clocks skip for one that is later by as much as they were put on.
        first, second = (shown.replace(tzinfo=zone, fold=fold).timestamp() for fold in (0, 1))
        if datetime.fromtimestamp(first, zone).replace(tzinfo=None) != shown:
            found |= {first} if is_moved else set()
        else:
            found |= {"first": {first}, "last": {second}, "both": {first, second}}[repeated]
    begin, end = window(version, zone)
    return {at for at in found if after < at <= upto and begin <= at <= end}


def means(word, day):
    """Whether `MON-FRI`, `12-25`, `2026-12-24` or `2026-12-24..2027-01-02` means a day."""
    if word[0].isalpha():
        first, last = (WEEKDAYS.index(name) for name in (word.split("-") * 2)[:2])
        return (day.weekday() - first) % 7 <= (last - first) % 7
    if len(word) == len("12-25"):
        return day.isoformat().endswith(f"-{word}")
    first, last = (word.split("..") * 2)[:2]
    return first <= day.isoformat() <= last


def is_in(calendar, day):
    include, exclude = calendar["include"], calendar["exclude"]
    is_included = not include or any(means(word, day) for word in include)
    return is_included and not any(means(word, day) for word in exclude)


def instants(version, calendars, after, upto):
    """When a version comes, from one point in time, which is not included, to another; and whether
    its calendar leaves that out."""
    calendar = calendars.get(version.get("calendar"))
    if not calendar:
        return dict.fromkeys(sorted(own_instants(version, after, upto)), False)
    zone = ZoneInfo(version["timezone"])
    own = own_instants(version, after - LEFT_OUT_MAX, upto + LEFT_OUT_MAX)
    own = {at: datetime.fromtimestamp(at, zone).replace(tzinfo=None) for at in own}
    found = {at: not is_in(calendar, shown.date()) for at, shown in own.items()}
    days = {shown.date() for shown in own.values()}
    begin, end = window(version, zone)
    step = {"skip": None, "next": DAY, "previous": -DAY}[calendar["shift"]]
    for shown in [own[at] for at, is_left_out in found.items() if is_left_out and step]:
        while not is_in(calendar, shown.date()):
            shown += step
        moved = shown.replace(tzinfo=zone).timestamp()
        if shown.date() not in days and begin <= moved <= end:
            found[moved] = False
    return {at: found[at] for at in sorted(found) if after < at <= upto}


def made_up_for(version, calendars, at):
    """The instants in whose place a version comes at one that was moved there."""
    calendar = calendars.get(version.get("calendar"))
    if not calendar or calendar["shift"] == "skip":
        return []
    zone, moved = ZoneInfo(version["timezone"]), []
    step = DAY if calendar["shift"] == "next" else -DAY
    for own in own_instants(version, at - LEFT_OUT_MAX, at + LEFT_OUT_MAX):
        shown = datetime.fromtimestamp(own, zone).replace(tzinfo=None)
        if is_in(calendar, shown.date()):
            continue
        while not is_in(calendar, shown.date()):
            shown += step
        moved += [own] if shown.replace(tzinfo=zone).timestamp() == at else []
    return moved


def came(schedule, calendars, end):
    """When a schedule came up to the end, by whichever version it had; and whether that was left
    out."""
    versions = schedule["versions"]
    found: dict[float, bool] = {}
    for version, following in zip(versions, versions[1:] + [{"at": end}]):
        found |= instants(version, calendars, version["at"], following["at"])
    return found


def fates(schedule, calendars, gaps, end):
    """What may become of each instant."""
    came_at = came(schedule, calendars, end)
    fate = {at: {"skipped" if is_left_out else "fired"} for at, is_left_out in came_at.items()}
    known = list(came_at)
    pauses = schedule["pauses"]
    absences = [(*gap, False) for gap in gaps if not any(p[0] < gap[1] < p[1] for p in pauses)]
    absences = sorted(absences + [(*pause, True) for pause in pauses])
    for (begin, over, is_pause), following in zip(absences, absences[1:] + [(end,)]):
        # All that had gone by was decided at once, with the first run that was started then.
        fired = [tick["decided"] for tick in schedule["ticks"] if tick["outcome"] == "fired"]
        decided = min((at for at in fired if over - BLUR < at <= following[0]), default=over)
        version = [one for one in schedule["versions"] if one["at"] <= decided][-1]
        most = {"none": 0, "last": 1, "all": version["limit"]}[version["mode"]]
        # The version that decides starts nothing that it does not have, or leaves out.
        own = instants(version, calendars, begin, decided)
        possible: dict[float, set[str]] = {}
        # What came while somebody was to lead may have been looked at when that was decided, or not.
        for seen_to in (decided - ELECTION, decided):
            gone_by = known[bisect_right(known, begin) : bisect_right(known, seen_to)]
            due = [at for at in gone_by if own.get(at) is False and not came_at[at]]
            late = [at for at in gone_by if at <= (over if is_pause else decided - ON_TIME)]
            made_up = due[-most:] if late and most else []
            left_out = "skipped" if most or is_pause else "missed"
            for at in late:
                outcome = "fired" if at in made_up else left_out
                possible.setdefault(at, set()).add(outcome if at in due else "skipped")
        fate |= possible
        for at in due:
            put_off = at + version["jitter"]
            if not is_pause and at - BLUR < decided - ON_TIME and over - ON_TIME < put_off + BLUR:
                fate[at] = set(OUTCOMES)
    for version in schedule["versions"][1:]:
        # What came just before an edit may have been decided just after it.
        begin, over = version["at"] - BLUR, version["at"] + BLUR
        own = instants(version, calendars, begin, over)
        for at in known[bisect_right(known, begin) : bisect_right(known, over)]:
            fate[at] |= set() if own.get(at) is False else {"skipped"}
    had = {tick["first"] for tick in schedule["ticks"] if tick["outcome"] == "fired"}
    for version in schedule["versions"][1:]:
        # What a day had before a new calendar left it out is not made up for.
        for at in known[bisect_right(known, version["at"]) :]:
            if at > version["at"] + LEFT_OUT_MAX:
                break
            sources = made_up_for(version, calendars, at) if fate[at] != {"skipped"} else []
            fate[at] |= {"skipped"} if sources and had.issuperset(sources) else set()
    return fate


def latest(schedule, gaps, at):
    """When a run has begun at the latest that is about an instant."""
    absences = sorted(gaps + schedule["pauses"], key=lambda absence: absence[1])
    begins = at
    for begin, over in absences:
        begins = over if begin - BLUR < begins <= over else begins
    return begins + max(version["jitter"] for version in schedule["versions"]) + ELECTION


def differences(schedule, calendars, gaps, end):
    """What is wrong with the decisions about a schedule."""
    fate = fates(schedule, calendars, gaps, max(end, schedule["decided_to"]))
    known = sorted(fate)
    seen: dict[float, str] = {}
    for tick in schedule["ticks"]:
        first, last, outcome = tick["first"], tick["last"], tick["outcome"]
        meant = known[bisect_left(known, first) : bisect_right(known, last)]
        if (first, last, tick["count"]) != (*meant[:1], *meant[-1:], len(meant)):
            yield f"{tick['count']} {outcome} from {show(first)} to {show(last)}, not {len(meant)}"
        for at in meant:
            if at in seen:
                yield f"{show(at)} was decided twice: {seen[at]}, {outcome}"
            if outcome not in fate[at]:
                yield f"{show(at)} was {outcome}, not {' or '.join(fate[at])}"
            seen[at] = outcome
            if outcome == "fired" and not at <= tick["decided"] <= latest(schedule, gaps, at):
                yield f"the run of {show(at)} began at {show(tick['decided'])}"
    yield from (f"{show(at)} was passed over" for at in known if at not in seen)
    for outcome in OUTCOMES:
        count = list(seen.values()).count(outcome)
        if schedule["counts"][outcome] != count:
            yield f"{count} were {outcome}, and it counts {schedule['counts'][outcome]}"
    if schedule["runs"] != [at for at in known if seen.get(at) == "fired"]:
        yield f"the {len(schedule['runs'])} runs are not those of the instants that fired"


def read(said):
    """A schedule of the record, with times as numbers."""
    versions = [
        {**version, "at": seconds(version["at"]), "jitter": int(version["jitter"].rstrip("s"))}
        for version in said["versions"]
    ]
    ticks = [
        {
            "first": seconds(tick["at"]["at"]),
            "last": seconds(tick.get("to", tick["at"])["at"]),
            "decided": seconds(tick["decided_at"]),
            "count": tick["count"],
            "outcome": tick["outcome"],
        }
        for tick in said["ticks"]
    ]
    return {
        "versions": versions,
        "pauses": [[seconds(at) for at in pause] for pause in said["pauses"]],
        "ticks": ticks,
        "runs": sorted(map(seconds, said["runs"])),
        "counts": said["view"],
        "decided_to": seconds(said["view"]["decided_to"]),
    }


def main():
    with open(sys.argv[1], encoding="utf-8") as file:
        record = json.load(file)
    gaps = [[seconds(at) for at in gap] for gap in record["gaps"]]
    is_right, total = True, dict.fromkeys(OUTCOMES, 0)
    for name, said in record["schedules"].items():
        schedule = read(said)
        end = seconds(record["end"])
        for difference in differences(schedule, record["calendars"], gaps, end):
            is_right = False
            print(f"{name}, {' then '.join(one['cron'] for one in said['versions'])}: {difference}")
        for outcome in total:
            total[outcome] += schedule["counts"][outcome]
    print(", ".join(f"{count} {outcome}" for outcome, count in total.items()))
    sys.exit(0 if is_right else 1)


if __name__ == "__main__":
    main()
