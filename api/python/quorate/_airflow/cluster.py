"""The cluster as an attempt with `api_access` sees it.

`None` always means that the cluster has confirmed an absence. Any doubt raises `ClientError`.
"""

from __future__ import annotations

import json
import os
import uuid
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any
from urllib.parse import quote

from ..client import ApiError, ClientError, Unavailable
from ..client._results import Json
from ..client._settings import resolve
from ..client._transport import ATTEMPT_TOKEN_PREFIX, Request, Transport, encode, new_key, route
from . import settings
from .host.contract import stored_id

__all__ = ["ApiError", "ClientError", "Cluster", "Expired", "Json", "Lost", "Unavailable"]

# Several elections, and the reconnection of the worker that has a file.
TIMEOUT_SECONDS = 120.0


class Expired(ClientError):
    """The cluster no longer accepts this attempt's token."""


class Lost(ClientError):
    """A result existed, but has expired or was lost."""


class Cluster:
    """Keeps no connection open, so threads and forked processes can share an instance."""

    def __init__(self, timeout: float = TIMEOUT_SECONDS) -> None:
        token, address = os.environ.get("QUORATE_TOKEN", ""), os.environ.get("QUORATE_ADDR")
        if not address or not token.startswith(ATTEMPT_TOKEN_PREFIX):
            raise ClientError(
                "the task has no token of its own; set `api_access: true`, and do not change "
                "QUORATE_ADDR or QUORATE_TOKEN in a setup script"
            )
        found = resolve(address, None, token, None, (None, None))
        self._transport = Transport(found, timeout)
        self._namespace = found.namespace
        self._run_id = os.environ["QUORATE_RUN_ID"]
        self._own_run: Json | None = None
        self.secrets: set[str] = set()

    def variable(self, key: str) -> str | None:
        paths = [route("variables", name) for name in settings.variable_names(key)]
        view = next(filter(None, (self._get(path, "no-such-setting") for path in paths)), None)
        if view is None:
            return None
        if not _local(view).startswith(settings.SECRET_PREFIX):
            return settings.variable_text(view["value"])
        self.secrets.add(value := settings.unpadded(view["value"]))
        return value

    def set_variable(self, key: str, text: str) -> None:
        """Set a variable. It is encrypted if its key is sensitive, or if it was encrypted before."""
        name = settings.variable_name(key)
        secret = settings.SECRET_PREFIX + name
        # The list also has the shared secrets, which would hide a plain variable.
        if settings.is_sensitive(key, text) or secret in self._names("secrets"):
            self.secrets.add(text)
            self._write("PUT", route("secrets", secret), {"value": settings.padded(text)})
            self._delete("variables", name)
        else:
            self.put_variable(name, text)

    def put_variable(self, name: str, value: object) -> None:
        self._write("PUT", route("variables", name), {"value": value})

    def variables(self, prefix: str) -> dict[str, Any]:
        found = self._items(route("variables"), {})
        return {_local(it): it["value"] for it in found if _local(it).startswith(prefix)}

    def delete_variable(self, key: str) -> None:
        for name in settings.variable_names(key):
            self._delete("variables", name)
            self._delete("secrets", settings.SECRET_PREFIX + name)

    def variable_keys(self) -> list[str]:
        return settings.variable_keys(self._names("variables"), self._names("secrets"))

    def connection(self, conn_id: str) -> Json | None:
        """Return the fields of Airflow's `Connection`."""
        try:
            name = settings.stored_name(conn_id)
        except settings.Unsupported:
            return None
        view = self._get(route("connections", name), "no-such-setting", reveal=True)
        if view is None:
            return None
        fields = settings.airflow_connection(conn_id, {**view, **view["credentials"]})
        self.secrets.update(filter(None, [fields["password"], view["credentials"].get("password")]))
        return fields

    def own_run(self) -> Json:
        """Return the run of this task. For an item, that is the run which has the loop."""
        if self._own_run is None:
            run = self._existing(route("runs", self._run_id))
            parent = run.get("parent")
            if parent and parent["wait"] and "item" in self._first_task(run["id"]):
                run = self._existing(route("runs", parent["run"]))
            self._own_run = run
        return self._own_run

    def run(self, run_id: str) -> Json | None:
        return self._get(route("runs", run_id), "no-such-run")

    def workflow(self, name: str) -> Json | None:
        return self._get(route("workflows", name), "no-such-workflow")

    def workflows(self) -> Iterator[Json]:
        return self._items(route("workflows"), {})

    def runs(self, workflow: str, **filters: object) -> Iterator[Json]:
        return self._items(route("runs"), {"workflow": workflow, "limit": 100, **filters})

    def tasks(self, run_id: str) -> list[Json]:
        return list(map(_with_whole_id, self._items(route("runs", run_id, "tasks"), {})))

    def task(self, run_id: str, task_id: str) -> Json | None:
        return self._get(route("runs", run_id, "tasks", stored_id(task_id)), "no-such-task")

    def items(self, run_id: str, task_id: str) -> list[Json]:
        """Return the items of a loop in order, also if its result was reused."""
        task, task_id = self.task(run_id, task_id), stored_id(task_id)
        while task and (origin := task.get("done_by")):
            earlier = self._get(route("runs", origin, "tasks", task_id), "no-such-run")
            if earlier is None:
                return _items_from_outputs(task)
            task = earlier
        return self.tasks(task["runs"][-1]["run"]) if task and task.get("runs") else []

    def artifact(
        self, run_id: str, task_id: str, path: str, index: int | None = None
    ) -> bytes | None:
        """Return a file of the last finished attempt of a task or an item."""
        task_id = stored_id(task_id)
        task = task_id if index is None else f"{task_id}[{index}]"
        target = f"{route('runs', run_id, 'artifacts')}/{quote(path)}"
        try:
            return self._send(
                Request("GET", target, {"task": task, "resolve": True}), "no-such-task"
            )
        except ApiError as error:
            if error.status != 404:
                raise
            raise Lost(
                f"cannot read {path} of task {task}: {error}; rerun that task with "
                f"`quorate retry {run_id} --from {task_id}`"
            ) from None

    def start_run(
        self,
        workflow: str,
        key: str,
        params: Mapping[str, object] | None = None,
        labels: Mapping[str, str] | None = None,
        logical_time: datetime | str | None = None,
        note: str = "",
    ) -> tuple[str, bool]:
        """Start one run for a key. Return its id, and whether this call has created it."""
        # Unlike an idempotency key, the id stays taken while the run is in the history.
        run_id = self._id(workflow, key)
        body = {"params": params, "labels": labels, "logical_time": logical_time, "note": note}
        given = {name: value for name, value in body.items() if value}
        path = route("workflows", workflow, "runs")
        return run_id, bool(self._write("POST", path, {"run_id": run_id, **given}, "run-exists"))

    def rerun(self, run_id: str, key: str, **body: object) -> str:
        """Rerun a finished run, once for each key. Return the id of the new run."""
        path = route("runs", run_id, "retry")
        started = self._send(Request("POST", path, body=encode(body), key=self._id(run_id, key)))
        return str(json.loads(started or b"")["id"])

    def _id(self, *parts: str) -> str:
        return str(uuid.uuid5(uuid.NAMESPACE_OID, json.dumps([self._namespace, *parts])))

    def _first_task(self, run_id: str) -> Json:
        return next(self._items(route("runs", run_id, "tasks"), {"limit": 1}))

    def _names(self, kind: str) -> list[str]:
        return [_local(view) for view in self._items(route(kind), {})]

    def _items(self, path: str, query: Mapping[str, object]) -> Iterator[Json]:
        page: Json = {"next_page_token": None}
        while "next_page_token" in page:
            page = self._existing(
                path, {"limit": 1000, **query, "page_token": page["next_page_token"]}
            )
            yield from page["items"]

    def _existing(self, path: str, query: Mapping[str, object] | None = None) -> Json:
        return dict(json.loads(self._send(Request("GET", path, query or {})) or b""))

    def _get(self, path: str, absent: str, **query: object) -> Json | None:
        content = self._send(Request("GET", path, query), absent)
        return None if content is None else dict(json.loads(content))

    def _delete(self, kind: str, name: str) -> None:
        self._send(Request("DELETE", route(kind, name), key=new_key()), "no-such-setting")

    def _write(self, method: str, path: str, body: Any, accepted: str = "") -> bytes | None:
        return self._send(Request(method, path, body=encode(body), key=new_key()), accepted)

    def _send(self, request: Request, accepted: str = "") -> bytes | None:
        """Return the body, or `None` for the status 204 and for the error code `accepted`."""
        try:
            return self._transport.content(request)
        except ApiError as error:
            if error.code == accepted:
                return None
            if error.status == 401:
                raise Expired(str(error)) from None
            raise


def _with_whole_id(task: Json) -> Json:
    title = task.get("title", "")
    return {**task, "id": title} if stored_id(title) == task["id"] else task


def _local(view: Json) -> str:
    return str(view["name"]).rpartition("::")[2]


def _items_from_outputs(loop: Json) -> list[Json]:
    """Describe the items of a loop whose run is elsewhere, as after `quorate run --from`."""
    outputs = loop.get("outputs")
    if not isinstance(outputs, list):
        is_single = isinstance(outputs, dict) or loop["kind"] == "noop"
        if is_single or loop["state"] in ("skipped", "upstream_failed"):
            return []
        raise Lost(
            f"run {loop['done_by']} had the items of {loop['id']}, and is gone; rerun the task"
        )
    # An Airflow task has outputs exactly if it has succeeded.
    return [
        {
            "id": f"{loop['id']}.{at}",
            "position": at,
            "state": "succeeded" if own else "skipped",
            "outputs": own,
            "attempts": [],
        }
        for at, own in enumerate(outputs)
    ]
