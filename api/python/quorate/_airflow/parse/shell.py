"""Names the environment variables on which a DAG depends, and which its tasks would not get."""

from __future__ import annotations

import os

from .. import settings
from .report import Problem
from .request import Request
from .watch import Watch

# Airflow looks for a variable or a connection in these, before it asks the cluster.
SETTINGS = ("AIRFLOW_VAR_", "AIRFLOW_CONN_")

# Tasks have values of their own for these variables.
PROVIDED = ("AIRFLOW__", "AIRFLOW_HOME", "QUORATE_", "HOME", "PATH", "TMPDIR", *SETTINGS)

ADVICE = "give tasks the same value; see `quorate environment set` and --environment"


def check_reads(watch: Watch, inherited: dict[str, str]) -> dict[str, str]:
    """Report the variables that a file has read. Return those for a local run."""
    request, local = watch.request, dict[str, str]()
    for name, line in watch.env_lines.items():
        subject = f"${name}"
        if name in request.env and name not in inherited:
            message = f"the file reads {subject} while it loads, but its value is a template"
            watch.add(None, message, f"set {name} for this command too", line)
        elif name in request.env or name.startswith(PROVIDED):
            continue
        elif request.command == "run":
            local |= {name: inherited[name]} if name in inherited else {}
        elif name in inherited:
            message = f"the file reads {subject} from your shell, which tasks do not inherit"
            summary = "DAG files read these from your shell, which tasks do not inherit"
            watch.add("airflow-shell-variable", message, ADVICE, line, (summary, subject))
        else:
            message = f"the file reads {subject} while it loads, which is not set"
            summary = "DAG files read these environment variables, which are not set"
            advice = "if Airflow has a value, see `quorate environment set` and --environment"
            watch.add("airflow-unset-variable", message, advice, line, (summary, subject))
    return local


def check_settings(request: Request) -> list[Problem]:
    """Report the shell's variables and connections. Airflow's exports leave them out."""
    if request.command == "run":
        return []
    known = stored(request)
    names = [it for it in os.environ if it.startswith(SETTINGS) and it not in request.env]
    lost = [it for it in names if it not in known or known[it] not in (None, os.environ[it])]
    if not lost:
        return []
    message = f"tasks would not get these values of your shell: {', '.join(sorted(lost))}"
    advice = "store them with `quorate variable set` or `connection set`, or use --environment"
    return [Problem("", None, message, advice, "airflow-shell-setting")]


def stored(request: Request) -> dict[str, str | None]:
    """Return the settings of tasks by environment variable. `None` cannot be compared."""
    found: dict[str, str | None] = {}
    for snapshot in reversed(request.snapshots()):
        found |= {f"AIRFLOW_CONN_{it}".upper(): None for it in snapshot.connection_ids()}
        for key in snapshot.variable_keys():
            try:
                found[f"AIRFLOW_VAR_{key}".upper()] = snapshot.variable(key)
            except settings.Hidden:
                found[f"AIRFLOW_VAR_{key}".upper()] = None
    return found
