"""Runs DAGs under `dag.test()`, in Airflow's interpreter: `oracle.py REQUEST_FILE RESULT_FILE`."""

from __future__ import annotations

import functools
import importlib
import json
import os
import shutil
import signal
import sys
import time
import traceback
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from importlib import metadata
from pathlib import Path
from types import SimpleNamespace
from typing import Any

DAG_SECONDS_MAX = 600


def create_database(empty: Path) -> None:
    """Create the tables once, and keep a copy for later processes."""
    database = Path(os.environ["AIRFLOW_HOME"], "airflow.db")
    if empty.exists():
        shutil.copy(empty, database)
        return
    from airflow import settings
    from airflow.utils.db import initdb

    initdb()
    with settings.engine.connect() as connection:
        connection.exec_driver_sql("VACUUM INTO ?", (str(empty),))


def store_dags(folder: Path) -> Any:
    from airflow.dag_processing.bundles.manager import DagBundlesManager

    sys.path.append(str(folder))
    DagBundlesManager().sync_bundles_to_db()
    try:
        module: Any = importlib.import_module("airflow.dag_processing.dagbag")
    except ModuleNotFoundError:
        bag = importlib.import_module("airflow.models.dagbag").DagBag(folder, bundle_path=folder)
        bag.sync_to_db("dags-folder", None)
        return bag
    bag = module.BundleDagBag(dag_folder=folder, bundle_path=folder, bundle_name="dags-folder")
    module.sync_bag_to_db(bag, "dags-folder", None)
    # Each `dag.test()` would parse and store the whole folder again.
    module.BundleDagBag = module.sync_bag_to_db = lambda *_, **__: None
    return bag


def shorten_idle_passes() -> None:
    """`dag.test()` sleeps for a second after each pass that only skips or fails tasks."""
    sleep = time.sleep

    def shorter(seconds: Any) -> None:
        is_idle_pass = sys._getframe(1).f_globals.get("__name__") == "airflow.sdk.definitions.dag"
        sleep(0.1 if is_idle_pass else seconds)

    time.sleep = shorter


def prepare_api_server() -> None:
    """Airflow 3.0 builds a server per task, and omits a header that today's FastAPI requires."""
    from airflow.sdk.execution_time import supervisor

    server: Any = importlib.import_module("airflow.api_fastapi.execution_api.app")
    server.InProcessExecutionAPI = functools.cache(server.InProcessExecutionAPI)
    connect = supervisor.InProcessTestSupervisor._api_client

    def with_header(*arguments: object) -> Any:
        client = connect(*arguments)
        client.headers["content-type"] = "application/json"
        return client

    supervisor.InProcessTestSupervisor._api_client = staticmethod(with_header)


def allow_unexpanded_groups() -> None:
    """Airflow 3.0 answers 500 to the start of a task behind a mapped group that got no input."""
    if not metadata.version("apache-airflow-core").startswith("3.0."):
        return
    routes: Any = importlib.import_module("airflow.api_fastapi.execution_api.routes.task_instances")
    find = routes._get_upstream_map_indexes

    def find_known(task: Any, *arguments: Any) -> Iterator[Any]:
        group = task.get_closest_mapped_task_group
        for parent in task.upstream_list:
            edge = SimpleNamespace(get_closest_mapped_task_group=group, upstream_list=[parent])
            with suppress(routes.NotFullyPopulated):
                yield from find(edge, *arguments)

    routes._get_upstream_map_indexes = find_known


def run_dag(dag: Any, logical_date: datetime, conf: object) -> dict[str, object]:
    def give_up(*_: object) -> None:
        # Airflow would take an exception for the failure of a task.
        os.write(2, f"{dag.dag_id} did not finish in {DAG_SECONDS_MAX} s\n".encode())
        os._exit(1)

    def text(state: object) -> str:
        return str(getattr(state, "value", state))

    signal.signal(signal.SIGALRM, give_up)
    signal.alarm(DAG_SECONDS_MAX)
    try:
        run = dag.test(logical_date=logical_date, run_conf=conf)
    except Exception:  # noqa: BLE001
        return {"state": f"dag.test() raised: {traceback.format_exc(-2)}", "tasks": []}
    state = text(run.state)
    tasks = [[it.task_id, it.map_index, text(it.state)] for it in run.get_task_instances()]
    return {"state": state, "tasks": tasks}


def main() -> None:
    request = json.loads(Path(sys.argv[1]).read_text())
    create_database(Path(request["empty_database"]))
    bag = store_dags(Path(os.environ["AIRFLOW__CORE__DAGS_FOLDER"]))
    ids = sorted(bag.dags) if request["ids"] is None else request["ids"]
    if set(ids) - set(bag.dags) or (request["ids"] is None and bag.import_errors):
        sys.exit(f"missing DAGs: {set(ids) - set(bag.dags)}; import errors: {bag.import_errors}")
    shorten_idle_passes()
    prepare_api_server()
    allow_unexpanded_groups()
    date = datetime.fromisoformat(request["logical_date"])
    results = {it: run_dag(bag.dags[it], date, request["conf"].get(it)) for it in ids}
    Path(sys.argv[2]).write_text(json.dumps(results))
    # Airflow's in-process API server leaves threads behind.
    os._exit(0)


if __name__ == "__main__":
    main()
