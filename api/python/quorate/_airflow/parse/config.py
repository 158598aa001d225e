"""Takes the options that change the meaning of a DAG from the user's Airflow configuration.

Airflow itself never sees that configuration, which names the user's database and log folder. The
options become part of each workflow, so none of them may hold a credential.
"""

from __future__ import annotations

import configparser
import json
import os
import sys
from fnmatch import fnmatch
from importlib import import_module
from pathlib import Path
from typing import Any

from .. import layout
from .report import Fatal, Problem
from .request import Request

OPTIONS = {
    "core": """allowed_deserialization_classes allowed_deserialization_classes_regexp
        dag_discovery_safe_mode dag_ignore_file_syntax dag_run_conf_overrides_params
        dagbag_import_timeout default_impersonation default_task_execution_timeout
        default_task_retries default_task_retry_delay default_task_weight_rule default_timezone
        max_active_runs_per_dag max_active_tasks_per_dag max_consecutive_failed_dag_runs_per_dag
        max_map_length max_task_retry_delay might_contain_dag_callable sensitive_var_conn_names""",
    "email": "default_email_on_failure default_email_on_retry email_conn_id from_email",
    "operators": "default_deferrable default_owner default_queue",
    "scheduler": "catchup_by_default create_cron_data_intervals create_delta_data_intervals",
    "sensors": "default_timeout",
}

# Their defaults changed in Airflow 3.
DATE_OPTIONS = [f"AIRFLOW__SCHEDULER__{key.upper()}" for key in OPTIONS["scheduler"].split()]

# The options of the services that Quorate replaces, as patterns for `section/key`.
REPLACED = """api/* api_auth/* celery*/* cli/* dag_processor/* database/* edge/* execution_api/*
    fab/* *_executor/* logging/* metrics/* scheduler/* secrets/* traces/* triggerer/*
    webserver/* workers/* core/auth_manager core/dags_are_paused_at_creation core/dags_folder
    core/execution_api_server_url core/executor core/fernet_key core/*internal_api* core/load_*
    core/parallelism core/plugins_folder core/simple_auth_manager_* core/sql_alchemy_*
    core/test_connection core/*_log core/*logging* core/database_* core/donot_pickle
    core/*serialized_dag* core/max_num_rendered_* *_remote_logging/* elasticsearch*/* opensearch*/*"""

# Without its backend, `Variable.get` would silently return its default.
BACKENDS = (("secrets", "backend"), ("workers", "secrets_backend"))

BUNDLES = ("dag_processor", "dag_bundle_config_list")


def variable(section: str, key: str) -> str:
    return f"AIRFLOW__{section}__{key}".upper()


def is_replaced(section: str, key: str) -> bool:
    return any(fnmatch(f"{section}/{key}", pattern) for pattern in REPLACED.split())


def find(request: Request) -> Path | None:
    if request.config:
        return Path(request.config)
    home = Path(os.environ.get("AIRFLOW_HOME") or "~/airflow")
    own = os.environ.get("AIRFLOW_CONFIG") or home / "airflow.cfg"
    paths = [request.root / "airflow.cfg", request.root / "config/airflow.cfg", own]
    return next(
        (Path(it) for it in map(os.path.expanduser, map(str, paths)) if os.path.isfile(it)), None
    )


def load(path: Path | None) -> configparser.ConfigParser:
    parser = configparser.ConfigParser(interpolation=None)
    try:
        parser.read_string(path.read_text("utf-8-sig") if path else "")
    except OSError as error:
        why = str(error.strerror)
    except UnicodeError:
        why = "it is not UTF-8"
    except configparser.Error as error:
        # The parser's message quotes the line, which may hold a password.
        line = getattr(error, "lineno", None) or getattr(error, "errors", [[1]])[0][0]
        why = f"line {line} is invalid or repeats a name"
    else:
        return parser
    raise Fatal(f"could not read {path}: {why}", "fix it, or name another with --airflow-config")


