"""Turns one of DagBag's import errors, which is a formatted traceback, into a line and a fix."""

from __future__ import annotations

import re
import sys
from pathlib import Path

from .report import Problem
from .watch import Watch

MESSAGE_MAX = 1000
FRAME = re.compile(r'^  File "(.*)", line (\d+).*\n(?:  (?!File ").*\n)*', re.MULTILINE)

# A pattern in the message, and the Airflow 3 form.
REMOVED = {
    r"argument '(schedule_interval|timetable)'": "write `schedule=`",
    r"argument 'concurrency'": "write `max_active_tasks=`",
    r"argument 'fail_stop'": "write `fail_fast=`",
    r"argument '(default_view|orientation|full_filepath)'": "remove the argument",
    r"Invalid arguments.*'provide_context'": "remove `provide_context`",
    r"Invalid arguments.*'task_concurrency'": "write `max_active_tis_per_dag=`",
    r"'days_ago'|'airflow\.utils\.dates'": "use a fixed date, such as pendulum.datetime(2026, 1, 1)",
    r"'apply_defaults'": "remove `@apply_defaults`",
    r"airflow\.operators\.dummy|'DummyOperator'": (
        "use EmptyOperator from airflow.providers.standard.operators.empty"
    ),
    r"airflow\.operators\.subdag": "use a TaskGroup",
    r"none_failed_or_skipped": "use the trigger rule none_failed_min_one_success",
    r"named 'airflow\.(contrib|operators\.|sensors\.|hooks\.)": "import it from airflow.providers",
}

OTHER = {
    r"unable to open database file": "Quorate has no Airflow database; use airflow.sdk instead",
    r"DagBag import timeout": "move slow work into a task, or raise [core] dagbag_import_timeout",
    r"UnknownExecutorException": "remove `executor`; `queue` selects a group of workers",
    r"Cycle detected": "remove one of the dependencies in the cycle",
    r"VARIABLE_NOT_FOUND|Variable .* does not exist|conn_id .* isn't defined": (
        "supply the missing value, or read it inside a task"
    ),
}


def explain(text: str, watch: Watch) -> Problem:
    frames = list(FRAME.finditer(text))
    message = " ".join(text[frames[-1].end() if frames else 0 :].split())[:MESSAGE_MAX]
    message = re.sub(r"^(\w+\.)+(?=\w+(:|$))", "", message)
    # An error in a finished DAG, such as a cycle, has no traceback.
    lines = [watch.line_of(dag) for dag in watch.dags if dag.dag_id in message]
    lines += [int(frame[2]) for frame in frames if frame[1] == watch.path]
    own = [frame for frame in frames if watch.is_own(frame[1])]
    if own and own[-1][1] != watch.path:
        message += f" ({watch.request.relative(own[-1][1])}, line {own[-1][2]})"
    line = max(lines[-1], 1) if lines else 1
    return Problem(watch.file, line, message, advice(message, watch.request.root))


def advice(message: str, root: Path) -> str:
    for table, prefix in ((REMOVED, "only Airflow 2 accepts this; "), (OTHER, "")):
        for pattern, fix in table.items():
            if re.search(pattern, message):
                return prefix + fix
    if found := re.search(r"No module named '(\w+)", message):
        places = [root.parent / folder / found[1] for folder in ("", "plugins", "config")]
        if root.name == "dags" and any(
            it.is_dir() or it.with_suffix(".py").exists() for it in places
        ):
            return f"the module is outside this folder; name the whole repository, {root.parent}"
        return f"install its package for {sys.executable}, and on the workers"
    return "fix the file, or list it in .airflowignore"
