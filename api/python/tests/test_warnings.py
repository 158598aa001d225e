"""The names of warnings, and `accept_warnings` in a Python workflow."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from cluster import BINARY
from project import EXAMPLE, FILE, ROOT, Project

from quorate import testing


def test_every_reported_name_is_in_the_catalog() -> None:
    catalog = (ROOT / "api/spec/src/warning.rs").read_text(encoding="utf-8")
    code = "".join(it.read_text("utf-8") for it in (ROOT / "api/python/quorate").rglob("*.py"))
    names = re.findall(r'(?:Finding\(\s*"|"(?=airflow-))([a-z-]+)",', code)
    assert len(names) > 20
    assert [name for name in names if f'"{name}"' not in catalog] == []


def test_workflow_accepts_a_warning_of_the_compiler(tmp_path: Path) -> None:
    project = Project(tmp_path)
    project.add("query.sql", "select 1")
    source = """
        QUERY = open("query.sql").read()
        @task
        def show():
            print(QUERY)
        @workflow(accept_warnings={})
        def flow():
            show()
    """
    project.write(source.format([]))
    assert "[unshipped-top-level-file]" in project.cli("validate", "--strict", FILE, code=1)
    project.write(source.format(["unshipped-toplevel-file"]))
    assert "did you mean" in project.cli("validate", FILE, code=1)
    project.write(source.format(["unshipped-top-level-file"]))
    assert "query.sql" not in project.cli("validate", "--strict", FILE)


def test_example_runs_without_a_remark(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(testing, "find_binary", lambda: str(BINARY))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    log = testing.run(EXAMPLE).log
    assert not re.search("(warning|note): ", log), log
