"""Compares Airflow's variables with the cluster's, because tasks may have changed them."""

from __future__ import annotations

import json

from .. import exports, settings
from .site import MASK, Failed, Json, Site


def _parsed(text: str) -> object:
    """An export changes the spacing of JSON. It also sorts the keys, which tasks can notice."""
    try:
        return json.dumps(json.loads(text))
    except (ValueError, RecursionError):
        return text


def compare(site: Site, snapshot: Json, kept: list[str], is_back: bool) -> Json:
    """Return the keys that differ, their values as an import, and the keys that cannot be read."""
    own, differing, unknown = settings.Snapshot(snapshot), [], []
    plan: Json = {"variables": {}, "connections": {}, "pools": {}, "notes": [], "errors": []}
    try:
        entries = list(site.items("variables", "variables"))
    except Failed as error:
        error.help += ", and variables"
        raise
    if is_back:
        # A variable that only Airflow has stays, and one that tasks have created here is new there.
        theirs = {it["key"]: it for it in entries}
        entries = [theirs.get(key, {"key": key, "value": ""}) for key in own.variable_keys()]
    for entry in (it for it in entries if it["key"] not in kept):
        key, text = entry["key"], entry.get("value")
        try:
            stored = own.variable(key)
            if text is None or MASK in text and text != stored:
                unknown.append(key)
            elif stored is None or _parsed(stored) != _parsed(text):
                exports.add_variable(plan, key, text)
                differing.append(key)
        except settings.Hidden:
            unknown.append(key)
        except settings.Unsupported as error:
            advice = "pass it to --keep-variable to leave it out"
            raise Failed(f"the variable {key[:250]!r} cannot be stored: {error}", advice) from None
    return {"differing": differing, "values": plan, "unknown": unknown}
