"""DAG params become workflow parameters, and the run's free-form conf becomes one more.

Airflow's task runner validates the full JSON schema of each param before it runs an operator. The
constraints here only reject a bad value earlier. A param that has no equivalent is set in `conf`.
"""

from __future__ import annotations

import json
from typing import Any

from ..host.contract import ASSET_EVENTS, IN_RUN
from . import text
from .report import Keys, Report

CONF = "conf"
PARAMS_MAX = 255
CHOICES_MAX = 256
# The defaults are in a task's environment twice, and that has a limit of 64 KiB.
DECLARED_BYTES_MAX = 12 * 1024
PASSED_CHARS_MAX = 3000
NESTING_MAX = 16

_VALUE_TYPES = {str: "string", bool: "bool", int: "int", float: "float", list: "list", dict: "map"}
_SCHEMA_TYPES = {
    "string": "string",
    "boolean": "bool",
    "integer": "int",
    "number": "float",
    "array": "list",
    "object": "map",
}


def translate_params(dag: Any, has_assets: bool, report: Report) -> tuple[Keys, dict[str, str]]:
    """Returns the workflow's `params`, and the `env` that passes them to the tasks."""
    declared: Keys = {}
    others = []
    room = DECLARED_BYTES_MAX
    for name in dag.params:
        keys = _declare(dag.params.get_param(name)) if _is_free(name, has_assets) else None
        size = len(json.dumps([name, name, keys.get("default")])) + 8 if keys else 0
        if keys is None or size > room or len(declared) == PARAMS_MAX - has_assets:
            others.append(f"`{name}`")
            continue
        declared[name] = keys
        room -= size
    if others:
        report.warn(
            "airflow-conf-only-param",
            dag,
            f"has params that `-p NAME=VALUE` cannot set: {', '.join(others)}",
            """set them with -p conf='{"NAME": VALUE}'""",
        )
    env = {"DAG_CONF": _if_short(f"params.{CONF} | json")}
    if declared:
        values = ", ".join(f"{text.quote(name)}: params[{text.quote(name)}]" for name in declared)
        defaults = {name: keys["default"] for name, keys in declared.items() if "default" in keys}
        env["DAG_PARAMS"] = _if_short("{" + values + "} | json")
        env["DAG_PARAM_DEFAULTS"] = text.per_attempt(json.dumps(defaults))
    declared[CONF] = {"type": "map", "default": {}, "description": "The run's `dag_run.conf`."}
    if has_assets:
        about = "The asset events that started the run."
        declared[ASSET_EVENTS] = {"type": "map", "default": {}, "description": about}
    return declared, env


def _if_short(expression: str) -> str:
    """A task reads a longer value from its run, because its environment is limited."""
    return text.template(
        f'({expression}) if ({expression} | length) <= {PASSED_CHARS_MAX} else "{IN_RUN}"'
    )


def _is_free(name: object, has_assets: bool) -> bool:
    is_taken = name == CONF or (has_assets and name == ASSET_EVENTS)
    return isinstance(name, str) and not is_taken and name.isidentifier() and text.is_name(name)


def _declare(param: Any) -> Keys | None:
    value, schema = param.value, param.schema
    named = schema.get("type", [])
    kinds = [_SCHEMA_TYPES.get(it) for it in ([named] if isinstance(named, str) else named)]
    kinds = [kind for kind in kinds if kind]
    kind = kinds[0] if kinds else _VALUE_TYPES.get(type(value))
    if kind is None or len(kinds) > 1:
        return None
    keys: Keys = {"type": kind}
    if param.description:
        keys["description"] = str(param.description)
    if value is None:
        # As in Airflow's form, an empty field means "not set": a default is not passed on.
        return {**keys, "default": ""} if kind == "string" else None
    if param.has_value:
        if not _has_type(value, kind) or not _is_plain(value, NESTING_MAX):
            return None
        keys["default"] = value
    return {**keys, **_constraints(schema, kind, keys.get("default"))}


def _has_type(value: object, kind: str) -> bool:
    found = _VALUE_TYPES.get(type(value))
    return found == kind or (found, kind) == ("int", "float")


def _is_plain(value: object, depth: int) -> bool:
    """Whether a default comes back unchanged from a workflow file."""
    if isinstance(value, dict):
        has_text_keys = all(isinstance(key, str) for key in value)
        return has_text_keys and _is_plain([*value, *value.values()], depth)
    if isinstance(value, list):
        return depth > 0 and all(_is_plain(item, depth - 1) for item in value)
    if isinstance(value, str):
        return type(value) is str and not text.is_template(value) and "\0" not in value
    if isinstance(value, (int, float)):
        # A number with an exponent would keep its spelling, as a string.
        return type(value) in _VALUE_TYPES and (value == 0 or 1e-4 <= abs(value) < 1e15)
    return value is None


def _constraints(schema: Keys, kind: str, default: Any) -> Keys:
    """Leaves out a constraint that the default breaks, which Airflow allows without a schedule."""

    def fits(value: object) -> bool:
        return _has_type(value, kind) and _is_plain(value, 0)

    keys: Keys = {}
    choices = list(schema.get("enum", []))
    if (
        kind in ("string", "int")
        and 0 < len(choices) <= CHOICES_MAX
        and all(map(fits, choices))
        and default in [None, *choices]
    ):
        keys["enum"] = choices
    if kind in ("int", "float"):
        low, high = schema.get("minimum"), schema.get("maximum")
        if fits(low) and (default is None or default >= low):
            keys["min"] = low
        if fits(high) and (default is None or default <= high):
            keys["max"] = high
    return keys
