"""Runs a task of any kind, or a workflow, as a child run of the flow."""

from __future__ import annotations

import datetime
import inspect
import json
import re
import time
import types
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

from .. import _kinds as kinds
from .._api import StepFailed, Task, Unevaluated, Workflow
from .._base import Mistake
from .._types import conform
from .._values import encode
from . import keys as call_keys
from . import results
from .call import Call, current

if TYPE_CHECKING:
    from .journal import Journal
    from .runner import Runner

# The pause between two questions about a step grows with the wait, between these bounds.
PAUSE_MIN_SECONDS = 0.01
PAUSE_MAX_SECONDS = 2

BYTES_MAX = 256 * 1024

# In these, `$` and braces belong to another language.
CODE_KEYS = ("run", "query")


def step(
    runner: Runner, name: str, keys: dict[str, Any], caller: types.FrameType | None
) -> results.Finished:
    journal = runner.journal
    if not journal:
        raise RuntimeError(
            f"step {name!r} needs `quorate run` or a cluster, and the flow's process"
        )
    if not journal.has_steps:
        raise RuntimeError(f"step {name!r} needs a cluster whose upgrade to 0.6.0 has finished")
    replay = keys.pop("replay", "reuse")
    suspends = keys.pop("suspend", runner.suspends and not current.get() and replay == "reuse")
    if suspends and replay == "run":
        raise call_keys.BadKey(f"step {name} would suspend at each start", "remove `replay`")
    if keys.keys() == {"delay"}:
        keys["noop"] = True
    written = list(_written(caller)) if caller else []
    text = json.dumps(_data({**keys, "id": name}, written), sort_keys=True)
    if len(text) > BYTES_MAX:
        raise StepFailed(f"the keys of step {name} are larger than {BYTES_MAX // 1024} KiB")
    task = Task(step, {"id": name, "replay": replay, "on_lost": "retry"}, {})
    call = Call(runner, task, (text,), {})
    call.is_recorded, call.is_pause = True, "noop" in keys
    # A restart must find each try of an inner `retry`, or it would count them from the start.
    runner.step_tries[call.place] += 1
    if (tries := runner.step_tries[call.place]) > 1:
        call.key += f"+{tries}"
    call.shown = ", ".join(keys)
    runner.failures.called(call)
    value, error = runner.recorded(call, journal) or _run(runner, journal, call, suspends)
    if error:
        runner.failures.raised(call, error)
        raise error
    runner.failures.succeeded(call)
    call.keep(value)
    finished: results.Finished = value
    return finished


def _run(runner: Runner, journal: Journal, call: Call, suspends: bool) -> Any:
    if suspends:
        journal.check_suspension(call)
    for pause in runner.turn(journal, call):
        time.sleep(pause)
    journal.begin(call, is_step=True)
    began, end = time.monotonic(), journal.ask_step(call, call.args[0])
    while not end:
        if suspends:
            journal.suspend_if_idle()
        time.sleep(min(max((time.monotonic() - began) / 8, PAUSE_MIN_SECONDS), PAUSE_MAX_SECONDS))
        end = journal.ask_step(call, None)
    if end["result"]:
        return results.restore(end["result"])
    return None, StepFailed(f"the journal has no room for the result of {call.name}", "lost")


def _written(caller: types.FrameType) -> Iterator[str]:
    """Yield the literals of a function, and the constants of its module that it names."""
    named = [caller.f_globals.get(it) for it in caller.f_code.co_names]
    return _strings([*caller.f_code.co_consts, *named])


def _strings(constants: Any) -> Iterator[str]:
    for value in constants:
        if isinstance(value, str):
            yield value
        elif isinstance(value, (tuple, frozenset)):
            yield from _strings(value)


def _data(value: Any, written: list[str], key: str = "") -> Any:
    """Only the strings that stand in the caller's code are templates. All others are data."""
    if isinstance(value, Unevaluated):
        return "${{ " + value.text + " }}"
    if isinstance(value, Mapping):
        return {str(name): _data(part, written, name) for name, part in value.items()}
    if isinstance(value, (list, tuple)):
        return [_data(part, written) for part in value]
    if isinstance(value, datetime.timedelta):
        return f"{value // datetime.timedelta(milliseconds=1)}ms"
    if not isinstance(value, str):
        plain = encode(value)[1]
        return _data(plain, []) if isinstance(plain, (str, list, dict)) else plain
    marks = ["${{"] if key in CODE_KEYS else ["$", "{{"]
    if any(value is it for it in written) or not any(mark in value for mark in marks):
        return value
    for found in re.findall(r"\$\{\{[^{}]*\}\}", value):
        if any(found in it for it in written):
            message = f"a step gets {found} in a computed string, where it could be data"
            raise call_keys.BadKey(message, "use a value of Python, such as context.date()")
    escapes = {ord(char): f"\\u{ord(char):04x}" for char in "${}"}
    return "${{ " + json.dumps(value, ensure_ascii=False).translate(escapes) + " }}"


def call_workflow(runner: Runner, callee: Workflow, args: Any, kwargs: dict[str, Any]) -> Any:
    name = callee.settings.get("name") or callee.__name__
    signature = inspect.signature(inspect.unwrap(callee))
    params = {}
    for key, value in signature.bind(*args, **kwargs).arguments.items():
        kind = kinds.of(signature.parameters[key].annotation, callee.__module__)
        plain = encode(conform(value, kind, f"argument `{key}` of {name}"))[1]
        # An optional parameter is a string, which is empty for None.
        is_text = kind != kinds.required(kind) and not isinstance(plain, str)
        params[key] = "" if plain is None else json.dumps(plain) if is_text else plain
    keys = {**callee.call_keys, "workflow": {"name": name, "params": params}}
    for key in keys.keys() & {"hook", "needs"}:
        raise call_keys.BadKey(f"a step of a flow cannot have `{key}`", "remove it")
    finished = step(runner, keys.pop("id", name), keys, None)
    return _result(finished, signature.return_annotation, callee.__module__)


def _result(finished: results.Finished, hint: Any, module: str) -> Any:
    """The outputs of a run are text. Only the annotation tells what they mean."""
    try:
        kind = kinds.of(hint, module)
    except Mistake:
        return finished
    base = kinds.required(kind)
    if kind == "any" or kinds.has_files(kind):
        return finished
    if kinds.head(base) in ("dict", "record"):
        return {key: _typed(it, kinds.part(base, key)) for key, it in finished.outputs.items()}
    return _typed(finished.outputs.get("result"), kind)


def _typed(text: str | None, kind: Any) -> Any:
    base = kinds.required(kind)
    if text is None or text == "" and base != kind:
        return None
    if kind == "any":
        return text
    value = json.loads(text) if kinds.head(base) in kinds.PARSED else text
    return conform(value, kind, "the result of a workflow", True)
