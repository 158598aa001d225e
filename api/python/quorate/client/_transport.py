"""Sends a request to one server after another until one completes it.

Any node answers any request. Every try of a write has the same idempotency key and the same bytes,
so the cluster applies it once.
"""

from __future__ import annotations

import json
import math
import random
import re
import socket
import ssl
import time
import uuid
from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field, replace
from datetime import date
from http.client import HTTPConnection, HTTPException, HTTPResponse
from typing import Any
from urllib.parse import SplitResult, quote, urlencode

from ._errors import ApiError, ClientError, Unavailable
from ._members import SEARCH_AFTER_SECONDS, SEARCH_SECONDS, Members
from ._results import Json
from ._settings import Settings
from ._trust import Trust

ATTEMPT_TOKEN_PREFIX = "qra_"
CONNECT_SECONDS = 3.0
# How long a server may stay silent. It doubles after a timeout, since a request can be slow.
SILENCE_SECONDS = 5.0
BACKOFF_SECONDS_MAX = 1.0
_TRUST_HINT = "check the address, and pass the cluster's CA as ca_cert or ca_fingerprint"


@dataclass(frozen=True)
class Request:
    """A request that can be sent again."""

    method: str
    path: str
    query: Mapping[str, object] = field(default_factory=dict)
    body: bytes | None = None
    media_type: str = "application/json"
    key: str | None = None
    # Seconds for which the server may hold a long poll.
    hold: float = 0
    # The `time.monotonic()` at which the caller stops waiting.
    deadline: float = math.inf
    # The rest of a longer response is not read.
    bytes_max: int | None = None


class _Retry(Exception):
    """A response after which the same request may succeed."""

    def __init__(self, detail: str, code: str | None, seconds: int) -> None:
        super().__init__(detail)
        self.code = code
        self.seconds = seconds


def route(*segments: object) -> str:
    """Build a path below /v1. A name with a slash stays one segment."""
    return "/v1/" + "/".join(quote(str(segment), safe="") for segment in segments)


def encode(value: object) -> bytes:
    """Encode JSON, with dates and times as ISO 8601."""
    return json.dumps(value, default=_iso, allow_nan=False).encode()


def _iso(value: object) -> str:
    if isinstance(value, date):
        return value.isoformat()
    raise TypeError(f"cannot send a {type(value).__name__}; convert it to a JSON value or a date")


def _query_text(value: object) -> object:
    if isinstance(value, bool):
        return json.dumps(value)
    return _iso(value) if isinstance(value, date) else value


def new_key(key: str | None = None) -> str:
    """Check the caller's idempotency key, or generate one."""
    if key is not None and not re.fullmatch(r"[ -~]+", key):
        raise ClientError(f"idempotency key {key!r} must be printable ASCII, and not empty")
    return key or str(uuid.uuid4())


