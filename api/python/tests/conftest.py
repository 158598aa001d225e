"""The `long` marker, for tests that only `.ci/full` runs, and the gate that limits the load."""

from __future__ import annotations

import pytest
from gate import Gate

# As much as a cluster takes in the Rust tests.
GATE = Gate(2)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--long", action="store_true", help="also run the tests marked as long")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not config.getoption("--long"):
        config.hook.pytest_deselected(items=[it for it in items if it.get_closest_marker("long")])
        items[:] = [it for it in items if not it.get_closest_marker("long")]


# First, so that the servers of fixtures start inside the gate.
@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup() -> None:
    GATE.take_turn()


def pytest_sessionfinish() -> None:
    GATE.release()
