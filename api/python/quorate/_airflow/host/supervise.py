"""Runs Airflow's supervisor, connected to the stand-in and to the task's log."""

from __future__ import annotations

import json
import logging
import os
import signal
import tempfile
import traceback
from contextlib import suppress
from typing import IO, Any

from ..cluster import ClientError
from . import sdk
from .api import Api, Response
from .checkout import Checkout
from .contract import Json
from .instance import NotYet, Refused
from .logs import Log
from .runner import Runner

ON_KILL_SECONDS = 5


class _InOwnGroup(sdk.supervisor.WatchedSubprocess):  # type: ignore[misc]
    """Keeps the task in the attempt's process group, which the worker kills."""

    @classmethod
    def start(cls, **options: Any) -> Any:
        options.pop("new_process_group", None)
        return super().start(**options)


class _Process(sdk.supervisor.ActivitySubprocess, _InOwnGroup):  # type: ignore[misc]
    is_stopped = False

    def _monitor_subprocess(self) -> None:
        # Some releases have no handler, and would lose the log of `on_kill`.
        previous = signal.signal(signal.SIGTERM, self._stop)
        try:
            super()._monitor_subprocess()
        finally:
            signal.signal(signal.SIGTERM, previous)

    def _stop(self, *_: object) -> None:
        self.is_stopped = True
        with suppress(Exception):
            self._process.send_signal(signal.SIGTERM)

    def _service_subprocess(self, max_wait_time: float, **options: Any) -> Any:
        # A process closes its sockets just before it exits. Airflow would then sleep until the
        # next heartbeat.
        code = super()._service_subprocess(min(max_wait_time, 0.5), **options)
        if code is None and not self.selector.get_map():
            with suppress(Exception):
                code = self._exit_code = self._process.wait(0.5)
        return code

    def _upload_logs(self) -> None:
        """The worker keeps the log."""

    @property
    def final_state(self) -> Any:
        # Airflow would infer a state from the exit code. It sends nothing for this placeholder.
        return self._terminal_state or sdk.supervisor.SERVER_TERMINATED

    def abort(self) -> None:
        """End the task while it waits for a response, so that it cannot go on without one."""
        for number in (signal.SIGTERM, signal.SIGKILL):
            with suppress(Exception):
                self._process.send_signal(number)
                self._process.wait(ON_KILL_SECONDS)
                return


def _notes(file: IO[str]) -> Json:
    """Read the notes so far. The task's process shares the file's position."""
    data = os.pread(file.fileno(), os.fstat(file.fileno()).st_size, 0)
    return {key: it for line in data.splitlines() for key, it in json.loads(line).items()}


class Supervisor:
    def __init__(self, api: Api, log: Log, checkout: Checkout) -> None:
        self.checkout = checkout
        self.api = api
        self.log = log
        self._process: _Process | None = None
        self._problem: Json = {}
        self._client = sdk.client.Client(
            base_url=None, dry_run=True, token="", transport=sdk.httpx.MockTransport(self._answer)
        )
        self._client.base_url = "http://quorate.invalid/"
        # Airflow does not escape keys, so a `?`, `#` or `%` would select another key.
        request = self._client.request
        self._client.request = lambda verb, url, **rest: request(verb, _escape(url), **rest)
        # The libraries of this process would log each request, in another format.
        logging.disable(logging.WARNING)
        sdk.client.log = self._logger(logging.CRITICAL)
        sdk.supervisor.log = self._logger(logging.WARNING)
        sdk.supervisor.SOCKET_CLEANUP_TIMEOUT = 5.0
        # The supervisor derives its loggers with this default. The task has already filtered.
        sdk.structlog.configure(wrapper_class=sdk.structlog.make_filtering_bound_logger(0))

    def run(self, failure: Json | None = None) -> Json:
        """Run one task process, and return its notes. See `Runner` for both."""
        me = self.api.instance
        self._process, self._problem = None, {}
        what = sdk.models.TaskInstance(
            id=me.id,
            dag_id=me.dag_id,
            task_id=me.task_id,
            run_id=self.api.runs.own.run_id,
            try_number=me.try_number,
            map_index=me.map_index,
            dag_version_id=me.structure * 2,
        )
        with tempfile.TemporaryFile("w+", buffering=1, dir=os.curdir) as file:
            self.api.known_assets = lambda: dict(_notes(file).get("assets", {}))
            self._process = process = _Process.start(
                what=what,
                dag_rel_path=me.file,
                bundle_info=sdk.models.BundleInfo(name="dags-folder", version=None),
                client=self._client,
                logger=self._logger(logging.NOTSET),
                target=Runner(me, self.checkout, file, failure).main,
            )
            notes = {"exit": int(process.wait()), "stopped": process.is_stopped}
            notes.update(_notes(file))
        return {**notes, **self._problem}

    def _answer(self, request: Any) -> Any:
        url = request.url
        try:
            response = self.api.answer(request.method, url.path, url.query.decode(), request.read())
            if self.api.rendered:
                self.log.details(self.api.rendered)
                self.api.rendered = {}
        except Exception as error:
            if self._process is None:
                raise
            phase = "callback" if self._process._terminal_state else "task"
            self._problem = self._problem or {"aborted": phase, **explain(error, self.log)}
            self._process.abort()
            response = Response(404, {"detail": "the attempt was stopped"})
        headers = {"content-type": "application/json", **response.headers}
        content = json.dumps(response.body).encode()
        return sdk.httpx.Response(response.status, headers=headers, content=content)

    def _logger(self, level: int) -> Any:
        def write(_: object, method: str, event: Json) -> None:
            if not (self._problem and level):
                self.log.event(method, event)
            raise sdk.structlog.DropEvent

        return sdk.structlog.wrap_logger(
            sdk.structlog.PrintLogger(),
            processors=[sdk.structlog.processors.format_exc_info, write],
            wrapper_class=sdk.structlog.make_filtering_bound_logger(level),
        ).bind()


def explain(error: Exception, log: Log) -> Json:
    """Return the notes for an error that is being handled."""
    if isinstance(error, (Refused, NotYet)):
        return {"cause": str(error), "final": isinstance(error, Refused)}
    if isinstance(error, ClientError):
        return {"cause": f"a request of the task to the Quorate cluster failed: {error}"}
    log.write(traceback.format_exc(), is_error=True)
    return {"cause": f"cannot run the Airflow task: {type(error).__name__}: {error}"}


def _escape(path: str) -> str:
    # Airflow 3.4 escapes these itself.
    if path.startswith("connections/") and sdk.models.API_VERSION >= "2026-10-30":
        return path
    return path.replace("%", "%25").replace("?", "%3F").replace("#", "%23")
