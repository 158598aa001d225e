"""Loads one DAG file, and writes the workflow of each DAG in it."""

from __future__ import annotations

import json
import os
import re
import sysconfig
from pathlib import Path
from typing import Any

from ..._compiler import emit
from .. import layout, listeners
from ..translate import Translation, assets, translate
from . import errors, installation, shell
from .lookups import Lookups
from .report import Dag, Draft, Problem, Report
from .request import Request
from .secrets import Secrets
from .watch import Watch, is_installed

# `quorate airflow apply --prune` deletes only the workflows that have this label.
LABEL = {"airflow": "dag"}

PAST = re.compile(
    r"\b(?:prev_\w+_success|include_prior_dates|inlet_events"
    r"|get_previous_(?:ti|dagrun|scheduled_dagrun|start_date|execution_date))\b"
)
REST_API = re.compile(rb"\bairflow_client\b|/(?:api/v[12]/(?:dags|importErrors)|dagRuns)\b")


def parse(request: Request, path: Path, shared: dict[str, Any], secrets: Secrets) -> Report:
    """`shared` has the keys that all workflows of the folder get."""
    inherited, folder = dict(os.environ), layout.dags_folder(request.root)
    bag = installation.dag_bag()(str(folder), collect_dags=False, bundle_path=folder)
    watch = Watch(request, path)
    Lookups(watch, secrets).install()
    known = watch.modules()
    # Airflow lists a DAG twice if it changed after its `with` block.
    dags = {id(dag): dag for dag in bag.process_file(str(path), safe_mode=False)}.values()
    if dags and path.suffix != ".py":
        watch.add(None, "DAGs in a zip file are not supported", "unpack it into the DAG folder")
    local_env = shell.check_reads(watch, inherited)
    check_modules(watch, watch.modules() - known)
    check_rest_api(watch)
    if all(problem.name for problem in watch.problems):
        watch.problems += [errors.explain(text, watch) for text in bag.import_errors.values()]
    is_loaded = all(problem.name for problem in watch.problems)
    report, reads = Report([], watch.problems, local_env), watch.reads()
    awaited, pools = check_listeners(watch) if dags else [], request.stored("pools")
    for dag in sorted(dags, key=lambda dag: (dag.dag_id, watch.line_of(dag))):
        origin = watch.origins.get(id(dag), watch.file)
        entry = Dag(dag.dag_id, watch.file, watch.line_of(dag), origin, reads=reads)
        report.dags.append(entry)
        if not is_loaded:
            continue
        result = translate(dag, str(path.relative_to(folder)), watch.line_of, awaited, pools)
        entry.awaited_assets, entry.outlets = assets.awaited(dag), result.outlets
        report.problems += [
            Problem(watch.file, it.line, it.message, it.help, it.name, entry.id)
            for it in result.refusals + result.warnings
        ]
        if not result.refusals:
            # JSON reduces subclasses, such as an enum that serves as a task id, to plain values.
            (document,) = json.loads(json.dumps(result.documents))
            comment = f"Generated from the Airflow DAG in {emit.scalar(watch.file)}. Do not edit."
            keys = complete(document, shared, dag, watch)
            entry.yaml, entry.lines = emit.write(comment, keys, entry.line)
            entry.draft = Draft(comment, keys, result.links)
            targets = [[it.dag, *it.tasks] for it in result.links]
            entry.suspects = secrets.found_in({**document, "links": targets})
            if request.command == "check" and not request.keeps_dates and keys.get("schedule"):
                watch.problems.append(dates_note(entry))
            is_new = request.command == "apply" and dag.dag_id not in request.stored("workflows")
            if is_new and reads_past(dag, result, request.root, reads):
                watch.problems.append(past_note(entry))
    return report


def complete(document: dict[str, Any], shared: dict[str, Any], dag: Any, watch: Watch) -> emit.Keys:
    keys = emit.Keys(watch.line_of(dag), {})
    keys.update(document | shared)
    keys["labels"] = document.get("labels", {}) | LABEL
    keys["env"] = shared["env"] | document.get("env", {})
    for schedule in keys.get("schedule", []):
        schedule["paused"] = True
    tasks, keys["tasks"] = keys.pop("tasks"), []
    for task in tasks:
        keys["tasks"].append(emit.Keys(watch.line_of(dag.task_dict.get(task["id"], dag)), {}))
        keys["tasks"][-1].update(task)
        if watch.request.omits_outlets:
            keys["tasks"][-1].pop("outlets", None)
    return keys


def reads_past(dag: Any, result: Translation, root: Path, files: list[str]) -> bool:
    """Only advice depends on this, so a search for names is enough."""
    sensors = (it for it in result.links if it.relation == "waits_for")
    if any(it.delta is None or it.delta for it in sensors):
        return True
    texts = [(root / it).read_text(errors="replace") for it in files if it.endswith(".py")]
    for task in dag.tasks:
        texts += [str(vars(task).get(it)) for it in getattr(task, "template_fields", ())]
    return any(it.depends_on_past for it in dag.tasks) or any(map(PAST.search, texts))


def past_note(dag: Dag) -> Problem:
    reason = "earlier runs, and Quorate has none yet"
    advice = "if Airflow has them, copy them before you resume: `quorate airflow import --results`"
    listed = (f"these new DAGs read {reason}", dag.id)
    return Problem(
        dag.file, dag.line, f"the DAG reads {reason}", advice, "airflow-missing-past", dag.id, listed
    )


def dates_note(dag: Dag) -> Problem:
    reason = "Airflow 3's defaults for dates and catch-up, which differ from those of Airflow 2"
    advice = "if you come from Airflow 2, see docs/migrate/airflow-2.md"
    listed = (f"these DAGs have {reason}", dag.id)
    return Problem(
        dag.file, dag.line, f"the DAG has {reason}", advice, "airflow-date-defaults", dag.id, listed
    )


def check_listeners(watch: Watch) -> list[str]:
    """Return the hooks for which a plugin has a listener."""
    root = watch.request.root
    if not listeners.may_exist(root):
        return []
    return [hook for hook, event in listeners.EVENTS.items() if listeners.find(root, event)]


def check_rest_api(watch: Watch) -> None:
    for name in (it for it in watch.reads() if it.endswith(".py")):
        if REST_API.search((watch.request.root / name).read_bytes()):
            reason = "to call Airflow's REST API, which Quorate does not serve"
            advice = "use the task's context, Quorate's API or a notification instead"
            listed = (f"these files seem {reason}", name)
            watch.add("airflow-rest-api", f"{name} seems {reason}", advice, 1, listed)


def check_modules(watch: Watch, imported: set[str]) -> None:
    library = os.path.realpath(sysconfig.get_path("stdlib"))
    for path in sorted(filter(os.path.isfile, imported)):
        is_standard = os.path.realpath(path).startswith((library, str(watch.request.scratch)))
        is_mounted = path.startswith(tuple(f"{it}/" for it in watch.request.mounted))
        if not (is_standard or is_mounted or is_installed(path) or watch.is_own(path)):
            message = f"the file imports {path}, which is outside the folder that workers get"
            watch.add(
                "airflow-outside-import",
                message,
                "move it into the folder, or install it on the workers",
            )
            return
