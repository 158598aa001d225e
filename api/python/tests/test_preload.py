"""`preload` in workflow files, with the default isolation of `quorate run`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from project import Project


@pytest.fixture
def project(tmp_path: Path) -> Project:
    project = Project(tmp_path)
    project.write("note('import', os.getenv('MODE'), 'SHOP' in list(os.environ))", "heavy.py")
    source = (tmp_path / "heavy.py").read_text()
    project.add("heavy.py", source.replace("from quorate", "# from quorate"))
    return project


def write(project: Project, **keys: object) -> None:
    task = {"id": "load", "shell": "python", "preload": "heavy", **keys}
    workflow = {"files": "heavy.py", "env": {"MODE": "fast"}, "tasks": [task]}
    project.add("flow.yaml", json.dumps(workflow))


def test_items_and_retries_share_an_import_that_sees_only_constants(project: Project) -> None:
    script = (
        "import heavy, os\n"
        "assert os.environ['QUORATE_ATTEMPT'] == '2'\n"
        "heavy.note(os.environ['SHOP'])"
    )
    retry = {"limit": 1, "delay": "10ms"}
    write(project, run=script, for_each=["a", "b"], env={"SHOP": "${{ item }}"}, retry=retry)
    project.cli("run", "flow.yaml")
    assert project.notes() == ["'a'", "'b'", "'import' 'fast' False"]


def test_path_does_not_run_the_bashrc_of_the_worker(project: Project) -> None:
    project.add(".bashrc", "export MODE=slow\n")
    write(project, run="pass", path="/usr/bin")
    project.cli("run", "flow.yaml")
    assert project.notes() == ["'import' 'fast' False"]


def test_a_timeout_stops_a_fork(project: Project) -> None:
    write(project, run="import time; time.sleep(999)", timeout="1s")
    assert "timed out" in project.cli("run", "flow.yaml", code=3)


def test_python_tasks_share_an_import(project: Project) -> None:
    project.run("""
        @task(preload=["heavy"])
        def double(value: int) -> int:
            note(value)
            return 2 * value

        @workflow(files=["heavy.py"])
        def flow():
            double(double(double(1)))
    """)
    assert project.notes() == ["'import' None False", "1", "2", "4"]


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"shell": "bash"}, "only applies to a Python script"),
        ({"shell": ["python3", "-I"]}, "only applies to a Python script"),
        ({"preload": ["scikit-learn"]}, "not the name of a Python module"),
        ({"preload": ["a"] * 33}, "the limit is 32"),
    ],
)
def test_mistakes_are_refused(project: Project, keys: dict[str, object], message: str) -> None:
    write(project, run="pass", **keys)
    assert message in project.cli("validate", "flow.yaml", code=1)
