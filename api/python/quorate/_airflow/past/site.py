"""Airflow's REST API: `/api/v2` of Airflow 3, or `/api/v1` of Airflow 2."""

from __future__ import annotations

import base64
import json
import os
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from http.client import HTTPException
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote, urlencode, urlsplit

Json = dict[str, Any]

# What the API puts in place of a sensitive value, or of such a part of JSON.
MASK = "***"
# Starts the id of a run that only tells Airflow what has run in Quorate.
RETURNED = "quorate__"

PAGE_ITEMS = 100
INSTANCES_MAX = 100_000
# Together, these fields tell the items of any list apart.
_IDENTITY = (
    "id",
    "dag_id",
    "dag_run_id",
    "run_id",
    "execution_date",
    "task_id",
    "map_index",
    "key",
)
TIMEOUT_SECONDS = 120
# The pauses before a request is sent again.
PAUSES = (0.5, 3.0)

_LOGIN = "set AIRFLOW_USERNAME and AIRFLOW_PASSWORD, or AIRFLOW_TOKEN, for a user who may read DAGs"


class Failed(Exception):
    def __init__(self, message: str, help: str, status: int = 0) -> None:
        super().__init__(message)
        self.help, self.status, self.is_denied = help, status, status in (401, 403)


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """The credentials must reach only the server that the user named."""

    def redirect_request(self, *_: object, **__: object) -> None:
        return None


def _send(
    url: str, authorization: str | None = None, body: Json | None = None, method: str | None = None
) -> Any:
    headers = {"Accept": "application/json", "Content-Type": "application/json"}
    headers |= {"Authorization": authorization} if authorization else {}
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(url, data, headers, method=method)
    opener, place = urllib.request.build_opener(_NoRedirects), url.partition("?")[0]
    for pause in (*PAUSES, 0):
        try:
            with opener.open(request, timeout=TIMEOUT_SECONDS) as answer:
                return None if answer.status == 204 else json.load(answer)
        except HTTPError as error:
            advice = _LOGIN if error.code in (401, 403) else "see the log of Airflow's web server"
            failure = Failed(f"{place} answered with status {error.code}", advice, error.code)
            if error.code < 500 and error.code != 429:
                break
        except (OSError, HTTPException) as error:
            advice = "check the URL; name a private CA in SSL_CERT_FILE"
            failure = Failed(f"could not read {place}: {getattr(error, 'reason', error)}", advice)
        except ValueError:
            raise Failed(f"{place} did not answer with JSON", "check the URL", 404) from None
        time.sleep(pause)
    raise failure


def _check_whole(route: str, count: int, total: int) -> None:
    if count < total:
        message = f"Airflow listed only {count} of the {total} items of {route}"
        raise Failed(message, "the list may have changed meanwhile, so repeat the command")


def path(*parts: object) -> str:
    return "/".join(quote(str(it), safe="~") for it in parts)


