"""The calls of `quorate migrate`. Each gets the site, and can be repeated after an interruption."""

from __future__ import annotations

import json
from graphlib import TopologicalSorter
from itertools import islice

from .. import settings
from ..dates.runs import IMPORTED_LABEL, RunDates, imported_labels, of_run
from ..host.contract import stored_id
from .site import RETURNED, Failed, Json, Site, path

# How much of a differing value is shown.
SHOWN_MAX = 60


def active(site: Site) -> list[str]:
    return [it["dag_id"] for it in site.items("dags", "dags") if not it["is_paused"]]


def switch(site: Site, dags: list[str], is_active: bool) -> None:
    now = set(active(site))
    for dag in (it for it in dags if (it in now) != is_active):
        site.change("PATCH", path("dags", dag), {"is_paused": not is_active})


def stop(site: Site, dags: list[str], readers: dict[str, list[str]]) -> list[str]:
    """Pause the DAGs among the keys of `readers` that can be, and name the runs that go on.

    A paused DAG does not finish its runs, and starts none that a run of another DAG waits for.
    """
    for _ in range(2):
        runs = site.runs("~", state=["queued", "running"])
        busy = {it["dag_id"]: it["dag_run_id"] for it in runs if it["dag_id"] in dags}
        needed = [dag for dag, others in readers.items() if busy.keys() & {dag, *others}]
        switch(site, needed, True)
        switch(site, [it for it in readers if it not in needed], False)
    return [
        f"{dag}: run {run} has not ended" + ("" if dag in readers else "; mark it as failed")
        for dag, run in busy.items()
    ] or [f"{dag}: it is not paused" for dag in set(active(site)) & set(dags)]


def _dates(date: Json) -> RunDates:
    own = (it for it in date["runs"] if not it.get("imported"))
    return of_run(max(own, key=lambda it: it["created_index"]), lambda: date["runs"])


def differences(_: Site, result: Json, date: Json) -> list[str]:
    """Compare the dates and the XComs of Airflow's run with those of the cluster's."""
    if not date["runs"]:
        return []
    labels = result["labels"], imported_labels(_dates(date))
    names = ("logical_date", "data_interval_start", "data_interval_end")
    pairs = list(zip(names, *(it[IMPORTED_LABEL].split()[2:] for it in labels)))
    for task, index, text in date["instances"]:
        views = result["record"]["tasks"].get(task, [])
        view: Json = next((it for it in views if it["position"] == index), {})
        if view and view["state"] != "succeeded":
            continue
        theirs = {key: json.loads(it) for key, it in view.get("xcoms", {}).items()}
        ours, place = json.loads(text), task if index < 0 else f"{task}[{index}]"
        for key in sorted({*theirs, *ours} - view.get("omitted", {}).keys()):
            values = (json.dumps(it[key]) if key in it else "missing" for it in (theirs, ours))
            pairs.append((f"the XCom {key} of {place}", next(values), next(values)))
    return [
        f"{what} is {theirs[:SHOWN_MAX]} in Airflow, and {ours[:SHOWN_MAX]} here"
        for what, theirs, ours in pairs
        if theirs != ours
    ]


def check_writable(site: Site) -> None:
    if site.is_old:
        advice = "pause the schedules here, mark their dates as successes there, and unpause it"
        raise Failed("the API of Airflow 2 cannot take the XComs of the runs here", advice)


def beside(site: Site, moving: list[str], known: list[str], here: list[str] | None) -> list[str]:
    """Fail if a move parts the DAGs of an asset. Return the active DAGs that it does not know.

    `here` has the DAGs that stay in the cluster if the move goes back.
    """
    running = set(active(site))
    staying = running - {*moving} if here is None else {*here}
    for asset in site.assets():
        readers = {it["dag_id"] for it in asset.get("scheduled_dags") or asset.get("consuming_dags", [])}
        writers = {it["dag_id"] for it in asset.get("producing_tasks", [])}
        for own, other in (readers, writers), (writers, readers):
            if own & {*moving} and (apart := sorted(other & staying)):
                raise Failed(
                    f"{min(own & {*moving})} would move without {', '.join(apart)}, and the events "
                    f"of the asset {asset['name']} do not pass between the schedulers",
                    "apply and move these DAGs together, or pause one side",
                )
    return sorted(running - {*known}) if here is None else []


