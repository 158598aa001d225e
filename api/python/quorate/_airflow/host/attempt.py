"""One attempt, from its environment to its exit code, outputs and artifacts.

Airflow's task process exits with 0 after a failure too. Only a reported success is a success.
"""

from __future__ import annotations

import json
import math
import os
import signal
import subprocess
import sys
import time
from datetime import timedelta
from itertools import islice
from pathlib import Path

from ..._base import patiently
from .. import listeners
from ..cluster import Cluster
from . import assets, contract, deferral, listened_run, mounts, sdk
from .api import Api
from .checkout import Checkout
from .contract import Json
from .instance import Instance, Refused, now, parse_time
from .left import LeftFiles
from .logs import Log
from .runs import Runs, task_state, try_number
from .supervise import Supervisor, explain
from .xcoms import RETURN_VALUE

# The engine keeps 16 KiB for a rescheduled task.
SAVED_BYTES_MAX = 15 * 1024
PAST_POLL_SECONDS = 15
INTERRUPTED_MAX = 100


def main(task: str, check: str | None = None) -> None:
    cluster = Cluster()
    log = Log(cluster.secrets, sdk.redact)
    try:
        instance = Instance.from_environment(task)
        limit = sdk.conf.getint("core", "max_map_length")
        runs = Runs(cluster, instance)
        instance.read_conf(runs.own.view)
        checkout, left = _open_checkout(runs, log)
        attempt = Attempt(Api(runs, sdk.models.DagRun.model_fields, limit), log, checkout)
        with mounts.shown(checkout, left, log.write):
            if check is not None:
                code = attempt.rehearse(check)
            else:
                code = attempt.run_callbacks() if instance.callback else attempt.run_task()
                left.finish()
    except Exception as error:  # noqa: BLE001
        code = _fail(explain(error, log), log)
    sys.stdout.flush()
    sys.stderr.flush()
    # Finalizing Airflow's modules would take longer than a short task.
    os._exit(code)


def _open_checkout(runs: Runs, log: Log) -> tuple[Checkout, LeftFiles]:
    repository = json.loads(os.environ.get("DAG_CHECKOUT", '""'))
    is_local = repository.startswith(contract.LOCAL_CHECKOUT)

    def applied_at() -> str:
        stored = {} if is_local else runs.cluster.workflow(runs.instance.dag_id) or {}
        is_current = stored and stored["version"] == runs.own.view["version"]
        return str(stored["created_at"]) if is_current else ""

    name = ".".join(filter(None, [os.environ["QUORATE_NAMESPACE"], repository]))
    checkout = Checkout(Path.cwd(), name, log.write)
    checkout.update(applied_at)
    return checkout, LeftFiles(checkout, None if is_local else runs.cluster, repository or "main")


def _fail(notes: Json, log: Log) -> int:
    log.cause(notes["cause"])
    return contract.FAILED_FINALLY if notes.get("final") else contract.FAILED


