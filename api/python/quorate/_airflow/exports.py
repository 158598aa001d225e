"""Reads Airflow's export files for the CLI. No message quotes a value, which may be a password."""

from __future__ import annotations

import importlib
import json
import os
import re
import sys
from collections.abc import Callable, Iterable
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from ..client._results import Json
from . import settings
from .settings import FIELDS, Unsupported

POOL_SLOTS_MAX = 1_000_000
VARIABLE_BYTES_MAX = 64 * 1024
SECRET_BYTES_MAX = 32 * 1024


def main() -> None:
    """Read `{KIND: [FILE, TEXT]}`, and write the settings to the file in the last argument."""
    files = json.load(sys.stdin.buffer)
    plan: Json = {
        "variables": {},
        "connections": {},
        "pools": {},
        "notes": [],
        "errors": [],
    }
    readers: dict[str, Callable[[Json, str, Any], str]] = {
        "variables": add_variable,
        "connections": _connection,
        "pools": _pool,
    }
    for kind, (file, text) in files.items():
        try:
            entries = _entries(kind, file, text)
        except Unsupported as error:
            plan["errors"].append(f"{file}: {error}")
            continue
        for key, entry in entries.items():
            try:
                json.dumps([key, entry], ensure_ascii=False).encode()
                if (name := readers[kind](plan, key, entry)) != key:
                    plan["notes"].append(f"{kind[:-1]} {key!r} is stored as {name}")
            except Unsupported as error:
                plan["errors"].append(f"{file}: {key[:250]!r}: {error}")
            except (TypeError, ValueError, RecursionError):
                plan["errors"].append(f"{file}: {key[:250]!r} is invalid; export the file again")
    with open(os.open(sys.argv[-1], os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as result:
        json.dump(plan, result)


def _unique(pairs: Iterable[tuple[str, Any]]) -> Json:
    entries: Json = {}
    for key, value in pairs:
        if key in entries:
            raise Unsupported(f"the key {key[:250]!r} occurs twice; remove one")
        entries[key] = value
    return entries


def _entries(kind: str, file: str, text: str) -> Json:
    name = os.path.basename(file).lower()
    if kind == "connections" and name.endswith(".env"):
        if not (lines := _unique(_env_lines(text))):
            raise Unsupported("the file has no connections; export it again, or leave it out")
        return lines
    expected = f"expected the output of `airflow {kind} export`"
    expected += ", named *.json, *.yaml or *.env" if kind == "connections" else ""
    try:
        is_yaml = name.endswith((".yaml", ".yml"))
        entries = _yaml(text) if is_yaml else json.loads(text, object_pairs_hook=_unique)
    except json.JSONDecodeError as error:
        raise Unsupported(f"invalid JSON in line {error.lineno}; {expected}") from None
    except (RecursionError, ValueError):
        raise Unsupported(expected) from None
    if not isinstance(entries, dict) or not all(isinstance(key, str) for key in entries):
        raise Unsupported(expected)
    return entries


def _yaml(text: str) -> Any:
    try:
        yaml = importlib.import_module("yaml")
    except ImportError:
        raise Unsupported(
            "this Python has no PyYAML; pass Airflow's with --python, or export JSON"
        ) from None
    try:
        if any(isinstance(token, yaml.AliasToken) for token in yaml.scan(text)):
            raise Unsupported("YAML aliases are not supported; export the file again")
        if isinstance(root := yaml.compose(text, yaml.SafeLoader), yaml.MappingNode):
            _unique((str(key.value), None) for key, _ in root.value)
        return yaml.safe_load(text)
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        place = f" in line {mark.line + 1}" if mark else ""
        raise Unsupported(f"invalid YAML{place}; export the file again") from None


def _env_lines(text: str) -> Iterable[tuple[str, str]]:
    for number, line in enumerate(map(str.strip, re.split(r"\r\n|[\r\n]", text)), 1):
        if line and not line.startswith("#"):
            key, _, value = line.partition("=")
            if not value or "://" in key or not line.isprintable():
                raise Unsupported(f"line {number} is not ID=URI or ID=JSON; export the file again")
            yield key.strip(), re.sub(r"""^(['"])(.*)\1$""", r"\2", value.strip())


def add_variable(plan: Json, key: str, entry: Any) -> str:
    # Any other object with `value` is the variable's own JSON.
    if isinstance(entry, dict) and entry.keys() == {"value", "description"}:
        entry = entry["value"]
    # An export has parsed the JSON values. This is the form in which Airflow stores them.
    text = entry if isinstance(entry, str) else json.dumps(entry, indent=2)
    name = settings.variable_name(key)
    padded, is_sensitive = settings.padded(text), settings.is_sensitive(key, text)
    plan["variables"][name] = {"value": text, "padded": padded, "is_sensitive": is_sensitive}
    if is_sensitive:
        _check_size(padded, SECRET_BYTES_MAX)
        return f"the secret {settings.SECRET_PREFIX}{name}"
    _check_size(json.dumps(text, ensure_ascii=False), VARIABLE_BYTES_MAX)
    return name


def _check_size(text: str, bytes_max: int) -> None:
    if (size := len(text.encode())) > bytes_max:
        raise Unsupported(f"the value takes {size} bytes, and the limit is {bytes_max}; split it")


def _connection(plan: Json, key: str, entry: Any) -> str:
    if isinstance(entry, str):
        entry = json.loads(entry) if entry.startswith("{") else _from_uri(entry)
    if not isinstance(entry, dict) or "conn_type" not in entry:
        raise Unsupported("expected a connection with `conn_type`")
    if unknown := entry.keys() - {*FIELDS, "description", "conn_id"}:
        raise Unsupported(f"unknown field {min(unknown)!r}; use {', '.join(FIELDS)}")
    fields = {name: entry.get(name) for name in FIELDS}
    if isinstance(fields["extra"], dict):
        fields["extra"] = json.dumps(fields["extra"])
    if isinstance(fields["port"], str) and fields["port"].isdecimal():
        fields["port"] = int(fields["port"])
    for field, value in fields.items():
        if value is not None and type(value) is not (int if field == "port" else str):
            raise Unsupported(
                f"`{field}` must be {'an integer' if field == 'port' else 'a string'}"
            )
    name = settings.stored_name(key)
    plan["connections"][name] = settings.stored_connection(fields)
    return name


def _from_uri(uri: str) -> Json:
    """Read `TYPE://[PROTOCOL://][LOGIN[:PASSWORD]@]HOST[:PORT][/SCHEMA][?EXTRA]`."""
    found = re.fullmatch(r"([\w+.-]+)://([^/@?]+://)?([^#]*)", uri)
    if not found:
        raise Unsupported("expected a URI with percent-encoded parts, or a JSON object")
    kind, url = found[1].replace("-", "_"), urlsplit("//" + found[3])
    # An export writes `extra` as a query only if all its values are strings.
    query = dict(parse_qsl(url.query, keep_blank_values=True))
    return {
        "conn_type": "postgres" if kind == "postgresql" else kind,
        "host": (found[2] or "") + settings.host_of(url) or None,
        "schema": unquote(url.path[1:]) or None,
        "login": unquote(url.username or "") or None,
        "password": url.password and unquote(url.password),
        "port": url.port,
        "extra": query.get("__extra__", query or None),
    }


def _pool(plan: Json, key: str, entry: Any) -> str:
    slots = entry.get("slots") if isinstance(entry, dict) else None
    if type(slots) is not int or not -1 <= slots <= POOL_SLOTS_MAX:
        raise Unsupported(f"expected a pool with `slots` from 0 to {POOL_SLOTS_MAX}, or -1")
    name = settings.stored_name(key)
    plan["pools"][name] = POOL_SLOTS_MAX if slots == -1 else slots
    return name


if __name__ == "__main__":
    main()
