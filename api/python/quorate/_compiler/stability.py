"""Finds what a workflow takes from the machine that stores it.

Names would miss a helper or a library. So the file is compiled again, each time in a new process,
with another clock or with other environment values, and the results are compared.
"""

from __future__ import annotations

import datetime
import gc
import os
import pickle
import random
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import zip_longest
from pathlib import Path
from typing import Any

from .._values import encode
from . import Finding, Mistake, credentials, imports

DAY = 86_400

# This changes every unit of a time, and the weekday.
SHIFT = 402 * DAY + 13 * 3600 + 17 * 60 + 23.5

# The value that an unset variable gets. It can be read as a number.
UNSET = "73914"

EXPLICIT = "to store the present value on purpose, wrap it in at_deploy()"


@dataclass
class Trial:
    """One compilation: its conditions, and then its results."""

    root: Path
    shift: float = 0
    altered: frozenset[str] = frozenset()
    # Fixed seeds make sure that a coin toss falls both ways. With 0, chance is left alone.
    seed: int = 0
    is_quiet: bool = True
    # The arguments of `at_deploy`, by the place and the number of the call.
    fixed: dict[Any, Any] = field(default_factory=dict)
    result: dict[str, Any] = field(default_factory=dict)
    # The variables that the project's code has read, with whether it has named them itself.
    read: dict[str, tuple[str | None, bool]] = field(default_factory=dict)
    has_used_clock_or_chance: bool = False
    # Whether the project converts a given time in the local zone. That says nothing of the clock.
    uses_local_zone: bool = False
    calls: Counter[Any] = field(default_factory=Counter)

    def run(self, work: Callable[[Trial], dict[str, Any]]) -> Trial:
        reader, writer = os.pipe()
        if (child := os.fork()) == 0:
            try:
                self._watch()
                random.seed(self.seed or None)
                state = random.getstate()
                self.result = work(self)
                self.has_used_clock_or_chance |= random.getstate() != state
                with open(writer, "wb") as out:
                    pickle.dump(self, out)
            finally:
                # Threads that the file has started must not keep the CLI waiting.
                os._exit(0)
        os.close(writer)
        with open(reader, "rb") as answer:
            done = pickle.load(answer) if answer.peek(1) else None
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        if not isinstance(done, Trial):
            sys.exit(status or 1)
        return done

    def fix(self, value: Any) -> Any:
        """Return the exact form of the value that the first compilation had."""
        frame = sys._getframe(3)
        place = frame.f_code.co_filename, frame.f_lineno
        self.calls[place] += 1
        key = (*place, self.calls[place])
        if key not in self.fixed:
            self.fixed[key] = encode(value() if callable(value) else value)[0]
        return self.fixed[key]

    def _caller(self) -> str | None:
        """Return the module that reads something for the project, unless a library is loading."""
        frame: Any = sys._getframe(2)
        module = None
        while frame and "importlib" not in frame.f_code.co_filename:
            name = frame.f_globals.get("__name__", "")
            if imports.is_own(frame.f_code.co_filename, self.root):
                return module or "project"
            if name.startswith("quorate.") and name != __name__:
                break
            module = module or (None if name in ("os", "collections.abc", __name__) else name)
            frame = frame.f_back
        return None

    def _watch(self) -> None:
        if self.is_quiet:
            for stream in (1, 2):
                os.dup2(os.open(os.devnull, os.O_WRONLY), stream)
        if self.shift == SHIFT and not self.uses_local_zone:
            # Other programs, and libraries that read the clock in C, then see another date too.
            west = -time.localtime().tm_gmtoff // 3600
            os.environ["TZ"] = f"ELSEWHERE{west + (24 if west <= 0 else -24)}"
            time.tzset()
        self._watch_clock()
        environ: Any = type(os.environ)
        get = environ.__getitem__

        def read(mapping: Any, name: Any) -> Any:
            if not isinstance(name, str) or (caller := self._caller()) is None:
                return get(mapping, name)
            value = get(mapping, name) if os.fsencode(name) in mapping._data else None
            self.read.setdefault(name, (value, caller == "project"))
            return _other(value) if name in self.altered else get(mapping, name)

        environ.__getitem__ = read

    def _converting(self, function: Any) -> Any:
        def convert(moment: Any, *args: Any, **kwargs: Any) -> Any:
            if getattr(moment, "tzinfo", None) is None and self._caller():
                self.uses_local_zone = True
            return function(moment, *args, **kwargs)

        return convert

    def _watch_clock(self) -> None:
        real = time.time

        def now() -> float:
            self.has_used_clock_or_chance |= self._caller() not in (None, "logging")
            return real() + self.shift

        def with_now(function: Any, count: int, convert: Any) -> Any:
            return lambda *args: function(*args, *[convert(now())][: count - len(args)])

        local, clock = time.localtime, vars(time)
        clock.update(time=now, time_ns=lambda: int(now() * 1e9))
        clock.update({it: with_now(clock[it], 1, float) for it in ("localtime", "gmtime", "ctime")})
        clock.update(strftime=with_now(time.strftime, 2, local))
        # `logging` makes these the methods of a class, where a function would get `self`.
        for name in ("localtime", "gmtime", "ctime", "strftime", "time", "time_ns"):
            clock[name] = _Unbound(clock[name])
        clock["mktime"] = _Unbound(self._converting(time.mktime))
        # A subclass would fail the type checks of libraries, so the methods are replaced in place.
        replaced: dict[type, dict[str, Any]] = {
            datetime.date: {"today": lambda cls: cls.fromtimestamp(now())},
            datetime.datetime: {
                "now": lambda cls, tz=None: cls.fromtimestamp(now(), tz),
                "utcnow": lambda cls: cls.fromtimestamp(now(), UTC).replace(tzinfo=None),
            },
        }
        for cls, methods in replaced.items():
            if sys.implementation.name == "cpython":
                members = gc.get_referents(vars(cls))[0]
                members.update({name: classmethod(it) for name, it in methods.items()})
                for name in members.keys() & {"timestamp", "astimezone"}:
                    members[name] = self._converting(members[name])
        getattr(sys, "_clear_internal_caches", getattr(sys, "_clear_type_cache", int))()