@dataclass
class Site:
    base: str
    authorization: str | None
    is_old: bool

    @classmethod
    def open(cls, url: str, token: str | None) -> Site:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or "@" in parts.netloc:
            raise Failed("--from-url must start with http:// or https://, without a user", _LOGIN)
        root = f"{parts.scheme}://{parts.netloc}{parts.path}".rstrip("/").split("/api/v")[0]
        env, token = os.environ, (token or os.environ.get("AIRFLOW_TOKEN", "")).strip()
        if not token.isprintable() or not token.isascii():
            raise Failed("the token has a character that HTTP does not allow", _LOGIN)
        user = {"username": env.get("AIRFLOW_USERNAME"), "password": env.get("AIRFLOW_PASSWORD")}
        authorization = f"Bearer {token}" if token else None
        try:
            _send(f"{root}/api/v2/version", authorization)
        except Failed as error:
            if error.status == 404:
                if user["username"] and not token:
                    pair = f"{user['username']}:{user['password'] or ''}".encode()
                    authorization = f"Basic {base64.b64encode(pair).decode()}"
                return cls._old(root, authorization)
            if not error.is_denied:
                raise
        if not token:
            try:
                answer = _send(f"{root}/auth/token", body=user if user["username"] else None)
            except Failed as error:
                if not 400 <= error.status < 500:
                    raise
                raise Failed(f"could not sign in to {root}", _LOGIN, 401) from None
            authorization = f"Bearer {answer['access_token']}"
        return cls(f"{root}/api/v2", authorization, is_old=False)

    @classmethod
    def _old(cls, root: str, authorization: str | None) -> Site:
        site = cls(f"{root}/api/v1", authorization, is_old=True)
        try:
            version = site.get("version")["version"]
            site.get("dags", limit=1)
        except Failed as error:
            if error.status == 404:
                raise Failed(f"{root} has no API of Airflow", "name its web server") from None
            error.help += ", and add `basic_auth` to Airflow's [api] auth_backends"
            raise
        # Earlier releases return each XCom as Python would print it.
        if [int(it) for it in version.split(".")[:2]] < [2, 10]:
            raise Failed(f"Airflow {version} cannot export XComs", "upgrade it to 2.10 or 2.11")
        return site

    def get(self, route: str, **query: object) -> Json:
        return dict(
            _send(f"{self.base}/{route}?{urlencode(query, doseq=True)}", self.authorization)
        )

    def change(self, method: str, route: str, body: Json | None = None, harmless: int = 0) -> bool:
        """Return false if Airflow answers with the status `harmless`."""
        try:
            _send(f"{self.base}/{route}", self.authorization, body, method)
        except Failed as error:
            if error.status == harmless != 0:
                return False
            error.help = error.help.replace("may read", "may edit")
            raise
        return True

    def items(self, route: str, key: str, **query: object) -> Iterator[Json]:
        """Yield each item of a list once. Fail at its end if the pages have left one out."""
        offset, seen, totals = 0, set(), []
        while True:
            page = self.get(route, limit=PAGE_ITEMS, offset=offset, **query)
            for item in page[key]:
                if (identity := tuple(map(item.get, _IDENTITY))) not in seen:
                    seen.add(identity)
                    yield item
            offset += len(page[key])
            totals.append(page["total_entries"])
            if not page[key] or offset >= totals[-1]:
                return _check_whole(route, len(seen), min(totals))

    def instances(self, dag: str, run_id: str) -> list[Json]:
        route = path("dags", dag, "dagRuns", run_id, "taskInstances")
        if not self.is_old:
            return list(self.items(route, "task_instances", order_by="id"))
        # Airflow 2 cannot order this list, so its pages overlap. This search has no pages.
        search = {"dag_ids": [dag], "dag_run_ids": [run_id], "page_limit": INSTANCES_MAX}
        found = _send(
            f"{self.base}/dags/~/dagRuns/~/taskInstances/list", self.authorization, search
        )
        _check_whole(route, len(found["task_instances"]), found["total_entries"])
        return list(found["task_instances"])

    def runs(self, dag: str, **query: object) -> Iterator[Json]:
        """Yield a DAG's runs, newest first."""
        order = "-execution_date" if self.is_old else "-run_after"
        return map(
            self._run, self.items(path("dags", dag, "dagRuns"), "dag_runs", order_by=order, **query)
        )

    def run(self, dag: str, run_id: str) -> Json:
        return self._run(self.get(path("dags", dag, "dagRuns", run_id)))

    def _run(self, run: Json) -> Json:
        if not self.is_old:
            return run
        if run["run_type"] == "dataset_triggered":
            dates = dict.fromkeys(("logical_date", "data_interval_start", "data_interval_end"))
            return {**run, **dates, "run_type": "asset_triggered", "run_after": run["logical_date"]}
        is_manual = run["run_type"] == "manual"
        after = run["logical_date"] if is_manual else run["data_interval_end"]
        return {**run, "run_after": after or run["logical_date"]}

    def assets(self) -> Iterator[Json]:
        kind = "datasets" if self.is_old else "assets"
        return ({"name": it["uri"], **it} for it in self.items(kind, kind))

    def events(self, **query: object) -> Iterator[Json]:
        """Yield asset events, newest first."""
        kind = "dataset" if self.is_old else "asset"
        query = {name.replace("asset", kind): value for name, value in query.items()}
        found = self.items(f"{kind}s/events", f"{kind}_events", order_by="-timestamp", **query)
        return map(self._event, found)

    def events_of(self, dag: str, run_id: str) -> list[Json]:
        """Return the events that have started a run."""
        kind = "dataset" if self.is_old else "asset"
        route = path("dags", dag, "dagRuns", run_id, f"upstream{kind.title()}Events")
        return list(map(self._event, self.get(route)[f"{kind}_events"]))

    def queued_assets(self, dag: str) -> set[object]:
        """Return the ids, or the URIs, of the assets that count towards a DAG's next run."""
        route = "datasets/queuedEvent" if self.is_old else "assets/queuedEvents"
        try:
            queued = self.get(f"{path('dags', dag)}/{route}")["queued_events"]
        except Failed as error:
            if error.status != 404:
                raise
            return set()
        return {it.get("asset_id") or it["uri"] for it in queued}

    def _event(self, event: Json) -> Json:
        uri = event.get("dataset_uri")
        return {**event, "name": uri, "uri": uri} if self.is_old else event
