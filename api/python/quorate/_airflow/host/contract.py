"""The keys with which a translated workflow starts an Airflow task, and the exit codes."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Union

Json = dict[str, Any]

# The length of a mapping: a number, `["length", TASK]` of a task's result, `["items", TASK]` of a
# mapped task, or `product`, `sum`, `min` or `max` followed by formulas.
Formula = Union[int, list[Any]]

FAILED = 1
FAILED_FINALLY = 65
RESCHEDULED = 98
SKIPPED = 99
RETRY_ON = [f"exit:{FAILED}", "signal"]

ARTIFACTS = "_xcom"

# The output that holds a task's asset events, and the parameter that holds those of a run.
ASSET_EVENTS = "asset_events"
# The key under which an event has Airflow's facts. Other data comes from a task that is no operator.
ASSET_FACTS = "airflow"
# Marks the outlet of a task that chooses its assets while it runs.
ALIAS_PREFIX = "alias:"
# Stands in a task's environment for parameters that are too long for it.
IN_RUN = "in-run"

# Starts the name of the checkout for the local runs of a folder.
LOCAL_CHECKOUT = "local-"

SCHEMAS_BYTES_MAX = 8 * 1024

# The first version of the Task Execution API that the stand-in implements. The supervisor of
# Airflow 3.0.0 hangs if a task is stopped during a request.
API_VERSION_MIN = "2025-08-10"

# This package, seen from the top of the bundle. So PYTHONPATH stays the user's own.
_SHIPPED = "_quorate.quorate._airflow.host"

# A value with an expression belongs to the attempt, so all DAGs can share one warm process.
_PER_ATTEMPT = '${{ "" }}'


def stored_id(task_id: str) -> str:
    """Shorten an id that is too long for a workflow. Airflow allows 250 characters."""
    data = task_id.encode()
    if len(task_id) <= 128 and len(data) <= 240:
        return task_id
    # The start keeps the task in its groups, and the end tells it from its neighbours.
    start, end = (it.decode(errors="ignore") for it in (data[:72], data[-38:]))
    return f"{start}-{hashlib.sha256(data).hexdigest()[:10]}-{end}"


def workflow_env(dag: Any, file: str, schedule: str, uris: Json | None) -> dict[str, str]:
    """Return the workflow's `env`.

    `file` is relative to the DAG folder. `uris` is None unless the DAG is scheduled on assets.
    """
    spec: Json = {"id": dag.dag_id, "file": file, "structure": structure(dag), "schedule": schedule}
    for name, group in dag.task_group.get_task_group_dict().items():
        members = {task.task_id for task in group.iter_tasks()}
        prefixed = {one for one in dag.task_dict if stored_id(one).startswith(f"{name}.")}
        if name and members != prefixed:
            spec.setdefault("groups", {})[name] = sorted(members)
    if schemas := _schemas(dag):
        spec["schemas"] = schemas
    if uris is not None:
        spec["assets"] = uris
    return {"DAG_SPEC": _PER_ATTEMPT + _literal(spec)}


def files_env(**values: object) -> dict[str, str]:
    """Return the part of `env` that has the `mounts`, the `scratch` files or the `checkout`."""
    return {f"DAG_{name.upper()}": _PER_ATTEMPT + _literal(it) for name, it in values.items() if it}


def _schemas(dag: Any) -> Json:
    """Return the JSON schemas of a DAG's params, as far as they fit into a task's environment."""
    found, room = {}, SCHEMAS_BYTES_MAX
    for name in dag.params:
        with suppress(TypeError, ValueError):
            schema = dag.params.get_param(name).schema
            if schema and (size := len(json.dumps({name: schema}))) <= room:
                found[name], room = schema, room - size
    return found


def spec_of(workflow: Json) -> Json:
    """Return the facts that `workflow_env` has put into a stored workflow."""
    text = workflow.get("env", {}).get("DAG_SPEC", "{}")
    return dict(json.loads(text.removeprefix(_PER_ATTEMPT)))


def group_members(workflow: Json, group: str) -> list[str]:
    """Return the ids of the tasks in a task group of a stored workflow."""
    prefixed = [task["id"] for task in workflow["tasks"] if task["id"].startswith(f"{group}.")]
    return list(spec_of(workflow).get("groups", {}).get(group, prefixed))


def task_keys(task: Any, length_of: Callable[[str], Formula], is_counted: bool) -> Json:
    """Return the keys that run an operator. A mapped one must also get `for_each`.

    `is_counted` says that the task has outlets, and that another is mapped over its result.
    """
    spec: Json = {"task": task.task_id}
    if task.depends_on_past:
        spec["past"] = "scheduled" if task.dag.catchup else "any"
    if is_counted:
        spec["counted"] = True
    group = task.get_closest_mapped_task_group()
    for upstream in sorted(task.upstream_list, key=lambda one: one.task_id):
        other = upstream.get_closest_mapped_task_group()
        if other is None:
            continue
        if other is group:
            spec.setdefault("paired", []).append(upstream.task_id)
        else:
            spec.setdefault("gathered", {})[upstream.task_id] = length_of(upstream.task_id)
    return {
        **_script(spec),
        "env": {"DAG_MAP_INDEX": "${{ index }}"} if _is_mapped(task) else {},
        "artifacts": [ARTIFACTS],
        "exit_codes": {"skip": SKIPPED, "reschedule": RESCHEDULED},
    }


def hook_keys(result: str) -> Json:
    """Return the keys of a hook that runs the DAG's callbacks and listeners."""
    return {**_script({"callback": result}), "env": {}}


def structure(dag: Any) -> str:
    """Hash the graph of a DAG. The worker must parse the graph that was applied."""
    tasks = [
        (
            name,
            task.task_type,
            sorted(task.upstream_task_ids),
            getattr(task.trigger_rule, "value", task.trigger_rule),
            bool(task.is_setup),
            bool(task.is_teardown),
            _expansions(task),
        )
        for name, task in sorted(dag.task_dict.items())
    ]
    return hashlib.sha256(json.dumps(tasks).encode()).hexdigest()[:16]


def _is_mapped(task: Any) -> bool:
    return bool(task.is_mapped) or task.get_closest_mapped_task_group() is not None


def _expansions(task: Any) -> list[Any]:
    inputs = [group._expand_input.value for group in task.iter_mapped_task_groups()]
    if task.is_mapped:
        inputs.append(task._get_specified_expand_input().value)
    return [
        {name: _extent(value) for name, value in one.items()}
        if isinstance(one, dict)
        else _extent(one)
        for one in inputs
    ]


def _extent(value: Any) -> Any:
    """Return the length of a literal input of a mapping, or the tasks that produce the input."""
    if hasattr(value, "iter_references"):
        return sorted(task.task_id for task, _ in value.iter_references())
    return len(value)


def _script(spec: Json) -> Json:
    return {
        "shell": "python",
        "run": f"from {_SHIPPED} import main\nmain({_literal(spec)!r})\n",
        "preload": [f"{_SHIPPED}.preload"],
        "api_access": True,
    }


def _literal(spec: object) -> str:
    """Return JSON in which Quorate finds no expression."""
    return json.dumps(spec).replace("$", "\\u0024")
