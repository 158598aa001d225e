"""The checks of a Python file accept correct work, and still find the mistakes beside it."""

from __future__ import annotations

from pathlib import Path
from textwrap import indent

import pytest
from project import FILE, Project

HELPERS = """
import inspect
MISSING, REGISTRY = object(), {}
def after(task, first): return task.options(needs=first) if first is not None else task
def listed(value): return value if isinstance(value, (list, tuple)) else [value]
def given(value): return 0 if value is MISSING or inspect.isawaitable(value) else value
def default(value): return 0 if value is None else value
def register(task): REGISTRY.setdefault(task.__name__, task)
"""

SOURCE = """
import contextlib, threading, time
from helpers import *
lock = threading.Lock()
@task
def count(n: int) -> int: return n
@task
def rows() -> list[int]: return [4]
@task
def maybe() -> int | None: return None
@task
def untyped(): return 1
@task
def total(counts: list[int]) -> None: note(sum(counts))
@task
def say(value) -> None: note(value)
@contextlib.contextmanager
def summed(*more):
    results = []
    try:
        yield results
    finally:
        total([*results, *map(count, more)])
@contextlib.contextmanager
def reported():
    yield
    say("done")
@workflow(%s)
def flow(size: int = 5, top: int | None = None):
"""

# Each body has the values that its tasks note.
CORRECT = {
    "with summed() as it:\n  it += [count(1), count(2)]": "3",
    "with summed(4) as it:\n  it.append(count(count(1)))": "5",
    "with contextlib.ExitStack() as s:\n  s.enter_context(summed()).append(count(1))": "1",
    "try: n = count(1)\nfinally: say.options(trigger_rule='all_done')(n)": "1",
    "try: say({}['a'])\nexcept KeyError: say(2)": "2",
    "after(say, untyped())(1)": "1",
    "total(listed(count(1)) + listed(size))": "6",
    "say.options(needs=[*listed(rows())])(1)": "1",
    "say(given(top))": "None",
    "say(0 if type(size) is list else size)": "5",
    "say(os.environ.get('GOOGLE_APPLICATION_CREDENTIALS', 'keys/a.json'))": "'keys/a.json'",
    "say(int(datetime(1970, 1, 2).timestamp()))": "86400",
    "for n in (1, 2):\n  with summed() as it:\n    it.append(count(n))": "1 2",
    "register(say)\nsay(1)\nsay(2)": "1 2",
}

SUSPECT = {
    "try: n = count(1)\nfinally: say(n)": "does not run if",
    "try: say(int('1'))\nexcept Exception: rows()": "cannot catch",
    "try: say(1)\nexcept OSError: rows()": "cannot catch",
    "try: say({'a': 1}['a'])\nexcept KeyError: say(2)": "cannot catch",
    "with open(__file__) as file:\n  say(len(file.name))": "before its tasks run",
    "with lock:\n  say(1)": "before its tasks run",
    "say(default(top))": "cannot use `is`",
    "say(default(maybe()))": "cannot use `is`",
    "say(default(untyped()))": "sees a placeholder",
    "say(listed(rows()))": "cannot test the type",
    "say(datetime.now().timestamp())": "the clock",
}


@pytest.fixture
def project(tmp_path: Path) -> Project:
    project = Project(tmp_path)
    project.add("helpers.py", HELPERS)
    project.env["TZ"] = "UTC"
    return project


def remarks(project: Project, body: str, keys: str = "") -> list[tuple[str, str]]:
    project.write(SOURCE % keys + indent(body, "    "))
    [report] = project.json("validate", FILE, code=None)["items"]
    return [(it["severity"], it["message"]) for it in report["diagnostics"]]


@pytest.mark.parametrize("body", CORRECT)
def test_correct_work_runs_without_a_remark(project: Project, body: str) -> None:
    assert remarks(project, body) == []
    project.cli("run", FILE)
    assert project.notes() == CORRECT[body].split()


def test_an_incomplete_cleanup_is_refused_even_if_order_is_set(project: Project) -> None:
    body = "with summed() as it:\n  it.append(count(1))\n  rows()"
    [(severity, message)] = remarks(project, body, "order='dag'")
    assert severity == "error" and "does not wait for rows" in message


@pytest.mark.parametrize(
    ("body", "part"),
    [
        ("with summed():\n  count(1)", "would not wait for the end"),
        ("try: say(n := count(1))\nfinally: total([n])", "would not wait for `try`"),
    ],
)
def test_a_cleanup_must_wait_for_its_block_in_a_dag(project: Project, body: str, part: str) -> None:
    [(severity, message)] = remarks(project, body, "order='dag'")
    assert severity == "error" and part in message


@pytest.mark.parametrize("body", SUSPECT)
def test_a_similar_mistake_is_reported(project: Project, body: str) -> None:
    [(severity, message)] = remarks(project, body)
    assert severity == "error" and SUSPECT[body] in message


def test_a_lazy_global_of_a_task_is_not_loaded(project: Project) -> None:
    shared = """
        class Lazy:
            @property
            def __class__(self): raise RuntimeError("not configured")
        settings = Lazy()
        @task
        def load(): note(type(settings).__name__)
    """
    project.write(shared, "shared.py")
    project.run("import shared\n@workflow\ndef flow(): shared.load()")
    assert project.notes() == ["'Lazy'"]


def test_a_cleanup_that_a_failure_would_skip_is_refused(project: Project) -> None:
    found = remarks(project, "with summed():\n  count(1)")
    assert found == [("error", "task total does not run if a task in its block fails")]


def test_correct_keys_draw_no_remark(project: Project) -> None:
    assert remarks(project, "with reported():\n  count(1)") == []
    assert remarks(project, "say(1)", "description=time.strftime('Stored in %Y')") == []


@pytest.mark.parametrize(
    ("name", "value", "is_secret"),
    [
        ("GOOGLE_APPLICATION_CREDENTIALS", "/on-workers/Loader-7f3a.json", False),
        ("GOOGLE_APPLICATION_CREDENTIALS", "loader.json", False),
        ("SSH_PRIVATE_KEY", "~/.ssh/id_ed25519", False),
        ("DB_PASSWORD", "/run/secrets/db", False),
        ("PARTITION_KEY", "customer_account_id", False),
        ("GOOGLE_CREDENTIALS", '{"private_key": "made/up.json"}', True),
        ("AWS_SECRET_ACCESS_KEY", "/mAdeUp7K/MDeNG/bPxRf1CY", True),
        ("DB_PASSWORD", "correct-horse-battery", True),
    ],
)
def test_only_a_credential_itself_counts_as_a_secret(
    project: Project, name: str, value: str, is_secret: bool
) -> None:
    project.env[name] = value
    [(_, message)] = remarks(project, f"say(os.environ[{name!r}])")
    assert ("looks like a secret" in message) == is_secret


def test_a_difference_of_wall_times_is_refused(project: Project) -> None:
    source = """
        @task
        def hours():
            start, end = context.data_interval()
            note((end - start) / timedelta(hours=1), (end.timestamp() - start.timestamp()) / 3600)
        @workflow(schedule="0 6 * * *", timezone=%r)
        def flow(): hours()
    """
    assert "`end - start` in task hours" in project.run(source % "Europe/Berlin", code=1)
    accepting = source.replace("%r", "%r, accept_warnings='wall-time-difference'")
    project.run(accepting % "Europe/Berlin", "--logical-time", "2026-03-29T04:00:00Z")
    assert project.notes() == ["24.0 23.0"]
    project.write(source % "Asia/Tokyo")
    assert "wall times" not in project.cli("validate", FILE)
