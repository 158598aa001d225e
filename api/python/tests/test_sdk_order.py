"""Tasks run in the order of their statements, with or without `edition=3`."""

from __future__ import annotations

from pathlib import Path

import pytest
from project import FILE, Project

SOURCE = """
    import time
    @task
    def load() -> None:
        time.sleep(1)
        note("load")
    @task
    def publish() -> None: note("publish")
    @workflow(%s)
    def daily() -> None:
        load()
        publish()
"""


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


@pytest.mark.parametrize("keys", ["", "edition=3"])
def test_a_task_waits_for_the_statement_before_it(project: Project, keys: str) -> None:
    project.write(SOURCE % keys)
    [report] = project.json("validate", "--strict", FILE)["items"]
    assert report["diagnostics"] == []
    project.cli("run", FILE)
    assert (project.folder / "ledger").read_text().split() == ["'load'", "'publish'"]


@pytest.mark.parametrize("decorator", ["workflow", "flow"])
@pytest.mark.parametrize("edition", [1, 2])
def test_an_older_edition_is_refused_with_the_upgrade_step(
    project: Project, decorator: str, edition: int
) -> None:
    project.write(f"""
        from quorate import flow
        @task
        def load(): pass
        @{decorator}(edition={edition})
        def daily(): load()
    """)
    text = project.cli("validate", FILE, code=1)
    assert f"edition {edition} is no longer supported" in text and 'order="dag"' in text
    assert f"@{decorator}(edition={edition})" in text and "preemptible" not in text
