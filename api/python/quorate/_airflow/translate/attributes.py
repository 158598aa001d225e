"""Classifies every argument of `DAG` and `BaseOperator`, and refuses those that have no equivalent.

An argument that a later Airflow adds is in no table. It is refused if a DAG sets it.
"""

from __future__ import annotations

import functools
import inspect
from typing import Any

from ..host.contract import stored_id
from . import calls, text
from .graph import inherits, operator_class
from .report import Report

# Turned into workflow keys, or checked by value.
_DAG_TRANSLATED = """dag_id description doc_md dag_display_name tags default_args params task_group
    schedule timetable start_date end_date catchup max_active_runs max_active_tasks dagrun_timeout
    on_success_callback on_failure_callback"""
_TASK_TRANSLATED = """task_id task_display_name task_group dag default_args trigger_rule retries
    retry_delay retry_exponential_backoff max_retry_delay start_date end_date depends_on_past
    ignore_first_depends_on_past priority_weight weight_rule queue pool pool_slots executor executor_config outlets
    max_active_tis_per_dag max_active_tis_per_dagrun"""

# Applied by Airflow's own task runner, inside the attempt.
_DAG_AT_RUN_TIME = """template_searchpath template_undefined user_defined_macros
    user_defined_filters jinja_environment_kwargs render_template_as_native_obj"""
_TASK_AT_RUN_TIME = """params execution_timeout pre_execute post_execute on_execute_callback
    on_success_callback on_failure_callback on_retry_callback on_skipped_callback email
    email_on_retry email_on_failure do_xcom_push multiple_outputs map_index_template logger_name
    allow_nested_operators render_template_as_native_obj"""

# These do not change the outcome of a run. Airflow 3 itself ignores SLAs and `resources`.
_DAG_WITHOUT_EFFECT = """owner_links auto_register is_paused_upon_creation sla_miss_callback
    disable_bundle_versioning"""
_TASK_WITHOUT_EFFECT = "owner sla resources doc doc_md doc_json doc_yaml doc_rst inlets"

_DAG_IGNORED = {
    "access_control": "apply the DAG to a namespace, and give roles in that namespace",
    "rerun_with_latest_version": "choose the version with the options of `quorate retry`",
}
_DAG_REFUSED = {
    "fail_fast": "remove it; the tasks that do not depend on a failed task then finish",
    "max_consecutive_failed_dag_runs": "remove it, and notify a channel of failed runs",
    "deadline": "use `dagrun_timeout` with `on_failure_callback`",
    "allowed_run_types": "remove it, and check `dag_run.run_type` in the first task",
}
_TASK_REFUSED = {
    "wait_for_downstream": "use `depends_on_past` with `max_active_runs=1`",
    "wait_for_past_depends_before_skipping": "remove it, and set `depends_on_past` on the branch",
    "retry_policy": "use `retries`, and raise AirflowFailException for errors that are final",
    "run_as_user": "remove it, and use `queue` to select workers that run as this user",
    "start_from_trigger": "set it to False; the task then defers itself after it starts",
}

KNOWN_OF_DAG = frozenset(
    f"{_DAG_TRANSLATED} {_DAG_AT_RUN_TIME} {_DAG_WITHOUT_EFFECT}".split()
).union(_DAG_IGNORED, _DAG_REFUSED)
KNOWN_OF_TASK = frozenset(
    f"{_TASK_TRANSLATED} {_TASK_AT_RUN_TIME} {_TASK_WITHOUT_EFFECT}".split()
).union(_TASK_REFUSED)

_NAME_PARTS = "letters, digits, '_', '-' and '.'"
_PLAIN_EXECUTORS = ("LocalExecutor", "CeleryExecutor")


def check_dag(dag: Any, report: Report) -> None:
    if not text.is_name(dag.dag_id) or dag.dag_id.startswith("_"):
        fix = f"use up to {text.NAME_CHARS_MAX} {_NAME_PARTS}, and start with a letter or a digit"
        report.refuse(dag, "has an id that cannot name a workflow", fix)
    if not dag.task_dict:
        report.refuse(dag, "has no tasks", "add a task, or list the file in .airflowignore")
    for name, fix in _DAG_IGNORED.items():
        if getattr(dag, name, None):
            report.warn(
                "airflow-ignored-argument", dag, f"sets `{name}`, which Quorate ignores", fix
            )
    kind: type = type(dag)
    _check(dag, _DAG_REFUSED, unknown_arguments(kind, "DAG", KNOWN_OF_DAG), report)


def check_task(task: Any, report: Report) -> None:
    if not text.is_name(stored_id(task.task_id)) or not text.is_label(task.task_id):
        fix = f"use up to {text.LABEL_BYTES_MAX} bytes of {_NAME_PARTS}, and no '-' or '.' first"
        report.refuse(task, "has an id that Quorate cannot use", fix)
    unknown = unknown_arguments(operator_class(task), "BaseOperator", KNOWN_OF_TASK)
    _check(task, _TASK_REFUSED, unknown, report)
    if task.executor_config:
        fix = "the task runs on a worker; select one with `queue`, or use KubernetesPodOperator"
        predicate = "sets `executor_config`, which Quorate ignores"
        report.warn("airflow-ignored-argument", task, predicate, fix)
    if task.executor and not str(task.executor).endswith(_PLAIN_EXECUTORS):
        fix = "remove `executor`, and select workers with `queue`"
        report.refuse(task, f"needs the executor `{task.executor}`", fix)
    if inherits(operator_class(task), "HITLOperator") or calls.find_use(task, calls.HUMAN_INPUT):
        fix = "move this step to a Quorate workflow with an `approval` task"
        report.refuse(task, "waits for human input, which is not supported", fix)
    if inherits(operator_class(task), "_StubOperator"):
        fix = "start the program with BashOperator"
        report.refuse(task, "is a stub for another language, which is not supported", fix)
    if inherits(operator_class(task), "LoopGateOperator"):
        fix = "repeat the work inside one task, or use a Quorate workflow"
        report.refuse(task, "ends a loop of tasks, which is not supported", fix)
    use = calls.find_use(task, calls.DATABASE)
    if use:
        fix = "there is no such database; use the task's context or `airflow.sdk`"
        report.refuse(task, f"uses Airflow's database through {use}", fix)


@functools.cache
def unknown_arguments(kind: type, base_name: str, known: frozenset[str]) -> dict[str, object]:
    """The defaults of the arguments of Airflow's base class that no table lists."""
    base: Any = [it for it in kind.__mro__ if it.__name__ == base_name][-1]
    return {
        name: argument.default
        for name, argument in inspect.signature(base.__init__).parameters.items()
        if name not in known and argument.default is not argument.empty
    }


def _check(it: Any, refused: dict[str, str], unknown: dict[str, object], report: Report) -> None:
    def value(name: str) -> object:
        return getattr(it, "partial_kwargs", {}).get(name) or getattr(it, name, None)

    for name, fix in refused.items():
        if value(name):
            report.refuse(it, f"sets `{name}`, which is not supported", fix)
    for name, default in unknown.items():
        if (value(name) or None) != (default or None):
            fix = "remove it, or use an Airflow release that this Quorate release supports"
            report.refuse(it, f"sets `{name}`, which Quorate does not know", fix)
