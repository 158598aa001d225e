"""Imports Airflow, and does the work that is the same for every attempt.

A worker may run this module once and fork each attempt from it. So it starts no thread, keeps no
file open, and reads nothing that belongs to an attempt. DAG files and plugins load in the attempt,
where they can read variables.
"""

from __future__ import annotations

import gc
import logging
import os
import sys
import warnings
from contextlib import suppress
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

from .. import layout
from . import contract, probe

# Modules that nearly every attempt would import. No release has all of them.
_LAZY_MODULES = (
    "airflow.dag_processing.dagbag",
    "airflow.models.dagbag",
    "airflow.dag_processing.bundles.local",
    "airflow.plugins_manager",
    "airflow.sdk.plugins_manager",
    "airflow.sdk.definitions.dag",
    "airflow.sdk.definitions.decorators",
    "airflow.sdk.execution_time.lazy_sequence",
    "airflow.sdk.execution_time.macros",
    "airflow.serialization.serialized_objects",
    "airflow.providers.standard.decorators.python",
    "airflow.providers.standard.operators.bash",
    "airflow.providers.standard.operators.empty",
    "airflow.sdk._shared.logging.factory",
    "airflow.sdk.bases.sensor",
    "airflow.sdk.definitions.asset.metadata",
    "airflow.sdk.definitions.connection",
    "airflow.sdk.execution_time.cache",
    "airflow.timetables.trigger",
    "encodings.idna",
    "httpcore",
    "jinja2.ext",
    "jsonschema",
    "setproctitle",
)


def _find_problem() -> str | None:
    if find_spec("airflow") is None or find_spec("airflow.sdk") is None:
        return (
            f"{sys.executable} has no Airflow 3; apply the DAG with --requirements, or with a "
            "--worker-venv that exists on this worker, outside the folders that isolation hides"
        )
    return probe.problem()


def _load() -> None:
    layout.prepare(Path.cwd(), Path.cwd() / ".airflow")
    # A DAG file can import `quorate`, as it could when it was applied.
    sys.path.append(str(Path(__file__).parents[3]))
    os.environ["AIRFLOW__CORE__EXECUTION_API_SERVER_URL"] = "http://quorate.invalid/"
    os.environ["AIRFLOW__LOGGING__REMOTE_LOGGING"] = "False"
    # Airflow creates this folder on import unless it exists. No log is written there.
    os.environ["AIRFLOW__LOGGING__BASE_LOG_FOLDER"] = os.getcwd()
    problem = _find_problem()
    if problem:
        print(problem, file=sys.stderr)
        sys.exit(contract.FAILED_FINALLY)
    import_module(".attempt", __package__)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        for name in _LAZY_MODULES:
            with suppress(ImportError):
                import_module(name)
        import_module(".sdk", __package__).fill_caches()


# The imports make little garbage, and a collection in a fork would copy every page.
gc.disable()
logging.disable(logging.INFO)
_load()
logging.disable(logging.NOTSET)
gc.freeze()
gc.enable()
