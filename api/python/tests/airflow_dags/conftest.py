"""Fixtures: the Airflow versions, and one server with a namespace for each test."""

from __future__ import annotations

import functools
import os
import subprocess
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from cluster import BINARY, Node, started

from .harness import Airflow, Quorate

VARIABLES = {
    "newest": "QUORATE_TEST_AIRFLOW",
    "middle": "QUORATE_TEST_AIRFLOW_MIDDLE",
    "oldest": "QUORATE_TEST_AIRFLOW_OLDEST",
}
Find = Callable[[str], Airflow]


@pytest.fixture(scope="session")
def find_airflow(tmp_path_factory: pytest.TempPathFactory) -> Find:
    @functools.cache
    def find(which: str) -> Airflow:
        python = Path(os.environ.get(VARIABLES[which], ""))
        if not python.is_file():
            reason = f"set {VARIABLES[which]} to a Python with Airflow; see `.ci/install airflow`"
            if os.environ.get("QUORATE_TESTS_COMPULSORY"):
                pytest.fail(reason)
            pytest.skip(reason)
        return Airflow(python, tmp_path_factory.mktemp(which))

    return find


@pytest.fixture(scope="session", params=["newest", pytest.param("oldest", marks=pytest.mark.long)])
def airflow(request: pytest.FixtureRequest, find_airflow: Find) -> Airflow:
    """The newest version, and with `--long` also the oldest."""
    return find_airflow(request.param)


@pytest.fixture(scope="session", params=["newest", "oldest"])
def each_airflow(request: pytest.FixtureRequest, find_airflow: Find) -> Airflow:
    return find_airflow(request.param)


@pytest.fixture(scope="session")
def newest_airflow(find_airflow: Find) -> Airflow:
    return find_airflow("newest")


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("server")
    subprocess.run([BINARY, "secret", "new-key", folder / "keys"], check=True, capture_output=True)
    flags = ["--no-tokens", f"--secret-keys={folder / 'keys'}"]
    with started(folder / "data", "server", *flags) as node:
        yield node


@pytest.fixture
def quorate(server: Node, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorate]:
    found = Quorate(server.address, f"t{uuid.uuid4().hex[:8]}", tmp_path_factory.mktemp("home"))
    found.cli("namespace", "create", found.namespace)
    yield found
    found.stop()


@pytest.fixture
def data() -> Iterator[Path]:
    """A worker does not use Landlock if its data is under /tmp."""
    with TemporaryDirectory(dir="/var/tmp") as folder:
        yield Path(folder, "node")
