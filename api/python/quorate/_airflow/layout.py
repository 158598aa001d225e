"""Points Airflow at a bundle, in the same way for the parser and for each task."""

from __future__ import annotations

import os
import sys
from pathlib import Path

# No file can exist below /dev/null, so code that queries Airflow's database fails.
NO_DATABASE = "sqlite:////dev/null/quorate-has-no-airflow-database"

# These hold a folder relative to the root, if the user's configuration names an unusual one.
DAGS_FOLDER = "AIRFLOW__QUORATE__DAGS_FOLDER"
PLUGINS_FOLDER = "AIRFLOW__QUORATE__PLUGINS_FOLDER"

# The folder for the checkouts in which tasks run, if it is not in their home.
CHECKOUTS = "AIRFLOW__QUORATE__CHECKOUTS"

# These lead to the applied files.
PATH_VARIABLES = ("AIRFLOW_HOME", "AIRFLOW__CORE__DAGS_FOLDER", "AIRFLOW__CORE__PLUGINS_FOLDER")


def dags_folder(root: Path) -> Path:
    if named := os.environ.get(DAGS_FOLDER):
        return root / named
    return root / "dags" if (root / "dags").is_dir() else root


def plugins_folder(root: Path) -> Path:
    return root / (os.environ.get(PLUGINS_FOLDER) or "plugins")


def environment(root: Path, home: Path) -> dict[str, str]:
    return {
        # DAGs build paths such as $AIRFLOW_HOME/include. Airflow's own files go to `home`.
        "AIRFLOW_HOME": str(root),
        "AIRFLOW__LOGGING__BASE_LOG_FOLDER": str(home / "logs"),
        "AIRFLOW__LOGGING__DAG_PROCESSOR_CHILD_PROCESS_LOG_DIRECTORY": str(home / "logs"),
        "AIRFLOW_CONFIG": str(home / "airflow.cfg"),
        "AIRFLOW__CORE__DAGS_FOLDER": str(dags_folder(root)),
        "AIRFLOW__CORE__PLUGINS_FOLDER": str(plugins_folder(root)),
        "AIRFLOW__CORE__LOAD_EXAMPLES": "False",
        "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN": NO_DATABASE,
        # Cosmos would write these caches to variables while a file loads.
        "AIRFLOW__COSMOS__ENABLE_CACHE_DBT_LS": "False",
        "AIRFLOW__COSMOS__ENABLE_CACHE_DBT_YAML_SELECTORS": "False",
        # A task's stdin is a socket. At level 0, `bash -c` would take that for a remote login and
        # read ~/.bashrc, which may put another Python first on PATH.
        "SHLVL": "1",
    }


def import_paths(root: Path) -> list[str]:
    folders = [root / "config", plugins_folder(root), dags_folder(root), root]
    return list(dict.fromkeys(map(str, folders)))


def prepare(root: Path, home: Path) -> Path:
    """Set up this process, which must not have imported Airflow yet. Return the DAG folder."""
    os.environ.update(environment(root, home))
    # Airflow does not load a DAG whose task names an executor that is not configured.
    os.environ.setdefault("AIRFLOW__CORE__EXECUTOR", "LocalExecutor,CeleryExecutor")
    # As in Airflow, a DAG file such as `requests.py` must not hide an installed package.
    own = import_paths(root)
    sys.path[:] = [folder for folder in sys.path if folder not in own] + own
    return dags_folder(root)
