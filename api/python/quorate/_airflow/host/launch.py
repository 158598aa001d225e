"""Starts runs of other DAGs for `TriggerDagRunOperator`.

The operator makes a new run id in every attempt. A label on the run therefore names the task that
started it, and an attempt that follows a lost one adopts that run instead of starting another.
"""

from __future__ import annotations

import hashlib
import json
from datetime import timedelta
from importlib import import_module

from .. import dates
from .contract import Json, spec_of
from .handover import Handover
from .instance import NotYet, Refused, now, parse_time
from .runs import Runs

ORIGIN_LABEL = "airflow-triggered-by"


class Launcher:
    def __init__(self, runs: Runs, handover: Handover) -> None:
        self.runs = runs
        self._may_adopt = runs.instance.attempt > 1 and not handover.follows_reported_failure
        self._origin = hashlib.sha256(runs.instance.key.encode()).hexdigest()[:32]
        # The id that the operator made, and the id of the run that it adopted.
        self.adopted: dict[str, str] = {}

    def trigger(self, dag_id: str, run_id: str, request: Json) -> bool:
        """Return false if the DAG already has a run with this id or logical date."""
        workflow = self.runs.cluster.workflow(dag_id)
        if workflow is None:
            raise NotYet(f"cannot trigger DAG {dag_id}: it does not exist; apply it first")
        earlier = self._may_adopt and self.runs.labelled(dag_id, ORIGIN_LABEL, self._origin)
        if earlier:
            self.adopted[run_id] = earlier.run_id
            return True
        date = request.get("logical_date")
        for time in filter(None, [date, request.get("run_after")]):
            if parse_time(time) > now() + timedelta(seconds=1):
                raise Refused(
                    f"cannot trigger DAG {dag_id} for the future time {time}; wait with a time "
                    "sensor before this task"
                )
        if self.runs.find(dag_id, run_id) or date and self._is_taken(dag_id, date):
            return False
        conf, declared = request.get("conf") or {}, workflow.get("params", {})
        _check_conf(dag_id, spec_of(workflow).get("schemas", {}), conf)
        params = conf
        if "conf" in declared:
            required = [name for name in declared if declared[name].get("default") is None]
            params = {**{name: conf[name] for name in required if name in conf}, "conf": conf}
        labels = {dates.TRIGGERED_LABEL: request.get("run_after") or now().isoformat()}
        return self._start(dag_id, run_id, run_id, params, date, request.get("note") or "", labels)

    def reset(self, dag_id: str, run_id: str) -> None:
        """Run all tasks of a run again. As in Airflow, it keeps its date and its conf."""
        run = self.runs.find(dag_id, run_id)
        if run is None:
            raise Refused(
                f"cannot reset run {run_id} of {dag_id}: a run with another id has its logical "
                "date; set trigger_run_id to that id"
            )
        if run.state in ("queued", "running"):
            raise NotYet(f"cannot reset run {run_id} of {dag_id} while it is active; cancel it")
        if run.dates["run_type"] != "manual":
            raise Refused(f"cannot reset the scheduled run {run_id}; use `quorate repair {dag_id}`")
        key = f"{run_id} after {run.id}"
        labels = {it: run.view["labels"][it] for it in [dates.TRIGGERED_LABEL] if run.is_triggered}
        params, date = self.runs.params(run), run.dates["logical_date"]
        self._start(dag_id, run_id, key, params, date, "", labels)

    def rename(self, body: bytes) -> bytes:
        """Put the adopted run's id into an XCom or into the arguments of a trigger."""
        for made, adopted in self.adopted.items():
            old, new = (json.dumps(one, ensure_ascii=False).encode() for one in (made, adopted))
            body = body.replace(old, new)
        return body

    def _is_taken(self, dag_id: str, date: str) -> bool:
        # Quorate keeps milliseconds. Tasks that trigger "now" in the same one do not conflict.
        time = parse_time(date)
        return time.microsecond % 1000 == 0 and self.runs.on_date(dag_id, time) is not None

    def _start(
        self,
        dag_id: str,
        run_id: str,
        key: str,
        params: Json,
        date: str | None,
        note: str,
        labels: Json,
    ) -> bool:
        labels = {**labels, dates.RUN_ID_LABEL: run_id, ORIGIN_LABEL: self._origin}
        if date is None:
            labels[dates.NO_DATE_LABEL] = "true"
        cluster = self.runs.cluster
        started, is_new = cluster.start_run(dag_id, key, params, labels, date, note)
        # The client repeats a request whose response was lost, and then finds its own run.
        return is_new or self._origin in (cluster.run(started) or {}).get("labels", {}).values()


def _check_conf(dag_id: str, schemas: Json, conf: Json) -> None:
    """Airflow fails the trigger, instead of starting a run whose tasks cannot start."""
    jsonschema = import_module("jsonschema")
    for name in sorted(schemas.keys() & conf.keys()):
        try:
            jsonschema.validate(conf[name], schemas[name], format_checker=jsonschema.FormatChecker())
        except jsonschema.ValidationError as error:
            why = f"the value for its param {name} is invalid: {error.message}"
            raise NotYet(f"cannot trigger DAG {dag_id}: {why}") from None
