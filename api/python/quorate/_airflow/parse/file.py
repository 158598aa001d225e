"""Loads one DAG file, and writes the workflow of each DAG in it."""

from __future__ import annotations

import json
import os
import sysconfig
from pathlib import Path
from typing import Any

from ..._compiler import emit
from .. import layout
from ..translate import translate
from . import errors, installation
from .lookups import Lookups
from .report import Dag, Problem, Report
from .request import Request
from .watch import Watch, is_installed

# `quorate airflow apply --prune` deletes only the workflows that have this label.
LABEL = {"airflow": "dag"}

# Tasks have values of their own for these variables.
PROVIDED = ("AIRFLOW__", "AIRFLOW_HOME", "QUORATE_", "HOME", "PATH", "TMPDIR")


def parse(request: Request, path: Path, shared: dict[str, Any]) -> Report:
    """`shared` has the keys that all workflows of the folder get."""
    inherited, folder = dict(os.environ), layout.dags_folder(request.root)
    bag = installation.dag_bag()(str(folder), collect_dags=False, bundle_path=folder)
    watch = Watch(request, path)
    Lookups(watch).install()
    known = watch.modules()
    # Airflow lists a DAG twice if it changed after its `with` block.
    dags = {id(dag): dag for dag in bag.process_file(str(path), safe_mode=False)}.values()
    if dags and path.suffix != ".py":
        watch.add("error", "DAGs in a zip file are not supported", "unpack it into the DAG folder")
    local_env = check_environment(watch, inherited)
    check_modules(watch, watch.modules() - known)
    if all(problem.severity != "error" for problem in watch.problems):
        watch.problems += [errors.explain(text, watch) for text in bag.import_errors.values()]
    is_loaded = all(problem.severity != "error" for problem in watch.problems)
    report, reads = Report([], watch.problems, local_env), watch.reads()
    for dag in sorted(dags, key=lambda dag: (dag.dag_id, watch.line_of(dag))):
        origin = watch.origins.get(id(dag), watch.file)
        entry = Dag(dag.dag_id, watch.file, watch.line_of(dag), origin, reads=reads)
        report.dags.append(entry)
        if not is_loaded:
            continue
        result = translate(dag, str(path.relative_to(folder)), watch.line_of)
        for severity, found in (("error", result.refusals), ("warning", result.warnings)):
            report.problems += [
                Problem(watch.file, it.line, it.message, it.help, severity, entry.id)
                for it in found
            ]
        if not result.refusals:
            # JSON reduces subclasses, such as an enum that serves as a task id, to plain values.
            (document,) = json.loads(json.dumps(result.documents))
            comment = f"Generated from the Airflow DAG in {emit.scalar(watch.file)}. Do not edit."
            keys = complete(document, shared, dag, watch)
            entry.yaml, entry.lines = emit.write(comment, keys, entry.line)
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
    return keys


def check_environment(watch: Watch, inherited: dict[str, str]) -> dict[str, str]:
    """Report the variables that tasks would see differently. Return those for a local run."""
    request, local = watch.request, {}
    for name, line in watch.env_lines.items():
        if name in request.env and name not in inherited:
            message = f"the file reads ${name} while it loads, but its value is a template"
            watch.add("error", message, f"set {name} for this command too", line)
        elif name in request.env or name not in inherited or name.startswith(PROVIDED):
            continue
        elif request.command == "run":
            local[name] = inherited[name]
        else:
            message = f"the file reads ${name} from your shell, which tasks do not inherit"
            advice = "give them the same value; see `quorate environment set` and --environment"
            watch.add("warning", message, advice, line)
    return local


def check_modules(watch: Watch, imported: set[str]) -> None:
    library = os.path.realpath(sysconfig.get_path("stdlib"))
    for path in sorted(filter(os.path.isfile, imported)):
        is_standard = os.path.realpath(path).startswith((library, str(watch.request.scratch)))
        if not (is_standard or is_installed(path) or watch.is_own(path)):
            message = f"the file imports {path}, which is outside the folder that workers get"
            watch.add("warning", message, "move it into the folder, or install it on the workers")
            return