class Transport:
    """Opens a connection for each try, so threads and forked processes can share an instance."""

    def __init__(self, settings: Settings, timeout: float) -> None:
        self._settings = settings
        self._timeout = timeout
        self._preferred = 0
        self._members = Members(settings.urls, settings.members)
        is_encrypted = settings.urls[0].scheme == "https"
        is_task = (settings.token or "").startswith(ATTEMPT_TOKEN_PREFIX)
        self._trust = (
            Trust(settings.ca_cert, settings.ca_fingerprint, is_task) if is_encrypted else None
        )

    def call(self, request: Request) -> Any:
        """Return the JSON of the response, or `None` if it is empty."""
        content = self.send(request)
        try:
            return json.loads(content) if content else None
        except ValueError:
            raise ClientError(f"{request.path} did not return JSON; check the address") from None

    def items(self, path: str, query: Mapping[str, object]) -> Iterator[Json]:
        """Yield the items of every page of a list."""
        page: Json = {"next_page_token": None}
        while "next_page_token" in page:
            paging = {"limit": 1000, "page_token": page["next_page_token"]}
            page = self.call(Request("GET", path, {**query, **paging}))
            yield from page["items"]

    def send(self, request: Request) -> bytes:
        """Return the body of the first successful response."""
        return self.content(request) or b""

    def content(self, request: Request) -> bytes | None:
        """Like `send`, but return `None` for the status 204."""
        deadline = min(time.monotonic() + self._timeout + request.hold, request.deadline)
        urls, first = self._settings.urls, self._preferred
        servers = urls[first:] + urls[:first]
        silence: dict[SplitResult, float] = {}
        reasons: dict[str, Exception] = {}
        backoff, code, may_have_arrived = 0.05, None, False
        search_at = time.monotonic() + SEARCH_AFTER_SECONDS
        while time.monotonic() < deadline:
            pause, detour = backoff * random.uniform(0.5, 1), self._members.detour
            for url in [detour] if detour else servers:
                if (left := deadline - time.monotonic()) <= 0:
                    break
                limit = silence.setdefault(url, min(SILENCE_SECONDS, self._timeout / 2))
                try:
                    content = self._try(url, request, min(left, limit + request.hold))
                except (OSError, HTTPException, _Retry) as error:
                    reasons[url.geturl()] = error
                    may_have_arrived |= not _is_untrusted(error)
                    if isinstance(error, _Retry):
                        code, pause = error.code, max(pause, error.seconds)
                    elif isinstance(error, socket.timeout):
                        silence[url] *= 2
                    # A caller with short deadlines must not start at a silent server every time.
                    self._prefer(url, 1)
                    self._members.detour = None
                else:
                    self._prefer(url, 0)
                    return content
            if reasons and not may_have_arrived:
                raise ClientError(f"{_listed(reasons)}; {_TRUST_HINT}")
            if search_at <= time.monotonic() < deadline:
                if self._members.search(self._connect, deadline):
                    search_at = time.monotonic() + SEARCH_AFTER_SECONDS
                    continue
                search_at = time.monotonic() + SEARCH_SECONDS
            time.sleep(max(0, min(pause, deadline - time.monotonic())))
            backoff = min(2 * backoff, BACKOFF_SECONDS_MAX)
        reason = f"no server completed {request.method} {request.path} ({_listed(reasons)})"
        raise Unavailable(reason, request.key, code)

    def working_settings(self) -> Settings:
        """Return the settings for the CLI. A member comes first if the given addresses fail."""
        if self._members.candidates():
            self.send(Request("GET", "/v1/version"))
        detour = self._members.detour
        return replace(self._settings, urls=[*filter(None, [detour]), *self._settings.urls])

    def _prefer(self, url: SplitResult, step: int) -> None:
        urls = self._settings.urls
        if url in urls:
            self._preferred = (urls.index(url) + step) % len(urls)

    def _connect(self, url: SplitResult, timeout: float) -> HTTPConnection:
        host, port = url.hostname or "", url.port or (443 if self._trust else 80)
        connection = HTTPConnection(host, port, timeout)
        if self._trust:
            connection.sock = self._trust.connect(host, port, timeout)
        else:
            connection.connect()
        return connection

    def _try(self, url: SplitResult, request: Request, timeout: float) -> bytes | None:
        with closing(self._connect(url, min(timeout, CONNECT_SECONDS))) as connection:
            connection.sock.settimeout(timeout)
            target = url.path + self._target(request)
            try:
                connection.request(request.method, target, request.body, self._headers(request))
            except ConnectionError:
                # A server that refuses a large body responds before it has read all of it.
                pass
            with connection.getresponse() as response:
                if response.status >= 300:
                    raise _failure(url, response)
                self._members.learn(response)
                return None if response.status == 204 else response.read(request.bytes_max)

    def _target(self, request: Request) -> str:
        # A server without namespaces refuses the parameter, but would ignore the header.
        namespace = self._settings.namespace
        query = {"namespace": None if namespace == "default" else namespace, **request.query}
        pairs = {name: _query_text(value) for name, value in query.items() if value is not None}
        separator = "&" if "?" in request.path else "?"
        path = quote(request.path, safe="/%?&=:,*")
        return path + separator + urlencode(pairs, doseq=True) if pairs else path

    def _headers(self, request: Request) -> dict[str, str]:
        headers = {"Accept": "application/json", "User-Agent": "quorate-python"}
        if request.body is not None:
            headers["Content-Type"] = request.media_type
        if request.key:
            headers["Idempotency-Key"] = request.key
        if self._settings.token:
            headers["Authorization"] = f"Bearer {self._settings.token}"
        return headers


def _is_untrusted(error: Exception) -> bool:
    is_plaintext = isinstance(error, ssl.SSLError) and error.reason == "WRONG_VERSION_NUMBER"
    return is_plaintext or isinstance(error, ssl.SSLCertVerificationError)


def _listed(reasons: Mapping[str, Exception]) -> str:
    return "; ".join(f"{url}: {error}" for url, error in reasons.items())


def _failure(url: SplitResult, response: HTTPResponse) -> Exception:
    after = response.getheader("Retry-After", "")
    seconds = int(after) if after.isdecimal() else 0
    try:
        problem = json.loads(response.read())
        error, detail, is_retryable = ApiError(problem), problem["detail"], problem["retryable"]
    except (KeyError, TypeError, ValueError):
        # The response is a proxy's. A redirect is not followed, because it could leak the token.
        status = f"HTTP {response.status} {response.reason}"
        if response.status in (408, 429, 502, 503, 504):
            return _Retry(status, None, seconds)
        return ClientError(f"{url.geturl()} responded with {status}; check the address")
    # Repeating a wrong token would prolong the lockout.
    if is_retryable and error.code != "too-many-failures":
        return _Retry(detail, error.code, seconds)
    return error
