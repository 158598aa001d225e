"""Selects the cluster as the CLI does: by arguments, then variables, then the saved context."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import SplitResult, urlsplit

from ._errors import ClientError
from ._results import Json

ADDRESS_DEFAULT = "http://127.0.0.1:8780"


@dataclass(frozen=True)
class Known:
    """The id of a cluster, and the advertised addresses of its members."""

    cluster: str
    addresses: list[str]


@dataclass(frozen=True)
class Settings:
    """The addresses, credentials and namespace of a client."""

    urls: list[SplitResult]
    token: str | None = field(repr=False)
    namespace: str | None
    ca_cert: str | None
    ca_fingerprint: str | None
    members: Known | None = None

    def environment(self) -> dict[str, str]:
        """Return the environment in which the CLI has exactly these settings."""
        own = {
            "QUORATE_ADDR": ",".join(url.geturl() for url in self.urls),
            "QUORATE_TOKEN": self.token,
            "QUORATE_NAMESPACE": self.namespace,
            "QUORATE_CA_CERT": self.ca_cert,
            "QUORATE_CA_FINGERPRINT": self.ca_fingerprint,
        }
        return {name: text for name, text in {**os.environ, **own}.items() if text is not None}


def resolve(
    address: str | Sequence[str] | None,
    context: str | None,
    token: str | None,
    namespace: str | None,
    ca: tuple[str | None, str | None],
) -> Settings:
    """Complete the arguments of a client. `ca` is a certificate file and a fingerprint."""
    if address is not None and context is not None:
        raise ClientError("pass either address or context")
    if address is None and context is None:
        address = _variable("ADDR")
    # A context's token must only be sent to that context's addresses.
    saved: Json = {"address": address} if address is not None else _context(context)
    sources = [
        ca,
        (_variable("CA_CERT"), _variable("CA_FINGERPRINT")),
        (saved.get("ca_cert"), saved.get("ca_fingerprint")),
    ]
    ca_cert, ca_fingerprint = next(filter(any, sources), ca)
    if ca_cert and ca_fingerprint:
        raise ClientError("both a CA certificate and a CA fingerprint are set; remove one")
    urls = _urls(saved.get("address", []), has_ca=bool(ca_cert or ca_fingerprint))
    if any(ca) and urls[0].scheme == "http":
        raise ClientError(f"{urls[0].geturl()} is not encrypted; use https:// with a CA")
    return Settings(
        urls,
        _token(_variable("TOKEN") if token is None else token, saved),
        namespace or _variable("NAMESPACE") or saved.get("namespace"),
        ca_cert and os.path.abspath(ca_cert),
        ca_fingerprint,
        _saved_members(saved["address"]) if address is None else None,
    )


def _saved_members(addresses: Sequence[str]) -> Known | None:
    """Read the members that the CLI has learned at the addresses of a context."""
    try:
        state = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state"
        found = json.loads(Path(state, "quorate/members.json").read_bytes())[",".join(addresses)]
        return Known(found["cluster"], list(found["addresses"]))
    except (KeyError, OSError, RuntimeError, TypeError, ValueError):
        return None


def _variable(name: str) -> str | None:
    return os.environ.get(f"QUORATE_{name}") or None


def _urls(addresses: str | Sequence[str], has_ca: bool) -> list[SplitResult]:
    texts = addresses.split(",") if isinstance(addresses, str) else addresses
    texts = [text.strip() for text in texts]
    if not texts:
        raise ClientError("at least one address is required")
    is_encrypted = has_ca or any(text.startswith("https://") for text in texts)
    urls = [parse_url(text, "https" if is_encrypted else "http") for text in texts]
    if len({url.scheme for url in urls}) > 1:
        raise ClientError("cannot mix http and https addresses")
    return urls


def parse_url(text: str, scheme: str) -> SplitResult:
    """Parse an address. `scheme` applies if it has none."""
    if "@" in text:
        raise ClientError("an address must not hold credentials; pass a token")
    invalid = ClientError(f"invalid address {text!r}; write it like https://node-1:8780")
    try:
        url = urlsplit((text if "://" in text else f"{scheme}://{text}").rstrip("/"))
        has_host = url.hostname and url.port != 0
    except ValueError:
        raise invalid from None
    if url.scheme not in ("http", "https") or not has_host or re.search(r"[\s?#]|/v1/*$", text):
        raise invalid
    return url


def _token(token: str | None, saved: Json) -> str | None:
    if token is None and (command := saved.get("credential_command")):
        ran = subprocess.run(command, shell=True, stdout=subprocess.PIPE, text=True, check=False)
        if ran.returncode or not ran.stdout.strip():
            raise ClientError("the context's credential_command did not return a token")
        token = ran.stdout.strip()
    elif token is None:
        token = saved.get("token")
    if token is None:
        return None
    if token.startswith("@"):
        token = read_text(Path(token[1:]))
    if not re.fullmatch(r"[!-~]+", token.strip()):
        raise ClientError("the token is empty or has invalid characters; copy it again")
    return token.strip()


def read_text(path: Path) -> str:
    """Read UTF-8, or UTF-16 with a byte-order mark as PowerShell writes it."""
    try:
        data = path.read_bytes()
        return data.decode("utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig")
    except (OSError, UnicodeError) as error:
        raise ClientError(f"could not read {path}: {error}") from None


def _context(name: str | None) -> Json:
    path = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config", "quorate/config.toml")
    try:
        config = _toml(read_text(path)) if path.exists() else {}
    except ValueError as error:
        raise ClientError(f"invalid {path}: {error}") from None
    if name is None:
        name = _variable("CONTEXT") or config.get("context")
    if name is None:
        return {"address": ADDRESS_DEFAULT}
    contexts = config.get("contexts")
    found = contexts.get(name) if isinstance(contexts, dict) else None
    if not isinstance(found, dict):
        raise ClientError(f"context {name!r} not found; create it with `quorate config set`")
    return found


if sys.version_info >= (3, 11):
    from tomllib import loads as _toml
else:

    def _toml(text: str) -> Json:
        """Parse the part of TOML that the CLI writes, in which every value is also JSON."""
        config: Json = {"contexts": {}}
        table = config
        for number, line in enumerate(map(str.strip, text.split("\n")), 1):
            try:
                if header := re.fullmatch(r'\[contexts\.(?:([\w-]+)|(".*"))\]', line):
                    table = config["contexts"].setdefault(header[1] or json.loads(header[2]), {})
                elif line and not line.startswith("#"):
                    key, value = line.split("=", 1)
                    table[key.strip()] = json.loads(value)
            except ValueError:
                raise ValueError(f"line {number} is wrong, or needs Python 3.11") from None
        return config