UTC = datetime.timezone.utc


class _Unbound:
    def __init__(self, function: Any) -> None:
        self.function = function

    def __call__(self, *args: Any) -> Any:
        return self.function(*args)


def _other(value: str | None) -> str:
    """Change a value, but keep its shape, so that the file can still parse it."""
    if not value:
        return UNSET
    words = {"true": "false", "false": "true", "0": "1", "1": "0", "yes": "no", "no": "yes"}
    swapped = str.maketrans(
        "0123456789abcdefghijklmnopqrstuvwxyz", "1234567898bcdefghijklmnopqrstuvwxyza"
    )
    head, scheme, rest = value.rpartition("://")
    changed = words.get(value.lower()) or head + scheme + rest.translate(swapped)
    return changed if changed != value else value + "x"


def _difference(first: Trial, other: Trial, exempt: tuple[str, ...] = ()) -> int | None:
    """Return the line of the first key that differs."""

    def rows(trial: Trial) -> list[tuple[str, int]]:
        found = trial.result["Ok"]
        return [row for it in found for row in zip(it["yaml"].split("\n"), it["lines"])]

    pairs = zip_longest(rows(first), rows(other), fillvalue=("", 0))
    changed = ((one, two) for one, two in pairs if one[0] != two[0])
    return next((one[1] or two[1] for one, two in changed if not one[0].startswith(exempt)), None)


def _moments(year: int) -> list[datetime.datetime]:
    """Return times that cover every weekday, each quarter of a day, and the middle and the ends of
    a month, in any time zone. They are fixed, so the verdict does not depend on the time of day."""
    new_year = datetime.datetime(year, 1, 1, 0, 20, tzinfo=UTC)
    week = [new_year + datetime.timedelta(days=it) for it in range(-3, 4)]
    return week + [new_year.replace(month=3 * it, day=15, hour=6 * it) for it in (1, 2, 3)]


def check(first: Trial, work: Callable[[Trial], dict[str, Any]]) -> Iterator[Finding]:
    """Refuse a definition that depends on the clock, on chance or on a secret."""

    def again(shift: float = 0, altered: frozenset[str] = frozenset(), seed: int = 0) -> Trial:
        trial = Trial(first.root, shift, altered, seed, fixed=first.fixed)
        trial.uses_local_zone = first.uses_local_zone
        return trial.run(work)

    shifts = [SHIFT]
    if first.has_used_clock_or_chance:
        now = datetime.datetime.now(UTC)
        shifts += [(it - now).total_seconds() for it in _moments(now.year + 1)]
    for seed, shift in enumerate(shifts, 1):
        other = again(shift, seed=seed)
        if "Err" in other.result:
            error = other.result["Err"]
            message = f"cannot tell whether the workflow depends on the clock: {error['message']}"
            advice = "the file is executed several times, so move its effects into tasks"
            yield Finding("unchecked-clock", message, advice, error["line"] or 1)
            return
        # A description may say when the workflow was stored.
        if line := _difference(first, other, exempt=("description:",)):
            raise Mistake(
                "this depends on the clock or on chance, and would be computed once, when the "
                "workflow is stored",
                f"use context.date(), or compute it in a @task; {EXPLICIT}",
                line,
            )
    pending = [sorted(first.read)] if first.read else []
    while pending:
        names = pending.pop()
        other = again(altered=frozenset(names))
        is_failed = "Err" in other.result
        line = other.result["Err"]["line"] or 1 if is_failed else _difference(first, other)
        if line and len(names) > 1:
            pending += [names[len(names) // 2 :], names[: len(names) // 2]]
        elif line:
            yield from _judge(names[0], first, other, line)


def _judge(name: str, first: Trial, other: Trial, line: int) -> Iterator[Finding]:
    def text(trial: Trial) -> str:
        return "".join(it["yaml"] for it in trial.result.get("Ok", []))

    value, is_named = first.read[name]
    in_task = f'declare @task(secrets=["{name}"]) and call context.secret() in the task'
    if not value:
        # The file's own default is stored, and nothing of this machine.
        if credentials.has_secret_name(name) and text(other).replace(UNSET, "") == text(first):
            message = f"the variable {name} is not set on this machine, so tasks get an empty value"
            yield Finding("machine-variable", message, in_task, line)
        return
    is_certain = "Ok" in other.result or len(value) >= 4 and value in text(first)
    if is_certain and credentials.is_secret(name, value):
        raise Mistake(
            f"the environment variable {name} looks like a secret, and would be stored as plain text",
            f"{in_task}; {EXPLICIT}",
            line,
        )
    if is_certain or is_named and credentials.has_secret_name(name):
        message = f"the stored workflow {'depends' if is_certain else 'may depend'} on the"
        advice = f'use expr("vars.NAME") for a value of the cluster; {EXPLICIT}'
        yield Finding(
            "machine-variable", f"{message} variable {name} of this machine", advice, line
        )
