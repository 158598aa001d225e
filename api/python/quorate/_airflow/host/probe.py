"""Checks that an Airflow release has the interfaces that the host uses, without running a task."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from importlib import import_module

from .contract import API_VERSION_MIN

# What the host calls or replaces, below `airflow.sdk`, with the arguments that it names.
_USED = {
    "execution_time.task_runner": "main parse run _prepare",
    "execution_time.supervisor": "SERVER_TERMINATED SOCKET_CLEANUP_TIMEOUT",
    "execution_time.supervisor:ActivitySubprocess": "final_state _monitor_subprocess _upload_logs "
    "_service_subprocess(max_wait_time) start(what,dag_rel_path,bundle_info,client,logger,target)",
    "api.client": "Client(base_url,dry_run,token)",
}
# The fields that the host fills.
_FILLED = {
    "TaskInstance": "id dag_id task_id run_id try_number map_index dag_version_id",
    "TIRunContext": "dag_run max_tries should_retry task_reschedule_count start_date",
    "BundleInfo": "name version",
    "DagRun": "dag_id run_id run_type logical_date run_after data_interval_start data_interval_end "
    "start_date end_date state conf consumed_asset_events partition_key",
}


def problem() -> str | None:
    """Return why tasks cannot run with this Airflow, if they cannot."""
    release = import_module("airflow").__version__
    try:
        found = ", ".join(_mismatches())
    except (ImportError, AttributeError) as error:
        found = str(error)
    if not found:
        return None
    return f"Airflow {release} differs where Quorate uses it: {found}; install 3.0.6 to 3.4"


def _mismatches() -> Iterator[str]:
    models = import_module("airflow.sdk.api.datamodels._generated")
    if models.API_VERSION < API_VERSION_MIN:
        yield f"its Task Execution API is of {models.API_VERSION}"
    for place, uses in _USED.items():
        module, _, name = place.partition(":")
        owner = import_module(f"airflow.sdk.{module}")
        for use in uses.split():
            member, _, arguments = use.rstrip(")").partition("(")
            found = getattr(getattr(owner, name) if name else owner, member)
            for argument in filter(None, arguments.split(",")):
                if argument not in inspect.signature(found).parameters:
                    yield f"{member} takes no {argument}"
    for name, filled in _FILLED.items():
        for field, facts in getattr(models, name).model_fields.items():
            if facts.is_required() and field not in filled.split():
                yield f"{name} needs {field}"
