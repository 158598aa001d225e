"""Turns the runs of one DAG into imported results.

An imported run has Airflow's id and dates in its labels. Its `record` has the task instances in the
form of Quorate's own tasks, each with its XComs, so that `host` reads both kinds alike.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import islice, takewhile
from typing import Any

from ..dates.cron import INSTANT, UTC, Cron
from ..dates.runs import RUN_ID_LABEL, RunDates, imported_labels, interval_of, parse_time
from ..host.contract import ASSET_EVENTS, ASSET_FACTS, stored_id
from . import next_run, printed
from .site import MASK, RETURNED, Failed, Json, Site, path

# The state and the end of an imported run. It is copied again if they change.
STATE_LABEL = "airflow-ended"

REQUESTS_AT_ONCE = 4
XCOMS_BYTES_MAX = 768 * 1024
INSTANCES_BYTES_MAX = 1000 * 1024
# How far the search for the last value of each XCom goes.
XCOMS_LISTED_MAX = 20_000
EVENTS_MAX = 1000

_STATES = {
    "success": "succeeded",
    "skipped": "skipped",
    "failed": "failed",
    "upstream_failed": "upstream_failed",
}


@dataclass
class Past:
    site: Site
    dag: str
    workflow: Json
    days: int
    runs: int
    # The labels of the runs that the cluster has imported, newest first.
    known: list[Json]
    is_final: bool
    # When the DAG was first stored in the cluster. Its pause for the cut-over is later.
    applied_at: str
    notes: list[str] = field(default_factory=list)
    pending: list[str] = field(default_factory=list)

    def read(self) -> Json:
        # A DAG starts no run once it is paused, so looking in this order misses none.
        if self.is_final and not self.site.get(path("dags", self.dag))["is_paused"]:
            self.pending.append("it is not paused")
        for run in islice(self.site.runs(self.dag, state=["queued", "running"]), 10):
            self.pending.append(f"run {run['dag_run_id']} has not ended")
        stored = {it.get(RUN_ID_LABEL): it.get(STATE_LABEL) for it in reversed(self.known)}
        chosen = [it for it in self._choose() if not it["dag_run_id"].startswith(RETURNED)]
        changed = [it for it in chosen if stored.get(it["dag_run_id"]) != _state(it)]
        sent = self._sent_events() if changed else {}
        with ThreadPoolExecutor(REQUESTS_AT_ONCE) as pool:
            converted = list(filter(None, pool.map(lambda it: self._convert(it, sent), changed)))
        schedules = self.workflow.get("schedules", []) if self.is_final else []
        return {
            "runs": converted,
            "unchanged": len(chosen) - len(changed),
            "events": {
                it["name"]: self._queued(it["assets"]) for it in schedules if "assets" in it
            },
            "notes": sorted(set(self.notes)),
            "pending": self.pending,
            "next": next_run.expected(self.site, self.dag, self.workflow)
            if self.is_final
            else None,
        }

    def _choose(self) -> list[Json]:
        """Return the recent runs, and the older ones that a task may still read. Oldest first."""
        since = datetime.now(UTC) - timedelta(days=self.days)
        ended = self.site.runs(self.dag, state=["success", "failed"])
        chosen: dict[str, Json] = {}
        for at, run in enumerate(islice(ended, self.runs + 1)):
            if at == self.runs or at and parse_time(run["run_after"]) < since:
                if parse_time(run["run_after"]) >= since:
                    self.notes.append(f"only the newest {self.runs} runs are copied; see --runs")
                self._add_older(chosen)
                break
            chosen[run["dag_run_id"]] = run
        return sorted(chosen.values(), key=lambda it: parse_time(it["run_after"]))

    def _add_older(self, chosen: dict[str, Json]) -> None:
        """Add the last scheduled run, the last success, and the run with each XCom's last value."""
        for states, kinds in ((["success", "failed"], ["scheduled"]), (["success"], None)):
            runs = islice(self.site.runs(self.dag, state=states), 10 * self.runs)
            fitting = (it for it in runs if it["run_type"] in (kinds or [it["run_type"]]))
            for run in islice(fitting, 1 if self.workflow.get("schedules") or not kinds else 0):
                chosen.setdefault(run["dag_run_id"], run)
        route = path("dags", self.dag, "dagRuns", "~", "taskInstances", "~", "xcomEntries")
        if self.site.get(route, limit=1)["total_entries"] > XCOMS_LISTED_MAX:
            self.notes.append("an XCom that only older runs have pushed is not copied; see --days")
            return
        last: dict[tuple[str, str], Json] = {}
        for entry in self.site.items(route, "xcom_entries"):
            key = entry["task_id"], entry["key"]
            last[key] = max(last.get(key, entry), entry, key=_pushed_for)
        for entry in last.values():
            found = self._run_of(entry, chosen)
            if found and found["state"] in ("success", "failed"):
                chosen.setdefault(found["dag_run_id"], found)

    def _run_of(self, xcom: Json, chosen: dict[str, Json]) -> Json | None:
        if "run_id" in xcom:
            return chosen.get(xcom["run_id"]) or self.site.run(self.dag, xcom["run_id"])
        date = xcom["execution_date"]
        return next(
            self.site.runs(self.dag, execution_date_gte=date, execution_date_lte=date), None
        )

    def _convert(self, run: Json, sent: dict[tuple[str, str, int], Json]) -> Json | None:
        run_id = run["dag_run_id"]
        names = ("logical_date", "data_interval_start", "data_interval_end")
        others = [parse_time(run[it]) if run.get(it) else None for it in names]
        dates = RunDates(run_id, run["run_type"], parse_time(run["run_after"]), *others)
        time = self._logical_time(dates)
        if time > datetime.now(UTC) or len(run_id.encode()) > 256:
            self.notes.append(f"run {run_id} is not copied: its date is ahead, or its id too long")
            return None
        tasks = self._instances(run_id, sent)
        if len(json.dumps(tasks)) > INSTANCES_BYTES_MAX:
            self.notes.append(f"run {run_id} is not copied: it has too many task instances")
            return None
        ends = defaultdict(list)
        for task in (it for it in self.workflow["tasks"] if it["id"] in tasks and "hook" not in it):
            states = {it["state"] for it in tasks[task["id"]]}
            if states <= {"succeeded", "skipped"}:
                ends["succeeded_tasks" if "succeeded" in states else "skipped_tasks"].append(
                    task["id"]
                )
            elif "failed" in states:
                ends["failed_tasks"].append(task["id"])
        return {
            "logical_time": time.isoformat(timespec="milliseconds"),
            "succeeded": run["state"] == "success",
            "scheduled": run["run_type"] == "scheduled",
            "note": f"of Airflow's run {run_id}",
            "labels": {**imported_labels(dates), STATE_LABEL: _state(run)},
            "params": self._params(run),
            "record": {
                "started_at": run["start_date"],
                "ended_at": run["end_date"],
                "tasks": tasks,
            },
            **ends,
        }

    def _logical_time(self, dates: RunDates) -> datetime:
        if dates.run_type in ("scheduled", "backfill"):
            return dates.data_interval_end or dates.run_after
        date, interval = dates.logical_date, interval_of(self.workflow.get("labels", {}))
        try:
            # A manual run at the start of an interval has taken the place of the scheduled run.
            if date and isinstance(interval, Cron) and interval.after(date - INSTANT) == date:
                return min(interval.after(date) or date, datetime.now(UTC))
        except ImportError:
            advice = "activate Airflow's virtual environment, or pass --python"
            raise Failed("this Python has no croniter", advice) from None
        return date or dates.run_after

    def _params(self, run: Json) -> Json:
        declared, conf = self.workflow.get("params", {}), run.get("conf") or {}
        required = (it for it in declared if declared[it].get("default") is None)
        params = {**{it: conf[it] for it in required if it in conf}, "conf": conf}
        if run["run_type"] == "asset_triggered" and ASSET_EVENTS in declared:
            events = self.site.events_of(self.dag, run["dag_run_id"])
            items = [{**_event(it), "time": _millis(it["timestamp"])} for it in events]
            kept = items[-100:]
            params[ASSET_EVENTS] = {"items": kept, "dropped": len(items) - len(kept)}
        return params

    def _instances(self, run_id: str, sent: dict[tuple[str, str, int], Json]) -> Json:
        base = path("dags", self.dag, "dagRuns", run_id, "taskInstances")
        views: dict[tuple[str, int], Json] = {}
        for it in self.site.instances(self.dag, run_id):
            if it["state"] == "removed":
                continue
            state, place = _STATES.get(it["state"], "waiting"), (it["task_id"], it["map_index"])
            view = {"position": it["map_index"], "state": state, "started_at": it["start_date"]}
            view["ended_at"] = it["end_date"] or it["start_date"]
            view["failures"] = max(0, it["try_number"] - (state != "failed"))
            if events := sent.get((run_id, *place)):
                view["outputs"] = {ASSET_EVENTS: events}
            views[place] = view
        values = [
            (len(json.dumps(json.dumps(it[2]))), *it) for it in self._xcoms(base) if it[0] in views
        ]
        room = min(XCOMS_BYTES_MAX, INSTANCES_BYTES_MAX - len(json.dumps(list(views.values()))) * 2)
        for size, place, key, value in sorted(values, key=lambda it: it[0]):
            room -= size + len(key) + 16
            why = f"the XComs of its run exceed {XCOMS_BYTES_MAX >> 10} KiB"
            try:
                if room >= 0:
                    value = printed.restored(value) if self.site.is_old else value
                    # As text, because the server would sort the keys of an object.
                    views[place].setdefault("xcoms", {})[key] = json.dumps(value)
                    continue
            except printed.Unreadable:
                why = "Airflow 2 gives its objects only as text"
            views[place].setdefault("omitted", {})[key] = why
            self.notes.append(f"a task that reads the XCom {key} of {place[0]} may fail: {why}")
        tasks = defaultdict(list)
        for (task_id, _), view in sorted(views.items(), key=lambda it: it[0]):
            tasks[stored_id(task_id)].append(view)
        return dict(tasks)

    def _xcoms(self, base: str) -> Iterator[tuple[tuple[str, int], str, Any]]:
        for it in self.site.items(f"{base}/~/xcomEntries", "xcom_entries"):
            route = f"{base}/{path(it['task_id'], 'xcomEntries', it['key'])}"
            entry = self.site.get(route, map_index=it["map_index"], stringify="false")
            yield (it["task_id"], it["map_index"]), it["key"], entry["value"]

    def _sent_events(self) -> dict[tuple[str, str, int], Json]:
        sent: dict[tuple[str, str, int], Json] = defaultdict(dict)
        if any(task.get("outlets") for task in self.workflow["tasks"]):
            for it in islice(self.site.events(source_dag_id=self.dag), 10 * EVENTS_MAX):
                place = it["source_run_id"], it["source_task_id"], it["source_map_index"]
                sent[place].setdefault(it["name"], _event(it)["extra"])
        return sent

    def _queued(self, condition: object) -> Json:
        """Return the events since the last run that assets have started, or since the first apply.

        That includes the events during the pause for the cut-over, which Airflow has not queued.
        """
        runs = islice(self.site.runs(self.dag), 10 * self.runs)
        last = next((it for it in runs if _is_on_assets(it)), None)
        since = parse_time(last["run_after"] if last else self.applied_at)
        queued, names = self.site.queued_assets(self.dag), set(_names(condition))
        events: list[Json] = []
        for asset in (it for it in self.site.assets() if it["name"] in names):
            found = islice(self.site.events(asset_id=asset["id"]), EVENTS_MAX)
            if last or not queued & {asset["id"], asset["uri"]}:
                events += takewhile(lambda it: parse_time(it["timestamp"]) > since, found)
            else:
                events += found
        if any(MASK in json.dumps(it.get("extra")) for it in events):
            self.notes.append(f"Airflow's API has replaced a value in a pending event with {MASK}")
        events.sort(key=lambda it: parse_time(it["timestamp"]))
        return {"events": [{**_event(it), "time": it["timestamp"]} for it in events]}


def _is_on_assets(run: Json) -> bool:
    kind = "asset_triggered"
    return bool(run["run_type"] == kind or run["dag_run_id"].startswith(RETURNED + kind))


def _state(run: Json) -> str:
    return f"{run['state']} {run['end_date']}"


def _pushed_for(xcom: Json) -> datetime:
    return parse_time(xcom.get("logical_date") or xcom.get("execution_date") or xcom["timestamp"])


def _millis(text: str) -> int:
    return int(parse_time(text).timestamp() * 1000)


def _names(condition: object) -> Iterator[str]:
    if isinstance(condition, dict):
        for part in condition.get("all") or condition["any"]:
            yield from _names(part)
    else:
        yield str(condition)


def _event(event: Json) -> Json:
    facts = {name: event[f"source_{name}"] for name in ("dag_id", "task_id", "run_id", "map_index")}
    facts |= {"uri": event["uri"], "extra": event.get("extra") or {}}
    return {"asset": event["name"], "extra": {ASSET_FACTS: facts}}
