"""The task's process: Airflow's task runner, and the work of the services that Quorate replaces.

The process runs one of these: the task, the trigger and the rest of a deferred task, the callbacks
of a task whose process died, or the callbacks of the DAG. It writes notes for the supervisor:

- `parsed` or `missing`: whether the DAG file has the task.
- `assets`: the task's inlets and outlets.
- `began`: when the operator started.
- `cause` and `final`: why the task failed, and whether a retry is pointless.
- `pause`: the seconds after which the trigger continues in a new attempt.
- `children`: the direct downstream tasks of an operator that can skip them.
- `called`: the DAG's callbacks have run.
- `seen`: what a rehearsal has found.
"""

from __future__ import annotations

import json
import logging
import os
import signal
import sys
import traceback
from functools import partial
from typing import IO, Any
from urllib.parse import quote

from .. import listeners
from . import assets, contract, deferral, drift, logs, mounts, rehearsal, sdk
from .checkout import Checkout
from .contract import Json
from .instance import Instance, now
from .listened_run import ListenedRun


class Runner:
    def __init__(
        self, instance: Instance, checkout: Checkout, notes: IO[str], failure: Json | None
    ) -> None:
        self._instance = instance
        self._notes = notes
        self._failure = failure
        self._checkout = checkout
        self._airflow = dict(vars(sdk.task_runner))

    def main(self) -> None:
        logging.disable(logging.NOTSET)
        self._checkout.adopt()
        sdk.task_runner.parse = self._parse
        sdk.task_runner.run = self._run
        sdk.task_runner._prepare = self._prepare
        sdk.task_runner.main()

    def _note(self, **notes: Any) -> None:
        self._notes.write(json.dumps(notes, default=str) + "\n")

    def _parse(self, *args: Any) -> Any:
        try:
            return self._airflow["parse"](*args)
        except (SystemExit, sdk.exception("AirflowRescheduleException")):
            # Airflow would wait for the file to be synchronized, but a bundle never changes.
            self._note(missing=True)
            sys.exit(1)

    def _run(self, ti: Any, context: Any, log: Any) -> Any:
        me = self._instance
        type(ti).log_url = property(lambda _: _console_url(me))
        if me.callback:
            self._call_dag_callbacks(ti, context, log)
            sys.exit(0)
        if self._failure:
            is_final = self._failure.get("final") or not me.retries_left
            ti.state = sdk.models.TaskInstanceState("failed" if is_final else "up_for_retry")
            ti.end_date = now()
            return ti.state, None, sdk.exception("AirflowException")(self._failure["cause"])
        self._note(parsed=True, assets=assets.declared(ti.task))
        if me.dropped_events:
            context["triggering_asset_events"] = assets.Incomplete(me.dropped_events)
        log.critical(logs.DETAILS, operator=ti.task.operator_name, owner=ti.task.owner)
        if contract.structure(ti.task.dag) != me.structure:
            cause = (
                f"on this worker, {me.file} gives DAG {me.dag_id} other tasks or dependencies than "
                "were applied; if a variable or file that it reads has changed, apply it again"
            )
            self._note(cause=cause, final=True)
            sys.exit(0)
        if not os.path.samefile(sdk.conf.get("core", "dags_folder"), ti.bundle_instance.path):
            cause = f"Airflow has loaded {me.file} from outside {self._checkout.folder}"
            self._note(cause=cause, final=True)
            sys.exit(0)
        if me.is_rehearsal:
            self._note(seen=rehearsal.inspect(ti.task.dag))
            sys.exit(0)
        if "deferred" in me.saved:
            try:
                deferral.resume(ti, me.saved["deferred"])
            except deferral.Pause as pause:
                self._note(pause=pause.seconds)
                sys.exit(0)
        for warning in drift.since_apply(me, ti.task.dag):
            log.warning(warning)
        children = sorted(ti.task.downstream_task_ids)
        state, message, error = self._airflow["run"](ti, context, log)
        if any(base.__name__ == "SkipMixin" for base in type(ti.task).__mro__):
            self._note(children=children)
        if error is not None:
            self._note(cause=f"{type(error).__name__}: {error}{mounts.advice(error)}")
        return state, message, error

    def _prepare(self, ti: Any, *args: Any) -> Any:
        """Replace Airflow's SIGTERM handler, after which the task would keep working."""
        pid = os.getpid()

        def stop(*_: object) -> None:
            # Both the worker and the supervisor send the signal.
            signal.signal(signal.SIGTERM, lambda *_: None)
            try:
                if os.getpid() == pid:
                    ti.task.on_kill()
            except Exception:  # noqa: BLE001
                traceback.print_exc()
            finally:
                os._exit(128 + signal.SIGTERM)

        signal.signal(signal.SIGTERM, stop)
        self._note(began=now().isoformat())
        return self._airflow["_prepare"](ti, *args)

    def _call_dag_callbacks(self, ti: Any, context: Any, log: Any) -> None:
        me = self._instance
        callbacks = getattr(ti.task.dag, f"on_{me.callback}_callback", None) or []
        context["reason"] = me.saved["reason"]
        ti.state = me.saved["state"] and sdk.models.TaskInstanceState(me.saved["state"])
        ti.hostname = ti.hostname or sdk.client.get_hostname()
        callbacks = callbacks if isinstance(callbacks, list) else [callbacks]
        calls, root = [partial(it, context) for it in callbacks], self._checkout.folder
        if "run" in me.saved:
            run = ListenedRun(context["dag_run"], ti.task.dag, me.saved["run"])
            given = {"dag_run": run, "msg": me.saved["reason"]}
            found = listeners.find(root, listeners.EVENTS[str(me.callback)])
            calls += [partial(it.function, *(given[name] for name in it.argnames)) for it in found]
        for call in calls:
            try:
                call()
            except Exception as error:
                log.exception("A callback or listener of the DAG failed")
                self._note(cause=f"{type(error).__name__}: {error}")
        self._note(called=True)


def _console_url(instance: Instance) -> str:
    """Return the task's page in the console. Callbacks put `ti.log_url` into their alerts."""
    env = os.environ
    base = env.get("AIRFLOW__API__BASE_URL") or env["QUORATE_ADDR"].split(",")[0]
    base = base.rstrip("/") if "://" in base else f"http://{base}"
    task = contract.stored_id(instance.task_id) if instance.callback else env["QUORATE_TASK"]
    return f"{base}/runs/{env['QUORATE_RUN_ID']}/tasks/{quote(task)}"