class Attempt:
    def __init__(self, api: Api, log: Log, checkout: Checkout) -> None:
        self.api = api
        self.log = log
        self.me = api.instance
        self.supervisor = Supervisor(api, log, checkout)
        # The task's own programs must not write the outputs that steer the run.
        self.output = Path(os.environ.pop("QUORATE_OUTPUT"))

    def run_task(self) -> int:
        me = self.me
        if self._is_skipped_by_branch():
            self.log.write("INFO A branch in the mapped task group has skipped this item.")
            return contract.SKIPPED
        # The engine itself waits only in a run that has a data interval.
        if me.depends_on_past and me.is_new and (past := self.api.runs.unfinished_past()):
            return self._await_past(past.run_id)
        notes = self.supervisor.run()
        while me.report.get("state") == "deferred" and not notes["stopped"]:
            deferred = self._defer()
            if deferred["can_pause"] and deferred["classpath"] not in deferral.STATELESS:
                # Commit the deferral, so that a lost worker does not submit the job again.
                notes["pause"] = 0
            else:
                notes = self.supervisor.run()
        if self.api.label:
            self.log.label(self.api.label)
        if notes["stopped"]:
            return _fail({"cause": "the task was stopped by SIGTERM"}, self.log)
        if notes.get("aborted") == "task":
            # Another thread of the task may have reported a success before the process ended.
            me.report = {}
        state = me.report.get("state")
        if state is None and "pause" not in notes:
            notes["cause"] = self._cause(notes)
            if notes.get("parsed"):
                self.supervisor.run(failure=notes)
        self.api.xcoms.write(Path.cwd())
        if state in ("success", "skipped"):
            if notes.get("aborted"):
                self.log.write(f"WARNING a callback was stopped: {notes['cause']}", is_error=True)
            return self._succeed(notes) if state == "success" else contract.SKIPPED
        self.api.handover.write(Path.cwd())
        if "pause" in notes:
            return self._reschedule(notes["pause"], xcoms=self.api.xcoms.own)
        if state == "up_for_reschedule":
            me.saved.pop("deferred", None)
            me.saved.setdefault("first_poll", notes["began"])
            seconds = (parse_time(me.report["reschedule_date"]) - now()).total_seconds()
            return self._reschedule(seconds, reschedules=me.saved.get("reschedules", 0) + 1)
        if state in ("failed", "up_for_retry"):
            cause = notes.get("cause") or self.log.last_error or "Airflow failed the task"
            notes = {"cause": cause, "final": state == "failed"}
        elif state is not None:
            raise Refused(f"the task ended in Airflow's state {state}, which is not supported")
        return _fail(notes, self.log)

    def rehearse(self, check: str) -> int:
        """Load the DAG and inspect it, or else run a script that looks for programs."""
        checkout = self.supervisor.checkout
        if check:
            checkout.adopt()
            seen: Json = {"stdout": subprocess.check_output(["bash"], input=check, text=True)}
        else:
            self.me.is_rehearsal = True
            if "seen" not in (notes := self.supervisor.run()):
                return _fail({"cause": self._cause(notes), "final": True}, self.log)
            seen = {**notes["seen"], "checkout": [checkout.id, str(checkout.shared)]}
        self.output.write_text(json.dumps(seen))
        return 0

    def run_callbacks(self) -> int:
        """Run the DAG's callbacks in the context of the last task that has the run's result."""
        me, runs = self.me, self.api.runs

        def rank(view: Json) -> tuple[bool, str]:
            return task_state(view) == runs.own.state, view.get("ended_at") or ""

        task = max(
            (one for one in runs.cluster.tasks(runs.own.id) if not one.get("hook")), key=rank
        )
        me.map_index, view = max(runs.instances(runs.own, task), key=lambda one: rank(one[1]))
        me.task_id, me.try_number = task["id"], try_number(view)
        reasons = {"succeeded": "success", "timed_out": "timed_out"}
        reason = reasons.get(runs.own.view.get("ending", ""), "task_failure")
        reason = "started" if me.callback == "start" else reason
        me.saved.update(reason=reason, state=task_state(view))
        if listeners.may_exist(Path.cwd()):
            me.saved["run"] = listened_run.read(runs)
        notes = self.supervisor.run()
        cause = None if notes.get("called") and "cause" not in notes else self._cause(notes)
        if me.callback == "failure":
            self._alert_for_interrupted()
        return _fail({"cause": cause}, self.log) if cause else 0

    def _alert_for_interrupted(self) -> None:
        """Send the callbacks and emails of the tasks that failed without a process to send them."""
        me, runs = self.me, self.api.runs
        causes = {"lost": "the task's worker was lost"}
        if runs.own.view.get("ending") == "timed_out":
            causes["cancelled"] = "the run exceeded its dagrun_timeout"
        interrupted = (
            (task["id"], index, view)
            for task in runs.cluster.tasks(runs.own.id)
            if task_state(task) == "failed" and not task.get("done_by")
            for index, view in runs.instances(runs.own, task)
            if view["state"] in causes and view.get("attempts")
        )
        me.callback = None
        for task_id, index, view in islice(interrupted, INTERRUPTED_MAX):
            me.task_id, me.map_index, me.try_number = task_id, index, try_number(view)
            self.supervisor.run(failure={"cause": causes[view["state"]], "final": True})

    def _cause(self, notes: Json) -> str:
        """Explain why a process ended without reporting a state."""
        me, logged, code = self.me, self.log.last_exception, notes["exit"]
        if "cause" in notes:
            return str(notes["cause"])
        if notes.get("missing"):
            reason = logged or "the file no longer defines it; apply the DAG again"
            return f"cannot load task {me.task_id} of {me.dag_id} from {me.file}: {reason}"
        if code < 0:
            hint = "; it may have run out of memory" if code == -signal.SIGKILL else ""
            return f"the task's process was killed by signal {-code}{hint}"
        if logged and code == 1:
            return logged
        return f"the task's process exited with code {code} before it reported a result"

    def _is_skipped_by_branch(self) -> bool:
        """The engine skips whole tasks. Inside a mapped group, each item checks its branches."""
        for name in json.loads(os.environ.get("DAG_SKIPPED_BY", "[]")):
            xcoms = self.api.xcoms.values(self.api.runs.own, name, self.me.map_index)
            if _not_chosen(xcoms, {self.me.task_id}):
                return True
        return False

    def _await_past(self, run_id: str) -> int:
        self.log.write(f"INFO depends_on_past: waiting until this task succeeds in {run_id}.")
        self.api.xcoms.write(Path.cwd())
        self.api.handover.write(Path.cwd())
        self.me.saved.clear()
        return self._reschedule(PAST_POLL_SECONDS)

    def _defer(self) -> Json:
        deferred, self.me.report = self.me.report, {}
        if deferred.get("trigger_timeout") is not None:
            span = sdk.pydantic.TypeAdapter(timedelta).validate_python(deferred["trigger_timeout"])
            deferred["deadline"] = time.time() + span.total_seconds()
        # The saved state is not encrypted.
        text = json.dumps([deferred, self.api.xcoms.own])
        deferred["can_pause"] = len(text) <= SAVED_BYTES_MAX and self.log.mask(text) == text
        self.me.saved["deferred"] = deferred
        return deferred

    def _reschedule(self, seconds: float, **saved: object) -> int:
        after = f"{max(1000, math.ceil(seconds * 1000))}ms"
        state = json.dumps({**self.me.saved, **saved})
        patiently(lambda: self.output.write_text(json.dumps({"after": after, "state": state})))
        return contract.RESCHEDULED

    def _succeed(self, notes: Json) -> int:
        xcoms, skip = self.api.xcoms, set(self.me.skip)
        if skip and "children" not in notes:
            raise Refused("the task tried to skip other tasks; derive its operator from SkipMixin")
        skip |= _not_chosen(xcoms.own, set(notes.get("children", [])))
        skip -= set(json.loads(os.environ.get("DAG_UNSKIPPABLE", "[]")))
        outputs: Json = {"pushed": RETURN_VALUE in xcoms.own}
        if self.me.map_index < 0:
            outputs.update(length=xcoms.length, skip=sorted(map(contract.stored_id, skip)))
        events = assets.sent(self.me.report, notes.get("assets", {}), self.api.runs.own.run_id)
        if events:
            outputs[contract.ASSET_EVENTS] = events
        # A later mapping has one item for each item that has outputs.
        has_outputs = self.me.map_index < 0 or outputs["pushed"]
        if not has_outputs and self.me.is_counted and assets.has_data(events):
            raise Refused(
                "this item describes an asset event, but returns nothing to the task that is "
                "mapped over its result; return a value"
            )
        if has_outputs or (events and not self.me.is_counted):
            patiently(lambda: self.output.write_text(json.dumps(outputs)))
        return 0


def _not_chosen(xcoms: Json, children: set[str]) -> set[str]:
    """Return the direct downstream tasks that the XComs of a branch or a short circuit skip."""
    choice = xcoms.get("skipmixin_key") or {}
    followed = set(choice.get("followed", children)) - set(choice.get("skipped", []))
    return children - followed
