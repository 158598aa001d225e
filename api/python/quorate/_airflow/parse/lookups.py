"""Answers the requests that a DAG file sends to Airflow's DAG processor while it loads."""

from __future__ import annotations

from importlib import import_module
from typing import Any

from .. import settings
from .report import Problem
from .request import Request
from .secrets import Secrets
from .watch import Watch

ADVICE = {
    "check": "pass Airflow's export with --{0}s FILE, or read the namespace with --cluster",
    "run": "pass Airflow's export with --{0}s FILE",
    "apply": "if Airflow has it, copy it with `quorate airflow import --{0}s FILE`",
}


def check_declared(request: Request) -> list[Problem]:
    """Name the variables of the project file that a secret of the namespace hides from tasks."""
    secrets = {name for layer in request.settings for name in layer.get("secrets", {})}
    hidden = sorted(it for it in request.declared if settings.SECRET_PREFIX + it in secrets)
    if not hidden:
        return []
    message = f"tasks read a secret instead of these variables of the project: {', '.join(hidden)}"
    advice = f"change or remove {settings.SECRET_PREFIX}{hidden[0]} with `quorate secret`"
    return [Problem("", None, message, advice, "airflow-hidden-variable")]


class Lookups:
    """Airflow and DAG files swallow the errors of a lookup, so each is recorded as well."""

    def __init__(self, watch: Watch, secrets: Secrets) -> None:
        self.watch, self.request, self.secrets = watch, watch.request, secrets
        self.messages = import_module("airflow.sdk.execution_time.comms")
        self.snapshots = self.request.snapshots()

    def install(self) -> None:
        vars(import_module("airflow.sdk.execution_time.task_runner"))["SUPERVISOR_COMMS"] = self

    def send(self, msg: Any) -> Any:
        kind = type(msg).__name__
        try:
            if kind == "GetVariable":
                return self.variable(msg.key)
            if kind == "GetConnection":
                return self.connection(msg.conn_id)
        except settings.Unsupported as error:
            self.watch.add(None, str(error), None)
            raise
        if kind != "MaskSecret":
            message = f"the file sends the request {kind} to Airflow while it loads"
            self.watch.add(None, message, "move this call into a task")
            raise RuntimeError(message)
        return None

    def variable(self, key: str) -> Any:
        text, is_hidden = self.find("variable", key)
        if text is None:
            return self.missing("variable", key)
        if is_hidden or self.is_encrypted_on_import(key, text):
            text = self.secrets.variable(key, text)
        return self.messages.VariableResult(key=key, value=text)

    def connection(self, name: str) -> Any:
        fields, _ = self.find("connection", name)
        if fields is None:
            return self.missing("connection", name)
        return self.messages.ConnectionResult(**self.secrets.connection(fields))

    def find(self, kind: str, name: str) -> tuple[Any, bool]:
        """Return a setting, and whether only tasks may read it. The exports then supply it."""
        try:
            found = (getattr(snapshot, kind)(name) for snapshot in self.snapshots)
            return next((it for it in found if it is not None), None), False
        except settings.Hidden:
            exported = getattr(settings.Snapshot(self.request.exports or {}), kind)(name)
            if exported is not None:
                return exported, True
            message = f"the file reads {kind} {name!r} while it loads, but only tasks may read it"
            summary = f"DAG files read these {kind}s while they load, but only tasks may read them"
            advice = f"pass Airflow's export with --{kind}s FILE, or move the call into a task"
            self.watch.add(None, message, advice, listed=(summary, name))
            raise

    def is_encrypted_on_import(self, key: str, text: str) -> bool:
        """Whether `check` has read a variable from an export that `apply` will find hidden."""
        if self.request.command != "check" or not settings.is_sensitive(key, text):
            return False
        return settings.Snapshot(self.request.exports or {}).variable(key) == text

    def missing(self, kind: str, name: str) -> Any:
        message = f"the file reads {kind} {name!r} while it loads, which is not set"
        summary = f"DAG files read these {kind}s while they load, which are not set"
        advice = ADVICE[self.request.command].format(kind)
        self.watch.add("airflow-missing-setting", message, advice, listed=(summary, name))
        return self.messages.ErrorResponse(error=f"{kind.upper()}_NOT_FOUND", detail={"key": name})
