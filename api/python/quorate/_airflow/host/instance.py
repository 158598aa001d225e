"""The task instance that an attempt runs, and what the attempt has learned about its result."""

from __future__ import annotations

import json
import os
import uuid
from dataclasses import dataclass, field
from datetime import datetime, timezone

from .contract import ASSET_EVENTS, IN_RUN, Formula, Json


class Refused(Exception):
    """The task needs something that Quorate cannot give it. A retry would not help."""


class NotYet(Exception):
    """The task needs something that may be available at its next try."""


@dataclass
class Instance:
    dag_id: str
    file: str
    structure: str
    task_id: str
    map_index: int = -1
    attempt: int = 1
    try_number: int = 1
    retries_left: int = 0
    # The same for all attempts of the task in its run.
    key: str = ""
    # In a hook, the result whose DAG callbacks run. The ids above then only supply their context.
    callback: str | None = None
    # Upstream tasks in this task's mapped group, and in other mapped groups.
    paired: list[str] = field(default_factory=list)
    gathered: dict[str, Formula] = field(default_factory=dict)
    # The earlier runs that `depends_on_past` reads: `scheduled` or `any`.
    depends_on_past: str | None = None
    is_counted: bool = False
    is_rehearsal: bool = False
    # The URIs of the assets on which the DAG is scheduled.
    assets: Json | None = None
    dropped_events: int = 0
    # The DAG's schedule and the defaults of its params when it was applied.
    schedule: str | None = None
    defaults: Json = field(default_factory=dict)
    conf: Json = field(default_factory=dict)
    # What the previous attempt left when it asked to be started again.
    saved: Json = field(default_factory=dict)
    # The body of the request in which Airflow reported a state.
    report: Json = field(default_factory=dict)
    skip: list[str] = field(default_factory=list)

    @classmethod
    def from_environment(cls, text: str) -> Instance:
        env, task, dag = os.environ, json.loads(text), _object("DAG_SPEC")
        defaults = _object("DAG_PARAM_DEFAULTS")
        return cls(
            dag["id"],
            dag["file"],
            dag["structure"],
            task.get("task", ""),
            map_index=int(env.get("DAG_MAP_INDEX", -1)),
            attempt=int(env["QUORATE_ATTEMPT"]),
            try_number=int(env["QUORATE_TRY"]),
            retries_left=int(env["QUORATE_RETRIES_LEFT"]),
            key=env["QUORATE_IDEMPOTENCY_KEY"],
            callback=task.get("callback"),
            paired=task.get("paired", []),
            gathered=task.get("gathered", {}),
            depends_on_past=task.get("past"),
            is_counted=task.get("counted", False),
            assets=dag.get("assets"),
            schedule=dag.get("schedule"),
            defaults=defaults,
            saved={"started": now().isoformat(), **_object("QUORATE_STATE")},
        )

    def read_conf(self, run: Json) -> None:
        """Take `dag_run.conf` from the environment, or from the run if it is too long for that."""
        env, params = os.environ, dict(run.get("params") or {})
        conf = params.pop("conf", {})
        if self.assets is not None:
            self.dropped_events = params.pop(ASSET_EVENTS, {}).get("dropped", 0)
        params = params if env.get("DAG_PARAMS") == IN_RUN else _object("DAG_PARAMS")
        conf = conf if env.get("DAG_CONF") == IN_RUN else _object("DAG_CONF")
        self.conf = conf_of(params, self.defaults, conf)
        # A user has set these to their stored default, and the file's may have changed.
        names = run.get("explicit_defaults", [])
        self.conf |= {it: self.defaults[it] for it in names if it in self.defaults}

    @property
    def is_new(self) -> bool:
        """Whether this attempt begins a try, instead of continuing a sensor or a deferral."""
        return self.saved.keys() == {"started"}

    @property
    def id(self) -> uuid.UUID:
        return uuid.uuid5(uuid.NAMESPACE_OID, f"{self.key}/{self.try_number}")


def conf_of(params: Json, defaults: Json, conf: Json) -> Json:
    """Return `dag_run.conf`: the free-form values, and over them the parameters that were set."""
    changed = {
        name: value
        for name, value in params.items()
        if name not in defaults or defaults[name] != value
    }
    return {**conf, **changed}


def now() -> datetime:
    return datetime.now(timezone.utc)


def parse_time(text: str) -> datetime:
    return datetime.fromisoformat(text.replace("Z", "+00:00")).astimezone(timezone.utc)


def _object(name: str) -> Json:
    value = json.loads(os.environ.get(name) or "{}")
    if not isinstance(value, dict):
        kind = type(value).__name__
        raise Refused(f"{name} is a {kind}; pass a JSON object, such as -p conf='{{\"a\": 1}}'")
    return value
