"""The dates, secrets and connections of the running task.

In a unit test, `quorate.testing.task_context` supplies them.
"""

from __future__ import annotations

import os

from . import _api

TYPE_CHECKING = False
if TYPE_CHECKING:
    import datetime
    from typing import Any, NoReturn

_TIMES = {
    "RUN_LOGICAL_TIME": "run.logical_time",
    "RUN_INTERVAL_START": "run.data_interval.start",
    "RUN_INTERVAL_END": "run.data_interval.end",
}


def _read(name: str, advice: str = "in a test, use quorate.testing.task_context") -> str:
    if _api.graph:
        raise RuntimeError(f"{name} exists only on a worker; read it inside a @task function")
    if name not in os.environ:
        raise LookupError(f"{name} is not set; {advice}")
    return os.environ[name]


def _time(name: str) -> Any:
    if _api.graph:
        return _api.graph.run_value(_TIMES[name], "datetime")
    from ._types import in_zone, parse

    return in_zone(parse(_read(name), "datetime"))


def _prefix(connection: str) -> str:
    return "".join(char if char.isalnum() else "_" for char in connection.upper())


def date() -> datetime.date:
    """Return the logical date in the workflow's time zone. Retries and repairs keep it."""
    return _api.graph.run_value("ds", "date") if _api.graph else logical_time().date()


def logical_time() -> datetime.datetime:
    """Return the logical date with its time, in the workflow's time zone."""
    moment: datetime.datetime = _time("RUN_LOGICAL_TIME")
    return moment


def data_interval() -> tuple[datetime.datetime, datetime.datetime]:
    """Return the previous and the current scheduled time."""
    if not _api.graph and os.environ.get("RUN_INTERVAL_START") == "":
        advice = "run a scheduled date, as with `--logical-time last`"
        raise LookupError(f"this run has no data interval; {advice}")
    return _time("RUN_INTERVAL_START"), _time("RUN_INTERVAL_END")


def run_id() -> str:
    """Return the ID of the run. The items of a map have a child run."""
    return _read("QUORATE_RUN_ID")


def attempt() -> int:
    """Return the attempt number, from 1."""
    return int(_read("QUORATE_ATTEMPT"))


def idempotency_key() -> str:
    """Return a string that is the same for all attempts of this task or call in this run."""
    key = _read("QUORATE_IDEMPOTENCY_KEY")
    if _api.runner:
        from ._flow import carry
        from ._flow.call import current

        if carry.base is not None:
            key = carry.key()
        elif _api.FLOW_PID not in os.environ and (call := current.get()):
            key = f"{key}/{call.key}"
    if not key:
        advice = "read the key in the task's function, and pass it on"
        raise LookupError(f"this thread or process could belong to several calls; {advice}")
    return key


def fencing_token() -> int:
    """Return a number that increases with every attempt."""
    return int(_read("QUORATE_FENCING_TOKEN"))


def skip() -> NoReturn:
    """End the task as skipped."""
    raise SystemExit(int(_read("QUORATE_EXIT_SKIP", 'add @task(exit_codes={"skip": 99})')))


def reschedule(after: str, state: str | None = None) -> NoReturn:
    """Free the slot, and call the function again after a delay such as `5m`."""
    import json

    code = _read("QUORATE_EXIT_RESCHEDULE", 'add @task(exit_codes={"reschedule": 98})')
    with open(_read("QUORATE_OUTPUT"), "w", encoding="utf-8") as file:
        json.dump({"after": after, "state": state}, file)
    raise SystemExit(int(code))


def saved_state() -> str | None:
    """Return the latest state that the task passed to `reschedule` since its last failure."""
    return os.environ.get("QUORATE_STATE")


def secret(name: str) -> str:
    """Return a secret that the task or the workflow lists in `secrets`."""
    return _read(name, f'declare it with @task(secrets=["{name}"])')


def variable(name: str, default: Any = ...) -> Any:
    """Return the value that a variable had when this attempt started."""
    from ._base import loads

    advice = f'write context.variable("{name}") in the task\'s function, or in one that it names'
    value = loads(_read(f"VARIABLE_{_prefix(name)}", advice).encode())
    if value is None and default is ...:
        raise LookupError(f"variable {name} is not set; run `quorate variable set {name} VALUE`")
    return default if value is None else value


def connection(name: str = "QUORATE_CONNECTION") -> Connection:
    """Return an entry of the task's `connections`, or without a name its `connection`."""
    return Connection(name)


class Connection:
    """A named connection. Missing parts are empty, and a missing port is None."""

    def __init__(self, name: str) -> None:
        self._prefix = _prefix(name)
        self.url = _read(f"{self._prefix}_URL", f'declare it with @task(connections=["{name}"])')
        self.host = self.option("host")
        self.port = int(self.option("port") or 0) or None
        self.database = self.option("database")
        self.user = self.option("user")
        self.password = self.option("password")

    def option(self, key: str) -> str:
        """Return an option, such as `region`."""
        return os.environ.get(f"{self._prefix}_{_prefix(key)}", "")
