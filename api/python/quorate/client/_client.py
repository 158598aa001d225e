"""The operations of the client."""

from __future__ import annotations

import json
import logging
import math
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from datetime import date
from typing import Any

from . import _deploy
from ._errors import ApiError, ClientError, RepairFailed, RunFailed, Unavailable
from ._logs import POLL_SECONDS, LogReader
from ._results import Applied, Backfill, Date, Json, LogLine, RepairPlan, Run
from ._settings import resolve
from ._transport import Request, Transport, encode, new_key, route

LONG_POLL_SECONDS = 10.0
# How long after the caller's deadline the last poll may still respond.
GRACE_SECONDS = 1.0

_log = logging.getLogger("quorate.client")


class Client:
    """A client of one cluster. Threads can share it.

    An omitted setting comes from its `QUORATE_` variable or from the context that `quorate login`
    saved. Each request is retried on all addresses for up to `timeout` seconds.
    """

    def __init__(
        self,
        address: str | Sequence[str] | None = None,
        *,
        context: str | None = None,
        token: str | None = None,
        namespace: str | None = None,
        ca_cert: str | os.PathLike[str] | None = None,
        ca_fingerprint: str | None = None,
        timeout: float = 30,
    ) -> None:
        if not 0 < timeout < math.inf:
            raise ClientError(f"timeout must be a positive number of seconds, not {timeout}")
        ca = (None if ca_cert is None else os.fspath(ca_cert), ca_fingerprint)
        self._transport = Transport(resolve(address, context, token, namespace, ca), timeout)
        self._flags = [f"--timeout={math.ceil(timeout)}s"]
        if namespace:
            # A target overrides the variable, but must not override the caller's explicit choice.
            self._flags.append(f"--namespace={namespace}")

    def apply(
        self,
        *paths: str | os.PathLike[str],
        recursive: bool = False,
        target: str | None = None,
        prune: bool = False,
        dry_run: bool = False,
    ) -> list[Applied]:
        """Deploy files or folders with `quorate apply`. Pruning asks for no confirmation."""
        flags = {
            "--recursive": recursive,
            f"--target={target}": target is not None,
            "--prune": prune,
            "--yes": prune,
            "--dry-run": dry_run,
        }
        arguments = self._flags + [flag for flag, is_set in flags.items() if is_set]
        arguments += ["--", *(os.fspath(path) for path in paths)]
        return _deploy.apply(self._transport.working_settings(), arguments)

    def put_workflow(
        self, name: str, source: str, files: Mapping[str, str | bytes] | None = None
    ) -> Applied:
        """Store YAML or JSON text. `files` maps the path of each project file to its content."""
        return _deploy.put(self._transport, name, source, files or {})

    def submit(
        self,
        workflow: str,
        params: Mapping[str, object] | None = None,
        *,
        logical_time: date | str | None = None,
        variables: Mapping[str, object] | None = None,
        labels: Mapping[str, str] | None = None,
        priority: int | None = None,
        version: int | None = None,
        note: str | None = None,
        replace: bool = False,
        ignore_upstream: bool = False,
        repeat_successes: bool = False,
        separate_date: bool = False,
        idempotency_key: str | None = None,
    ) -> str:
        """Start a stored workflow, and return the ID of the run.

        A run that would append the rows of its date again needs `repeat_successes`, and a date
        that is no scheduled time needs `separate_date`.
        For 24 hours, a call with the same key and arguments returns the same run.
        """
        if params and None in params.values():
            params = self._as_declared(workflow, params)
        # The server compares the bytes of requests with the same key, so the names are sorted.
        maps = {
            "params": params,
            "vars": variables,
            "labels": labels,
        }
        body: Json = {key: dict(sorted(value.items())) for key, value in maps.items() if value}
        body |= _given(logical_time=logical_time, priority=priority, version=version, note=note)
        body |= _given(replace=replace or None, ignore_upstream=ignore_upstream or None)
        body |= _given(repeat_successes=repeat_successes or None)
        body |= _given(separate_date=separate_date or None)
        path = route("workflows", workflow, "runs")
        try:
            started = self.request("POST", path, body, idempotency_key=idempotency_key)
        except ApiError as error:
            given = body.get("params", {})
            if error.status != 422 or (texts := self._as_declared(workflow, given)) == given:
                raise
            body["params"] = texts
            started = self.request("POST", path, body, idempotency_key=idempotency_key)
        for warning in started.get("warnings", []):
            _log.warning("%s: %s", workflow, warning["message"])
        return str(started["id"])

    def _as_declared(self, workflow: str, params: Mapping[str, object]) -> Mapping[str, object]:
        """A Python workflow declares `int | None` as a string, in which the empty one is None."""
        if all(isinstance(value, (str, date)) for value in params.values()):
            return params
        try:
            declared = self.request("GET", route("workflows", workflow)).get("params", {})
        except ApiError:
            # The request that starts the run reports a missing workflow or permission.
            return params
        texts = dict(params)
        for name, value in params.items():
            is_text = declared.get(name, {}).get("type") in ("string", "enum")
            if is_text and (value is None or isinstance(value, (int, float, list, dict))):
                texts[name] = "" if value is None else json.dumps(value, default=str)
        return texts

    def get_run(self, run: str) -> Run:
        """Return the current state of a run."""
        return Run.of(self.request("GET", route("runs", run)))

    def wait(self, run: str, *, timeout: float = math.inf, check: bool = True) -> Run:
        """Wait until a run has finished. With `check`, raise `RunFailed` unless it succeeded.

        After `timeout` seconds, raise `TimeoutError` and leave the run as it is.
        """
        deadline = time.monotonic() + timeout
        while True:
            hold = max(0, min(LONG_POLL_SECONDS, deadline - time.monotonic()))
            query = {"timeout": f"{math.ceil(hold * 1000)}ms"}
            found = Run.of(self._poll(route("runs", run, "wait"), query, hold, deadline))
            if found.finished:
                break
            if time.monotonic() >= deadline:
                raise TimeoutError(f"run {run} is still {found.state} after {timeout} s")
        if check and found.state != "succeeded":
            raise RunFailed(found)
        return found

    def cancel(self, run: str, reason: str = "", *, idempotency_key: str | None = None) -> None:
        """Ask a run to stop."""
        path = route("runs", run, "cancel")
        self.request("POST", path, {"reason": reason}, idempotency_key=idempotency_key)

    def logs(self, run: str, task: str | None = None, *, follow: bool = False) -> Iterator[LogLine]:
        """Yield the lines of each task's latest attempt, including loops and sub-workflows.

        With `follow`, continue with new lines and attempts until the run or the task has finished.
        """
        return LogReader(self._transport).read(run, task, follow)

    def dates(
        self,
        workflow: str,
        start: date | str | None = None,
        end: date | str | None = None,
        *,
        state: str | Sequence[str] | None = None,
    ) -> list[Date]:
        """List the logical dates from `start` to `end` inclusive, newest first."""
        path, query = route("workflows", workflow, "dates"), {"from": start, "to": end}
        return [Date.of(raw) for raw in self._transport.items(path, {**query, "state": state})]

    def plan_repair(
        self,
        workflow: str,
        start: date | str,
        end: date | str | None = None,
        *,
        tasks: str | Sequence[str] = (),
        downstream: bool = False,
        keep_results: bool = False,
    ) -> RepairPlan:
        """Return the work that `repair` would start."""
        scope = _repair_scope(start, end, tasks, downstream, keep_results)
        body = encode({**scope, "dry_run": True})
        request = Request("POST", route("workflows", workflow, "repairs"), body=body)
        plan = self._transport.call(request)
        return RepairPlan(plan["digest"], plan["dates"], plan["warnings"])

    def repair(
        self,
        workflow: str,
        start: date | str,
        end: date | str | None = None,
        *,
        tasks: str | Sequence[str] = (),
        downstream: bool = False,
        keep_results: bool = False,
        repeat_successes: bool = False,
        parallel: int = 1,
        digest: str | None = None,
        idempotency_key: str | None = None,
    ) -> int | None:
        """Rerun the failed, missing and stale tasks of a range of dates, or the named tasks.

        Return the ID for `wait_repair`, or `None` if no date needs work. With the `digest` of a
        plan, the call fails if that plan has changed. If the repair would repeat another success,
        pass `keep_results`, or consent with `repeat_successes` or the `digest`.
        """
        body = _repair_scope(start, end, tasks, downstream, keep_results)
        body |= _given(parallel=parallel, digest=digest, repeat_successes=repeat_successes or None)
        plan = self.plan_repair(
            workflow, start, end, tasks=tasks, downstream=downstream, keep_results=keep_results
        )
        blocked = [one for one in plan.dates if one["action"] == "blocked"]
        reasons = [f"{one['workflow']} {one['local']}: {one.get('detail')}" for one in blocked]
        if reasons and digest is None:
            advice = "to repair only the others, pass the digest of plan_repair()"
            raise ClientError("\n".join([f"some dates are blocked; {advice}", *reasons]))
        for warning in plan.warnings:
            _log.warning("%s", warning)
        try:
            path = route("workflows", workflow, "repairs")
            return int(self.request("POST", path, body, idempotency_key=idempotency_key)["id"])
        except ApiError as error:
            if error.code == "nothing-failed" and not plan.dates:
                return None
            raise

    def wait_repair(
        self, repair: int | None, *, timeout: float = math.inf, check: bool = True
    ) -> list[Backfill]:
        """Like `wait`, for every part of a repair. With `check`, it can raise `RepairFailed`."""
        deadline, parts = time.monotonic() + timeout, []
        while repair is not None:
            part = Backfill.of(self._poll(route("backfills", repair), {}, 0, deadline))
            if part.state in ("succeeded", "failed", "cancelled"):
                parts.append(part)
                repair = None if part.state == "cancelled" else part.raw.get("next")
            elif time.monotonic() >= deadline:
                raise TimeoutError(f"backfill {repair} is still {part.state} after {timeout} s")
            else:
                time.sleep(POLL_SECONDS)
        if check and any(part.state != "succeeded" for part in parts):
            raise RepairFailed(parts)
        return parts

    def request(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        query: Mapping[str, object] | None = None,
        idempotency_key: str | None = None,
    ) -> Any:
        """Call any JSON route, such as `/v1/pools`, with the same failover."""
        if not path.startswith("/"):
            raise ClientError(f"the path {path!r} must start with a slash, as in /v1/runs")
        key = None if method.upper() == "GET" else new_key(idempotency_key)
        content = None if body is None else encode(body)
        return self._transport.call(Request(method.upper(), path, query or {}, content, key=key))

    def _poll(self, path: str, query: Json, hold: float, deadline: float) -> Json:
        request = Request("GET", path, query, hold=hold, deadline=deadline + GRACE_SECONDS)
        try:
            found: Json = self._transport.call(request)
        except Unavailable as error:
            if time.monotonic() >= deadline:
                raise TimeoutError(f"the wait timed out: {error}") from error
            raise
        return found


def _given(**fields: object) -> Json:
    return {name: value for name, value in fields.items() if value is not None}


def _repair_scope(
    start: date | str,
    end: date | str | None,
    tasks: str | Sequence[str],
    downstream: bool,
    keep_results: bool,
) -> Json:
    names = [tasks] if isinstance(tasks, str) else list(tasks)
    scope = {"from": start, "to": end, "tasks": names, "downstream": downstream}
    return {**scope, **_given(keep_results=keep_results or None)}
