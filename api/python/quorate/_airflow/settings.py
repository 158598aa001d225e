"""How Airflow's variables and connections are stored in a namespace."""

from __future__ import annotations

import json
import os
import re
import unicodedata
from collections.abc import Iterable
from typing import Any
from urllib.parse import SplitResult, parse_qsl, quote, unquote, urlsplit

from ..client._errors import ClientError
from ..client._results import Json

SECRET_PREFIX = "SECRET_VAR_"
# These variables list the files that tasks have left in each checkout.
FILES_PREFIX = "quorate_files_"
FIELDS = ("conn_type", "host", "schema", "login", "password", "port", "extra")
NAME_LENGTH_MAX = 128

# A secret has at least four bytes, so a shorter value is stored behind this text.
_PADDING = "quorate-padding:"
# Starts the scheme of a connection that no built-in task kind would understand in the same way.
_SCHEME_PREFIX = "airflow+"
# The only key of an `extra` that holds the fields which a URL cannot express.
_EXACT = "__airflow__"
_ESCAPE = r"_x([0-9A-F]{2,6})_"
# Covers the names that Airflow masks, in every spelling.
_SENSITIVE = re.compile(
    "passw|passphrase|secret|token|credential|bearer|authorization|authheader|dsn|prox(y|ies)"
    "|(api|access|private|service)key|keyfile|serviceaccount|connectionstring|webhook"
)
_TYPES = {"postgresql": "postgres", "mariadb": "mysql", "https": "http", "s3": "aws"}


class Unsupported(ClientError):
    """A setting has no equivalent on the other side."""


class Hidden(Exception):
    """A setting exists, but only tasks may read it."""


def _escaped(text: str, unfit: str, length_max: int) -> str:
    # An underscore that could be mistaken for the start of an escape is escaped itself.
    pattern = rf"{unfit}|_(?=x[0-9A-F]{{2,6}}[^0-9A-Za-z])"
    name = re.sub(pattern, lambda found: f"_x{ord(found[0]):02X}_", text)
    if not 0 < len(name) <= length_max:
        raise Unsupported(
            f"the name {text[:250]!r} takes {len(name)} characters when stored; use 1 to {length_max}"
        )
    return name


def _is_native(text: str, punctuation: str) -> bool:
    """Whether a name in another script is valid as it is."""
    word = re.sub(punctuation, "_", text)
    return (
        not text.isascii()
        and word.isidentifier()
        and word.replace("_", "").isalnum()
        and text[0] not in ".-"
        and unicodedata.is_normalized("NFC", text)
        and len(text.encode()) <= NAME_LENGTH_MAX
    )


def stored_name(name: str) -> str:
    """Return the name of a connection or a pool. A valid name stays the same."""
    if _is_native(name, "[.-]"):
        return name
    return _escaped(name, r"^[.-]|[^A-Za-z0-9_.-]", NAME_LENGTH_MAX)


def variable_name(key: str) -> str:
    """Return an identifier for any key: `a.b` becomes `a_x2E_b`."""
    unfit = rf"^[0-9]|^(?={SECRET_PREFIX}).|[^A-Za-z0-9_]"
    return _escaped(key, unfit, NAME_LENGTH_MAX - len(SECRET_PREFIX))


def variable_names(key: str) -> list[str]:
    """Return the names to look up in turn. Only a plain variable can have a name outside ASCII."""
    native = [key] if _is_native(key, "_") else []
    try:
        return [variable_name(key), *native]
    except Unsupported:
        return native


def variable_keys(variables: Iterable[str], secrets: Iterable[str]) -> list[str]:
    """Return Airflow's keys for the names of all variables and secrets."""
    hidden = [
        name.removeprefix(SECRET_PREFIX) for name in secrets if name.startswith(SECRET_PREFIX)
    ]
    names = [*(it for it in variables if not it.startswith(FILES_PREFIX)), *hidden]
    return sorted({re.sub(_ESCAPE, lambda found: chr(int(found[1], 16)), it) for it in names})


def variable_text(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value)


def is_sensitive(key: str, text: str) -> bool:
    """Whether the key or a key in the JSON value suggests a secret, or a URL has a password."""
    keys = [key.lower(), *re.findall(r'"([^"]{1,100})"\s*:', text.lower())]
    own = os.environ.get("AIRFLOW__CORE__SENSITIVE_VAR_CONN_NAMES", "").lower().split(",")
    return (
        any(_SENSITIVE.search(re.sub(r"[-_. ]", "", one)) for one in keys)
        or any(word in one for word in filter(None, map(str.strip, own)) for one in keys)
        or bool(re.search(r"://[^/\s:@]*:[^/\s@]+@", text))
    )


def padded(text: str) -> str:
    return _PADDING + text if len(text) < 4 or text.startswith(_PADDING) else text


def unpadded(text: str) -> str:
    return text.removeprefix(_PADDING)


def host_of(url: SplitResult) -> str:
    """Like `hostname`, but decoded and with its capitals."""
    return unquote(re.sub(r":\d*$", "", url.netloc.rpartition("@")[2]).strip("[]"))


