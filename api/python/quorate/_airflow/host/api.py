"""The stand-in for Airflow's Task Execution API.

An error status means only "certainly absent" or "already exists". Every other problem is an
exception that ends the attempt, because Airflow turns many error responses into default values.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any
from urllib.parse import parse_qs

from . import assets, sdk
from .contract import Json, group_members, stored_id
from .handover import Handover
from .instance import NotYet, Refused, now, parse_time
from .launch import Launcher
from .map_length import map_length
from .runs import DagRun, Runs, task_state, try_number
from .xcoms import XComs, checked


@dataclass
class Request:
    query: dict[str, list[str]]
    content: bytes

    @cached_property
    def body(self) -> Any:
        return json.loads(self.content or b"null")

    def all(self, name: str) -> list[str]:
        return self.query.get(name, [])

    def text(self, name: str) -> str:
        return self.query.get(name, [""])[0]

    def number(self, name: str) -> int | None:
        return int(self.text(name)) if name in self.query else None

    @property
    def map_index(self) -> int:
        return int(self.text("map_index") or -1)


@dataclass
class Response:
    status: int
    body: Any = None
    headers: dict[str, str] = field(default_factory=dict)


NOT_FOUND = Response(404, {"detail": {"reason": "not_found"}})

# To ignore another query parameter, such as a filter of a later Airflow, would give a wrong answer.
_NAMES = """after ascending before dag_id dag_result include_prior_dates limit logical_date
    logical_dates map_index mapped_length name offset prefix run_ids start state states step stop
    task_group_id task_ids try_number uri"""
_PARAMETERS = frozenset(_NAMES.split())

Handler = Callable[..., Any]
_ROUTES: list[tuple[str, re.Pattern[str], Handler]] = []


def _route(method: str, path: str) -> Callable[[Handler], Handler]:
    """Register a handler. It gets each `{}` (a segment) and `{*}` (a key), but not `ID`."""
    pattern = path.replace("ID", "[^/]+").replace("{}", "([^/]+)").replace("{*}", "(.+)")

    def register(handler: Handler) -> Handler:
        _ROUTES.append((method, re.compile(pattern, re.DOTALL), handler))
        return handler

    return register


class Api:
    def __init__(self, runs: Runs, run_fields: Collection[str], map_length_max: int) -> None:
        self.runs = runs
        self.cluster = runs.cluster
        self.instance = runs.instance
        self.xcoms = XComs(runs)
        self.handover = Handover(runs)
        self.launcher = Launcher(runs, self.handover)
        # The rendered templates that are not in the log yet, and the rendered map index.
        self.rendered: Json = {}
        self.label = ""
        # Returns the assets that the running task has found in its DAG file.
        self.known_assets: Callable[[], Json] = dict
        self._run_fields = run_fields
        self._map_length_max = map_length_max

    def answer(self, method: str, path: str, query: str, content: bytes) -> Response:
        request = Request(parse_qs(query), self.launcher.rename(content))
        if unknown := ", ".join(sorted(request.query.keys() - _PARAMETERS)):
            raise Refused(f"the task passed {unknown} to {path}, which Quorate does not support")
        for verb, pattern, handler in _ROUTES:
            match = verb == method and pattern.fullmatch(path.lstrip("/"))
            if match:
                result = handler(self, request, *match.groups())
                return result if isinstance(result, Response) else Response(200, result)
        raise Refused(
            f"the task called {method} {path} of Airflow's Task Execution API, which Quorate does "
            "not support; remove that feature from the task"
        )

    # The attempt's own task instance

    @_route("PATCH", "task-instances/ID/run")
    def start(self, _: Request) -> Json:
        me, own = self.instance, self.runs.own
        indexes: Json = dict.fromkeys(me.paired, me.map_index)
        # Airflow 3.0 and 3.1 pass one value for each input of a group, even if it never ran.
        for name, formula in me.gathered.items():
            started = sum(index >= 0 for index, _ in self.runs.instances_of(own, name))
            length = started or map_length(formula, self.xcoms)
            indexes[name] = None if length is None else list(range(length))
        is_counted = "expanded_ti_count" in sdk.models.TIRunContext.model_fields
        return {
            "dag_run": self._describe(own),
            "max_tries": me.try_number - 1 + me.retries_left,
            "should_retry": me.retries_left > 0,
            "task_reschedule_count": me.saved.get("reschedules", 0),
            "upstream_map_indexes": indexes,
            "expanded_ti_count": self._own_count if is_counted and me.map_index >= 0 else None,
            "start_date": me.saved["started"],
        }

    @_route("PATCH", "task-instances/ID/state")
    def report(self, request: Request) -> None:
        # This state only says that the process has reported none.
        if request.body["state"] != "server_terminated":
            self.instance.report = self.instance.report or request.body
        self.label = request.body.get("rendered_map_index") or self.label

    @_route("PUT", "task-instances/ID/heartbeat")
    def acknowledge(self, _: Request) -> None:
        """The lease replaces heartbeats."""

    @_route("PUT", "task-instances/ID/rtif")
    def keep_rendered(self, request: Request) -> None:
        self.rendered = request.body

    @_route("PATCH", "task-instances/ID/dag-run-note")
    def keep_note(self, request: Request) -> None:
        self.rendered = request.body

    @_route("PATCH", "task-instances/ID/rendered-map-index")
    def keep_label(self, request: Request) -> None:
        self.label = request.body

    @_route("GET", "task-instances/ID/validate-inlets-and-outlets")
    def validate_lineage(self, _: Request) -> Json:
        return {"inactive_assets": []}

    @_route("PATCH", "task-instances/ID/skip-downstream")
    def skip(self, request: Request) -> None:
        for entry in request.body["tasks"]:
            name, index = (entry, -1) if isinstance(entry, str) else entry
            if index != -1:
                raise Refused(
                    f"cannot skip only index {index} of {name}; let that item skip itself"
                )
            self.instance.skip.append(name)

    @_route("GET", "task-reschedules/ID/start_date")
    def first_poll(self, _: Request) -> Any:
        return self.instance.saved.get("first_poll")

    @_route("GET", "store/ti/ID/{*}")
    def get_state(self, _: Request, key: str) -> Any:
        entry = self.handover.store.get(key)
        if entry is None or entry.get("expires_at") and parse_time(entry["expires_at"]) <= now():
            return NOT_FOUND
        return {"value": entry["value"]}

    @_route("PUT", "store/ti/ID/{*}")
    def set_state(self, request: Request, key: str) -> None:
        self.handover.store[key] = request.body

    @_route("DELETE", "store/ti/ID/{*}")
    def delete_state(self, _: Request, key: str) -> None:
        self.handover.store.pop(key, None)

    @_route("DELETE", "store/ti/ID")
    def clear_state(self, _: Request) -> None:
        self.handover.store.clear()

    # Assets

    @_route("GET", "assets/by-(name|uri)")
    def get_asset(self, request: Request, key: str) -> Json:
        return assets.describe(self.runs, self.known_assets(), key, request.text(key))

    @_route("GET", "asset-events/by-asset")
    def asset_events(self, request: Request) -> Json:
        uri, limit = request.text("uri") or None, request.number("limit")
        name = request.text("name") or self.get_asset(request, "uri")["name"]
        after, before = (request.text(it) and parse_time(request.text(it)) for it in ("after", "before"))
        is_ascending = request.text("ascending").lower() != "false"
        newest = None if is_ascending or before else limit
        events = [
            it
            for it in assets.history(self.runs, name, uri, after or None, newest)
            if (not after or parse_time(it["timestamp"]) >= after)
            and (not before or parse_time(it["timestamp"]) <= before)
        ]
        return {"asset_events": events[:: 1 if is_ascending else -1][:limit]}

    # Variables and connections

    @_route("GET", "variables/{*}")
    def get_variable(self, request: Request, key: str) -> Any:
        if key == "keys" and request.query:
            prefix = request.text("prefix")
            keys = sorted(one for one in self.cluster.variable_keys() if one.startswith(prefix))
            page = keys[request.number("offset") :][: request.number("limit")]
            return {"keys": page, "total_entries": len(keys)}
        value = self.cluster.variable(key)
        return NOT_FOUND if value is None else {"key": key, "value": value}

    @_route("PUT", "variables/{*}")
    def set_variable(self, request: Request, key: str) -> None:
        self.cluster.set_variable(key, str(request.body["val"]))

    @_route("DELETE", "variables/{*}")
    def delete_variable(self, _: Request, key: str) -> None:
        self.cluster.delete_variable(key)

    @_route("GET", "connections/{*}")
    def get_connection(self, _: Request, conn_id: str) -> Any:
        return self.cluster.connection(conn_id) or NOT_FOUND

    # XComs

    @_route("GET", r"xcoms/{}/{}/{}/{*}/item/(-?\d+)")
    def get_item(self, _: Request, dag: str, run_id: str, task: str, key: str, offset: str) -> Any:
        run = self.runs.find(dag, run_id)
        indexes = self.xcoms.indexes(run, task, key) if run else []
        if run is None or not -len(indexes) <= int(offset) < len(indexes):
            return NOT_FOUND
        return self.xcoms.value(run, task, indexes[int(offset)], key)

    @_route("GET", "xcoms/{}/{}/{}/{*}/slice")
    def get_slice(self, request: Request, dag: str, run_id: str, task: str, key: str) -> Any:
        runs = list(self.xcoms.sources(dag, run_id, "include_prior_dates" in request.query))
        places = [(run, i) for run in reversed(runs) for i in self.xcoms.indexes(run, task, key)]
        places.sort(key=lambda place: place[1])
        part = slice(*map(request.number, ("start", "stop", "step")))
        return [self.xcoms.value(run, task, index, key) for run, index in places[part]]

    @_route("GET", "xcoms/{}/{}/{}/{*}")
    def get_xcom(self, request: Request, dag: str, run_id: str, task: str, key: str) -> Any:
        for run in self.xcoms.sources(dag, run_id, "include_prior_dates" in request.query):
            values = self.xcoms.values(run, task, request.map_index)
            if key in values:
                return {"key": key, "value": checked(values, key)}
        return NOT_FOUND

    @_route("HEAD", "xcoms/{}/{}/{}/{*}")
    def count_xcoms(self, _: Request, dag: str, run_id: str, task: str, key: str) -> Response:
        run = self.runs.find(dag, run_id)
        count = len(self.xcoms.indexes(run, task, key)) if run else 0
        return Response(200, headers={"Content-Range": f"map_indexes {count}"})

    @_route("POST", "xcoms/{}/{}/{}/{*}")
    def set_xcom(self, request: Request, dag: str, run_id: str, task: str, key: str) -> None:
        self._require_own(request, dag, run_id, task)
        length = request.number("mapped_length")
        if length is not None:
            if length > self._map_length_max:
                raise NotYet(
                    f"cannot map over {length:,} values: the limit is {self._map_length_max:,}; "
                    "return fewer, or raise [core] max_map_length"
                )
            self.xcoms.length = length
        self.xcoms.push(key, request.body, len(request.content))

    @_route("DELETE", "xcoms/{}/{}/{}/{*}")
    def delete_xcom(self, request: Request, dag: str, run_id: str, task: str, key: str) -> None:
        self._require_own(request, dag, run_id, task)
        self.xcoms.delete(key)

    def _require_own(self, request: Request, dag: str, run_id: str, task: str) -> None:
        if not self.xcoms.is_own(self.runs.find(dag, run_id), task, request.map_index):
            raise Refused(f"only task {task} of {dag} can change its XComs; use a variable")

    # Other task instances

    @_route("GET", "task-instances/count")
    def count_instances(self, request: Request) -> int:
        me, states = self.instance, request.all("states")
        own = {"dag_id": [me.dag_id], "task_ids": [me.task_id], "run_ids": [self.runs.own.run_id]}
        if request.query == own:
            return self._own_count
        found = self._instances(request)
        return sum(not states or (state or "null") in states for _, _, state in found)

    @cached_property
    def _own_count(self) -> int:
        """A task in a mapped group asks for this twice per argument."""
        return len(self.runs.instances_of(self.runs.own, self.instance.task_id))

    @_route("GET", "task-instances/states")
    def instance_states(self, request: Request) -> Json:
        states: dict[str, Json] = {}
        for run_id, name, state in self._instances(request):
            states.setdefault(run_id, {})[name] = state
        return {"task_states": states}

    def _instances(self, request: Request) -> list[tuple[str, str, str | None]]:
        dag, group = request.text("dag_id"), request.text("task_group_id")
        names = set(request.all("task_ids"))
        if group:
            members = group_members(self._workflow(dag), group)
            if not members:
                raise NotYet(f"DAG {dag} has no task group {group}; correct the id")
            names.update(members)
        names = set(map(stored_id, names))
        return [
            (run.run_id, task["id"] if index < 0 else f"{task['id']}_{index}", task_state(view))
            for run in self._selected(request)
            for task in self.cluster.tasks(run.id)
            if not names or stored_id(task["id"]) in names
            for index, view in self.runs.instances(run, task)
            if request.number("map_index") in (None, index)
        ]

    @_route("GET", "task-instances/previous/{}/{}")
    def previous_instance(self, request: Request, dag: str, task: str) -> Json | None:
        date = request.text("logical_date")
        for run in self.runs.before(dag, parse_time(date) if date else None):
            view = dict(self.runs.instances_of(run, task)).get(request.map_index)
            if view and request.text("state") in ("", task_state(view)):
                return {
                    "dag_id": dag,
                    "task_id": task,
                    "run_id": run.run_id,
                    "map_index": request.map_index,
                    "logical_date": run.dates["logical_date"],
                    "start_date": view.get("started_at"),
                    "end_date": view.get("ended_at"),
                    "state": task_state(view),
                    "try_number": try_number(view),
                    "duration": view.get("duration_ms") and view["duration_ms"] / 1000,
                }
        return None

    # DAGs and their runs

    @_route("GET", "task-instances/ID/previous-successful-dagrun")
    def previous_success(self, _: Request) -> Json:
        own = self.runs.own
        earlier = self.runs.before(own.dag_id, own.logical_date) if own.logical_date else ()
        return next((self._describe(run) for run in earlier if run.state == "success"), {})

    @_route("GET", "dag-runs/previous")
    @_route("GET", "dag-runs/{}/previous")
    def previous_run(self, request: Request, dag: str = "") -> Json | None:
        date = parse_time(request.text("logical_date"))
        # An enum arrives as `DagRunState.SUCCESS` from some releases.
        state = request.text("state").rpartition(".")[2].lower()
        earlier = self.runs.before(dag or request.text("dag_id"), date)
        return next((self._describe(run) for run in earlier if state in ("", run.state)), None)

    @_route("GET", "dag-runs/count")
    def count_runs(self, request: Request) -> int:
        states = request.all("states")
        return sum(not states or run.state in states for run in self._selected(request))

    @_route("GET", "dag-runs/{}/{}/state")
    def run_state(self, _: Request, dag: str, run_id: str) -> Any:
        run = self.runs.find(dag, self.launcher.adopted.get(run_id, run_id))
        return {"state": run.state} if run else NOT_FOUND

    @_route("GET", "dag-runs/{}/{}")
    def get_run(self, _: Request, dag: str, run_id: str) -> Any:
        run = self.runs.find(dag, run_id)
        return self._describe(run) if run else NOT_FOUND

    @_route("POST", "dag-runs/{}/{}")
    def trigger(self, request: Request, dag: str, run_id: str) -> Response | None:
        if self.launcher.trigger(dag, run_id, request.body):
            return None
        return Response(409, {"detail": {"reason": "already_exists"}})

    @_route("POST", "dag-runs/{}/{}/clear")
    def reset(self, _: Request, dag: str, run_id: str) -> None:
        self.launcher.reset(dag, run_id)

    @_route("GET", "dags/{}")
    def get_dag(self, _: Request, dag: str) -> Json:
        unknown = ("bundle_name", "bundle_version", "relative_fileloc", "owners", "next_dagrun")
        is_paused = bool(self._workflow(dag).get("pause"))
        return {"dag_id": dag, "is_paused": is_paused, "tags": [], **dict.fromkeys(unknown)}

    def _workflow(self, dag: str) -> Json:
        workflow = self.cluster.workflow(dag)
        if workflow is None:
            raise NotYet(f"DAG {dag} does not exist; apply it to this namespace")
        return workflow

    def _selected(self, request: Request) -> list[DagRun]:
        days = list(map(parse_time, request.all("logical_dates")))
        return self.runs.select(request.text("dag_id"), request.all("run_ids"), days)

    def _describe(self, run: DagRun) -> Json:
        times = run.view.get("imported") and self.runs.record(run) or run.view
        fields = {
            **run.dates,
            "dag_id": run.dag_id,
            "start_date": times.get("started_at") or run.view["created_at"],
            "end_date": now().isoformat() if times.get("ending") else times.get("ended_at"),
            "state": run.state,
            "conf": self.runs.conf(run),
            "consumed_asset_events": assets.consumed(self.runs) if run is self.runs.own else [],
            "partition_key": None,
        }
        if run.is_triggered:
            fields["run_type"] = getattr(sdk.models.DagRunType, "OPERATOR_TRIGGERED", "manual")
        # Each version rejects the fields that later versions require.
        return {name: value for name, value in fields.items() if name in self._run_fields}
