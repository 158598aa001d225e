"""Airflow 2's API returns the objects in an XCom as text. This restores dates, and finds the others."""

from __future__ import annotations

import re
from typing import Any

_OBJECT = re.compile(r"([\w.]+)@version=(\d+)\((.*)\)", re.DOTALL)
_TUPLE = re.compile(r"\(.*\)", re.DOTALL)
_TIME = re.compile(r"timestamp=(-?[\d.]+),tz=(?:None|\(([\w/+-]+),([\w.]+),(\d+),(True|False)\))")


class Unreadable(Exception):
    """The value holds an object that its text does not restore."""


def restored(value: Any) -> Any:
    """Return a value in the form in which Airflow stores it."""
    if isinstance(value, dict):
        return {key: restored(it) for key, it in value.items()}
    if isinstance(value, list):
        return list(map(restored, value))
    if not isinstance(value, str):
        return value
    found = _OBJECT.fullmatch(value)
    if not found:
        if _TUPLE.fullmatch(value):
            raise Unreadable
        return value
    name, version, data = found.groups()
    if name in ("datetime.datetime", "pendulum.datetime.DateTime") and (
        time := _TIME.fullmatch(data)
    ):
        seconds, zone, kind, number, is_known = time.groups()
        zone = int(zone) if zone and zone.lstrip("-").isdecimal() else zone
        tz = kind and [zone, kind, int(number), is_known == "True"]
        data = {"timestamp": float(seconds), "tz": tz}
    elif name != "datetime.date":
        raise Unreadable
    return {"__classname__": name, "__version__": int(version), "__data__": data}
