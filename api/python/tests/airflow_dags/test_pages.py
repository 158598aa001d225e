"""The lists of Airflow's REST API are read whole, or not at all."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl, urlsplit

import pytest

from quorate._airflow.past.site import Failed, Site

INSTANCES = [{"task_id": f"load_{at}", "map_index": -1} for at in range(250)]


class Unordered(BaseHTTPRequestHandler):
    """As in Airflow 2 on PostgreSQL, each page comes from another order of the rows."""

    def page(self, offset: int, limit: int) -> None:
        rows = INSTANCES[::-1] if offset else INSTANCES
        self.send_response(200)
        self.end_headers()
        body = {"task_instances": rows[offset:][:limit], "total_entries": len(rows)}
        self.wfile.write(json.dumps(body).encode())

    def do_GET(self) -> None:
        query = dict(parse_qsl(urlsplit(self.path).query))
        self.page(int(query["offset"]), int(query["limit"]))

    def do_POST(self) -> None:
        self.page(0, json.loads(self.rfile.read(int(self.headers["content-length"])))["page_limit"])


@pytest.fixture
def site() -> Iterator[Site]:
    with HTTPServer(("127.0.0.1", 0), Unordered) as server:
        threading.Thread(target=server.serve_forever).start()
        yield Site(f"http://127.0.0.1:{server.server_port}", None, is_old=True)
        server.shutdown()


def test_overlapping_pages_are_refused(site: Site) -> None:
    with pytest.raises(Failed, match="only 150 of the 250 items"):
        list(site.items("any", "task_instances"))


def test_airflow_2_gives_every_task_instance(site: Site) -> None:
    assert site.instances("wide", "run") == INSTANCES
