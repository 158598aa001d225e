"""Answers the requests that a DAG file sends to Airflow's DAG processor while it loads."""

from __future__ import annotations

from importlib import import_module
from typing import Any

from .. import settings
from .watch import Watch

ADVICE = {
    "check": "pass Airflow's export with --{0}s FILE, or read the namespace with --cluster",
    "run": "pass Airflow's export with --{0}s FILE",
    "apply": "if Airflow has it, copy it with `quorate airflow import --{0}s FILE`",
}


class Lookups:
    """Airflow and DAG files swallow the errors of a lookup, so each is recorded as well."""

    def __init__(self, watch: Watch) -> None:
        self.watch, self.request = watch, watch.request
        self.messages = import_module("airflow.sdk.execution_time.comms")
        declared = {name: {"value": value} for name, value in self.request.declared.items()}
        # `apply` stores the project file over the namespace. In `run`, the flags override it.
        layers = list(self.request.settings)
        layers.insert(len(layers) if self.request.command == "run" else 0, {"variables": declared})
        self.snapshots = [settings.Snapshot(layer) for layer in layers]

    def install(self) -> None:
        vars(import_module("airflow.sdk.execution_time.task_runner"))["SUPERVISOR_COMMS"] = self

    def send(self, msg: Any) -> Any:
        kind = type(msg).__name__
        try:
            if kind == "GetVariable":
                return self.variable(msg.key)
            if kind == "GetConnection":
                return self.connection(msg.conn_id)
        except (settings.Hidden, settings.Unsupported) as error:
            self.watch.add("error", str(error), None)
            raise
        if kind != "MaskSecret":
            message = f"the file sends the request {kind} to Airflow while it loads"
            self.watch.add("error", message, "move this call into a task")
            raise RuntimeError(message)
        return None

    def variable(self, key: str) -> Any:
        for snapshot in self.snapshots:
            if (text := snapshot.variable(key)) is not None:
                return self.messages.VariableResult(key=key, value=text)
        return self.missing("variable", key)

    def connection(self, name: str) -> Any:
        for snapshot in self.snapshots:
            if (found := snapshot.connection(name)) is not None:
                return self.messages.ConnectionResult(**found)
        return self.missing("connection", name)

    def missing(self, kind: str, name: str) -> Any:
        message = f"the file reads {kind} {name!r} while it loads, which is not set"
        self.watch.add("warning", message, ADVICE[self.request.command].format(kind))
        return self.messages.ErrorResponse(error=f"{kind.upper()}_NOT_FOUND", detail={"key": name})