def _in_order(site: Site, dag: str) -> list[str]:
    """Return the tasks, upstream first. Marking a task clears the failed tasks after it."""
    tasks = site.get(path("dags", dag, "tasks"))["tasks"]
    graph = TopologicalSorter({it["task_id"]: it["downstream_task_ids"] for it in tasks})
    return list(graph.static_order())[::-1]


def take(site: Site, dag: str, dates: list[Json], pending: list[str]) -> list[str]:
    """Give a paused DAG the runs of the cluster, so that it does not repeat them."""
    problems, tasks = [], _in_order(site, dag)
    for date in (it for it in dates if it["runs"]):
        facts = _dates(date)
        run_id = RETURNED + facts.run_id
        body = {**facts.as_json(), "dag_run_id": run_id, "note": "This ran in Quorate."}
        del body["run_id"], body["run_type"]
        site.change("POST", path("dags", dag, "dagRuns"), body, harmless=409)
        run = _run(site, dag, run_id, facts)
        if run["state"] == "success" or run["state"] == "failed" and not date["has_succeeded"]:
            continue
        base = path("dags", dag, "dagRuns", run["dag_run_id"])
        for task, index, text in date["instances"]:
            route = f"{base}/{path('taskInstances', task)}"
            for key, value in json.loads(text).items():
                if index >= 0 or not _push(site, route, key, value):
                    problems.append(f"Airflow does not take the XCom {key} of {task}")
        # Airflow would skip each task of a run that it ends, and `depends_on_past` passes a skip.
        for task in (it for it in tasks if stored_id(it) in date["states"]):
            state = {"new_state": date["states"][stored_id(task)]}
            site.change("PATCH", f"{base}/{path('taskInstances', task)}", state, harmless=409)
        site.change("PATCH", base, {"state": "success" if date["has_succeeded"] else "failed"})
        if facts.run_type == "asset_triggered":
            # This run has used the events that Airflow still counts.
            site.change("DELETE", path("dags", dag, "assets", "queuedEvents"), harmless=404)
    queued = site.queued_assets(dag) if pending else set()
    known = {it["name"] for it in site.assets() if it["id"] in queued} if queued else set()
    problems += [f"Airflow does not know the pending update of {it}" for it in {*pending} - known]
    return sorted(set(problems))


def _run(site: Site, dag: str, run_id: str, facts: RunDates) -> Json:
    """Airflow may have a run of its own for the date, which the cluster has repaired."""
    if facts.logical_date is None:
        return site.run(dag, run_id)
    date = facts.logical_date.isoformat()
    [run] = islice(site.runs(dag, logical_date_gte=date, logical_date_lte=date), 1)
    return run


def _push(site: Site, route: str, key: str, value: object) -> bool:
    """The API refuses a value that stands for a Python object."""
    body = {"key": key, "value": value}
    try:
        if not site.change("POST", f"{route}/xcomEntries", body, harmless=409):
            site.change("PATCH", f"{route}/{path('xcomEntries', key)}", {"value": value})
    except Failed as error:
        if error.status not in (400, 422):
            raise
        return False
    return True


def set_variables(site: Site, snapshot: Json, keys: list[str]) -> None:
    own = settings.Snapshot(snapshot)
    for key in keys:
        body = {"key": key, "value": own.variable(key)}
        if not site.change("POST", "variables", body, harmless=409):
            site.change("PATCH", f"{path('variables', key)}?update_mask=value", body)