def read(request: Request) -> tuple[dict[str, str], dict[tuple[str, str], str]]:
    """Return the options that are taken, as environment variables, and all other options."""
    path = find(request)
    parser = load(path)
    if path and not request.config:
        print(f"using the defaults for DAGs in {path}", file=sys.stderr)

    def value(section: str, key: str) -> str | None:
        name, written = variable(section, key), parser.get(section, key, fallback=None)
        if name in request.env:
            return None
        return os.environ.get(name, written and os.path.expandvars(written.replace("%%", "%")))

    for section, key in BACKENDS:
        if value(section, key):
            flag = "--env-file" if request.command == "run" else "--environment"
            raise Fatal(
                f"Airflow's option [{section}] {key} is set, but tasks would not get it",
                f"set {variable(section, key)} and its _KWARGS through {flag}; an empty value "
                "uses only Quorate's variables and connections",
            )
    names = [(section, key) for section, keys in OPTIONS.items() for key in keys.split()]
    taken = {variable(*name): text for name in names if (text := value(*name)) is not None}
    is_own = bool(request.config or path and request.root in path.parents)
    for name, key, usual in (
        (layout.DAGS_FOLDER, "dags_folder", layout.dags_folder(request.root)),
        (layout.PLUGINS_FOLDER, "plugins_folder", layout.plugins_folder(request.root)),
    ):
        if (folder := subfolder(request.root, value("core", key), is_own)) and folder != usual:
            taken[name] = request.relative(folder)
    given = {(section, key) for section in parser.sections() for key in parser[section]}
    parts = (name.lower().split("__", 2) for name in os.environ if name.startswith("AIRFLOW__"))
    given |= {(it[1], it[2]) for it in parts if len(it) == 3}
    return taken, {it: text for it in given - set(names) if (text := value(*it))}


def subfolder(root: Path, written: str | None, is_own: bool) -> Path | None:
    """Return the folder that an option names, unless it lies outside the root.

    A repository's own configuration may name the folder by its path in a container.
    """
    if not written:
        return None
    path = Path(os.path.expanduser(written))
    tails = [Path(*path.parts[start:]) for start in range(1, len(path.parts))] if is_own else []
    for found in ((root / it).resolve() for it in [path, *tails]):
        if found.is_dir() and found.is_relative_to(root):
            return found
    return None


def check_dropped(request: Request, others: dict[tuple[str, str], str], conf: Any) -> list[Problem]:
    """Name the options that could matter to a task, and for which it would get another value."""
    used = [it for it in others if not is_replaced(*it)]
    if used:
        # A generated airflow.cfg repeats the defaults of all providers.
        manager = import_module("airflow.providers_manager").ProvidersManager()
        manager.initialize_providers_configuration()
    lost = [it for it in used if others[it] != (conf.get_default_value(*it) or "")]
    if not lost:
        return []
    names = ", ".join(f"[{section}] {key}" for section, key in sorted(lost))
    flag = "--env-file" if request.command == "run" else "--environment"
    advice = f"set those that tasks need as AIRFLOW__SECTION__KEY through {flag}"
    message = f"DAG files and tasks do not get these options of Airflow: {names}"
    return [Problem("", None, message, advice, "airflow-lost-option")]


def check_bundles(request: Request, others: dict[tuple[str, str], str]) -> list[Problem]:
    """Name the DAG bundles whose files are not in the DAG folder."""
    folder = layout.dags_folder(request.root)

    def is_parsed(options: dict[str, Any]) -> bool:
        found = subfolder(request.root, options.get("path"), True)
        return found.is_relative_to(folder) if found else not options.keys() - {"refresh_interval"}

    try:
        bundles = json.loads(others.get(BUNDLES) or request.env.get(variable(*BUNDLES)) or "[]")
        names = ", ".join(str(it["name"]) for it in bundles if not is_parsed(it["kwargs"]))
    except (ValueError, TypeError, KeyError, AttributeError):
        names = f"those of {BUNDLES[1]}, which is invalid"
    message = f"only {folder.name}/ is parsed, but Airflow has these DAG bundles too: {names}"
    advice = "apply the folder of each bundle, without --prune if they share a namespace"
    return [Problem("", None, message, advice, "airflow-other-bundle")] if names else []


def without_defaults(options: dict[str, str], conf: Any) -> dict[str, str]:
    """Leave out what a generated airflow.cfg repeats, so that it makes no new version."""
    default = {name: conf.get_default_value(*name.lower().split("__")[1:]) for name in options}
    return {name: text for name, text in options.items() if text != (default[name] or "")}