def stored_connection(fields: Json) -> Json:
    """Return the `url`, `user`, `password` and `extra` that give exactly these fields again."""
    kind, host, schema, login, password, port, extra = (fields[name] for name in FIELDS)
    # Viewers read the URL, and a host with a path or with options may hold a token.
    is_plain = re.fullmatch(r"(https?://)?[\w.-]{1,253}", host or "", re.ASCII)
    is_native = kind in ("postgres", "mysql") and is_plain and extra in (None, "", "{}")
    scheme = kind if is_native else _SCHEME_PREFIX + re.sub(r"[^a-z0-9]", "-", kind or "")
    url = f"{scheme}://{quote(host, safe='') if is_plain else ''}"
    url += f":{port}" if port in range(1, 65536) else ""
    url += f"/{quote(schema, safe='')}" if schema else ""
    if (
        kind == "sqlite"
        and re.fullmatch(r"(/[\w.-]+)+", host or "")
        and not (login or password or extra)
    ):
        url = f"sqlite:{host}"
    stored = {
        "url": url,
        "user": login if login and login.isprintable() and "${{" not in login else None,
        "password": password if password and "\0" not in password else "",
        "extra": extra if extra and _EXACT not in extra else "",
    }
    restored = airflow_connection("", stored)
    exact = {name: fields[name] for name in FIELDS if fields[name] != restored[name]}
    if exact:
        stored["extra"] = json.dumps({_EXACT: {**exact, "extra": extra}}, ensure_ascii=False)
    return stored


def airflow_connection(conn_id: str, stored: Json) -> Json:
    """Return the fields of Airflow's `Connection` for an imported or a native connection."""
    try:
        fields, options = _from_url(stored)
    except Unsupported as error:
        raise Unsupported(f"an Airflow hook cannot use connection {conn_id}: {error}") from None
    text = stored.get("extra") or None
    try:
        extra = json.loads(text or "{}")
    except ValueError:
        extra = None
    fields["extra"] = text
    if isinstance(extra, dict) and _EXACT in extra:
        # A password that was set after the import replaces the imported one.
        fields |= extra[_EXACT] | ({"password": fields["password"]} if fields["password"] else {})
    elif options and isinstance(extra, dict):
        fields["extra"] = json.dumps(options | extra)
    elif options:
        raise Unsupported(f"the extra settings of connection {conn_id} must be a JSON object")
    return {"conn_id": conn_id, **fields}


def _from_url(stored: Json) -> tuple[Json, Json]:
    """Return the fields, and the options that belong in `extra`."""
    scheme, _, rest = stored["url"].partition(":")
    kind = _TYPES.get(scheme) or scheme.removeprefix(_SCHEME_PREFIX).replace("-", "_")
    fields: Json = dict.fromkeys(FIELDS)
    fields.update(conn_type=kind, login=stored.get("user"), password=stored.get("password") or None)
    options = stored.get("options", {})
    if scheme == "jdbc":
        driver = {
            "driver_class": stored.get("driver"),
            "driver_path": ",".join(stored.get("jars", [])),
        }
        return fields | {"host": stored["url"]}, {key: it for key, it in driver.items() if it}
    if scheme == "sqlite":
        path, _, query = rest.removeprefix("//").partition("?")
        return fields | {"host": unquote(path)}, dict(parse_qsl(query))
    if scheme in ("http", "https"):
        return _http(fields | {"host": stored["url"]}, options)
    try:
        url = urlsplit(rest)
        address = {"host": host_of(url) or None, "port": url.port}
    except ValueError:
        raise Unsupported("its URL must have one host and one port") from None
    if scheme == "s3":
        names = {"region": "region_name", "endpoint": "endpoint_url", "ca": "verify"}
        bucket = {"service_config": {"s3": {"bucket_name": address["host"]}}}
        return fields, {names[key]: value for key, value in options.items()} | bucket
    fields |= address | {"schema": unquote(url.path[1:]) or None}
    if scheme == "ssh":
        return _ssh(fields, options)
    return fields, dict(parse_qsl(url.query, keep_blank_values=True))


def _http(fields: Json, options: Json) -> tuple[Json, Json]:
    if "?" in fields["host"]:
        raise Unsupported("its URL has a query; pass the query in the task")
    extra: Json = {}
    if fields["password"] and not fields["login"]:
        prefix = "" if "header" in options else "Bearer "
        extra[options.get("header", "Authorization")] = prefix + fields["password"]
    if options.get("verify") == "false":
        extra["verify"] = False
    elif "ca" in options:
        extra["verify"] = options["ca"]
    if "cert" in options:
        extra["cert"] = [options["cert"], options.get("key", options["cert"])]
    return fields, extra


def _ssh(fields: Json, options: Json) -> tuple[Json, Json]:
    if others := sorted(set(options) - {"known_hosts"}):
        raise Unsupported(f"Airflow has no equivalent of the option {others[0]}; remove it")
    # Airflow accepts any host key by default, which a native connection never does.
    extra: Json = {"no_host_key_check": False}
    if key := re.search(r"^[^#@\s]+\s+(\S+ \S+)", options.get("known_hosts", ""), re.MULTILINE):
        extra["host_key"] = key[1]
    if fields["password"]:
        extra["private_key"] = fields["password"]
    return fields | {"password": None}, extra


class Snapshot:
    """The settings that a client knows while it parses DAG files.

    `variables`, `secrets` and `connections` each map a stored name to the setting, or to `None` if
    the client may not read it.
    """

    def __init__(self, known: Json) -> None:
        self._known = known

    def variable(self, key: str) -> str | None:
        for name in variable_names(key):
            if secret := self._find("secrets", SECRET_PREFIX + name):
                return unpadded(secret["value"])
            if plain := self._find("variables", name):
                return variable_text(plain["value"])
        return None

    def variable_keys(self) -> list[str]:
        return variable_keys(self._known.get("variables", {}), self._known.get("secrets", {}))

    def connection(self, conn_id: str) -> Json | None:
        stored = self._find("connections", stored_name(conn_id))
        return airflow_connection(conn_id, stored) if stored else None

    def connection_ids(self) -> list[str]:
        return variable_keys(self._known.get("connections", {}), [])

    def _find(self, kind: str, name: str) -> Any:
        found = self._known.get(kind, {}).get(name, {})
        if found is None:
            raise Hidden(f"only tasks may read {name}")
        return found
