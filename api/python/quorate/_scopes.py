"""Gives each function that a loop or a factory has made the variables that it was made with.

Python looks a variable up when the function runs, so all would see the last item of the loop.
"""

from __future__ import annotations

import os
import zlib

from ._api import Decorated, Step, created
from ._base import Refused
from ._types import scalar_name

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import Any


def varying(peers: Sequence[Decorated]) -> set[Any]:
    """Return the global names and the cells whose values differ between the functions."""
    first: dict[Any, Any] = {}
    pairs = (pair for peer in peers for pair in peer.scope.items())
    return {slot for slot, value in pairs if first.setdefault(slot, value) is not value}


def restore(made: Decorated, slots: set[Any]) -> None:
    cells = {id(cell): cell for cell in getattr(made.inner, "__closure__", None) or ()}
    for slot in slots & made.scope.keys():
        if slot in cells:
            cells[slot].cell_contents = made.scope[slot]
        else:
            made.inner.__globals__[slot] = made.scope[slot]


def path_of(made: Decorated) -> str:
    return f"{made.__module__}:{getattr(made.inner, '__qualname__', made.__name__)}"


def keys(peers: Sequence[Decorated], of_loops: set[str]) -> list[str]:
    """Tell the functions apart by their variables, since a worker may make others, or fewer."""
    rows = [_variables(peer) for peer in peers]
    names = {name for name, text in rows[0].items() if any(it.get(name) != text for it in rows)}
    names |= of_loops & rows[0].keys()
    return _keys(rows, sorted(names))


def _keys(rows: list[dict[str, str]], names: list[str]) -> list[str]:
    counts: dict[int, int] = {}
    found = []
    for row in rows:
        own = zlib.crc32(ascii([row.get(name) for name in names]).encode())
        counts[own] = counts.get(own, 0) + 1
        found.append(",".join([f"{own:08x}.{counts[own]}", *names]))
    return found


def _variables(made: Decorated) -> dict[str, str]:
    inner = made.inner
    if not hasattr(inner, "__code__"):
        return {}
    values: dict[str, Any] = {"defaults": [inner.__defaults__, inner.__kwdefaults__]}
    values |= {name: made.scope[name] for name in names_in(inner.__code__) if name in made.scope}
    for name, cell in zip(inner.__code__.co_freevars, inner.__closure__ or ()):
        values[name] = made.scope.get(id(cell))
    return {name: ascii(_plain(value)) for name, value in sorted(values.items())}


def _plain(value: Any, depth: int = 0) -> Any:
    # This is the value of `expr`.
    if isinstance(value, Step):
        return None
    if depth < 3 and hasattr(type(value), "__dataclass_fields__"):
        value = [getattr(value, name, None) for name in value.__dataclass_fields__]
    if depth < 3 and isinstance(value, (list, tuple, dict)):
        parts = value.items() if isinstance(value, dict) else value
        return [_plain(part, depth + 1) for part in parts]
    # The project is in another folder on a worker.
    if hasattr(type(value), "__fspath__"):
        return os.path.basename(value)
    return str(value) if scalar_name(value) or hasattr(type(value), "__members__") else None


def names_in(code: Any) -> set[str]:
    """List the global names and the attributes that a function and its inner functions use."""
    inner = [names_in(it) for it in code.co_consts if isinstance(it, type(code))]
    return set(code.co_names).union(*inner)


def find(path: str, key: str) -> Any:
    """Return the task with this key among those that one definition has made."""
    peers = [it for it in created if path_of(it) == path]
    for peer, own in zip(peers, _keys([*map(_variables, peers)], key.split(",")[1:])):
        if own == key:
            restore(peer, varying(peers))
            return peer
    raise Refused(
        f"the file does not make task {path} with the same values as when it was stored; take the "
        "items of its loop from `files` or from at_deploy(), or pass them as arguments"
    )
