"""A flow is plain Python: in a unit test, and in a run without a crash."""

# mypy: ignore-errors

from __future__ import annotations

import asyncio
import shutil
import subprocess
import threading
import time
from pathlib import Path

import pytest
from project import FILE, Project, tool

from quorate import flow, task
from quorate._flow import keys, results

QUICKLY = {"limit": 2, "delay": "1ms"}


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


def test_calls_share_objects_and_keep_their_retry() -> None:
    answers, rows = iter([503, 503, 200]), []

    @task(retry=QUICKLY)
    def page(into):
        if next(answers) != 200:
            raise ConnectionError
        into.append(1)
        return into

    @task
    def pages(into):
        return page(into)

    assert flow(lambda: pages(rows))() is rows
    assert rows == [1]


def test_futures_run_side_by_side_and_unread_failures_count() -> None:
    meeting = threading.Barrier(3, timeout=30)
    meet = task(lambda item, extra=0: (meeting.wait(), item + extra)[1])
    divide = task(lambda by: 6 // by)

    @flow
    def together():
        first = divide.submit(2)
        assert isinstance(divide.submit(0).exception(), ZeroDivisionError)
        return meet.map([first, 10, 20], extra=1)

    assert together() == [4, 11, 21]
    with pytest.raises(ZeroDivisionError):
        flow(lambda: divide.submit(0).wait())()


def test_async_calls_are_coroutines() -> None:
    @task
    async def double(number):
        await asyncio.sleep(0)
        return 2 * number

    @flow
    async def gathered():
        return [*await asyncio.gather(double(1), double(2)), await double.submit(3)]

    assert asyncio.run(gathered()) == [2, 4, 6]
    with pytest.raises(RuntimeError, match="never awaits"):
        flow(lambda: double(1).close())()


def test_a_call_refuses_a_key_that_it_would_ignore() -> None:
    slow = task(lambda: 1)
    with pytest.raises(keys.BadKey, match="cannot have `timeout`"):
        flow(lambda: slow.options(timeout="1s")())()


class Declined(Exception):
    def __init__(self, order, code):
        super().__init__(f"{order} was declined")
        self.code = code


def test_recorded_errors_are_rebuilt() -> None:
    for error in Declined("A-1", 402), FileNotFoundError(2, "missing", "a.csv"), KeyError(3):
        rebuilt = results.restore(results.store_error(error, [], 0))[1]
        assert (type(rebuilt), str(rebuilt)) == (type(error), str(error))
        for name in "code", "errno", "filename":
            assert getattr(rebuilt, name, None) == getattr(error, name, None)


def test_everyday_code_runs_and_its_body_only_on_the_worker(project: Project) -> None:
    project.write("""
        from pathlib import Path
        from quorate import flow
        @task
        def save(value): note(value); print("saved")
        @task
        def pair(): return 3, 4
        @flow
        def child(rows: map): save(next(rows))
        @flow
        def main(months: list[int] = [1, 2], full=False, day: date = None, folder="in",
                 order={"b": 1, "a": 2}):
            note("body")
            child(map(abs, [-7]))
            for month in months: save(month)
            if full: save(0)
            save(len(pair()))
            save(str(day or context.date()))
            save(str(Path(folder) / "a.csv"))
            return list(order)
    """)
    project.cli("validate", "--strict", FILE)
    assert project.notes() == []
    log = project.cli("run", FILE, "--logical-time=2026-03-01", "-p", "months=[5]")
    assert project.notes() == ["'2026-03-01'", "'body'", "'in/a.csv'", "2", "5", "7"]
    assert "[save#2] saved" in log
    assert project.json("run", FILE)["outputs"] == {"result": '["b","a"]'}


def test_keys_of_a_process_are_refused_before_any_effect(project: Project) -> None:
    source = """
        from quorate import flow
        @task(pool="db")
        def load(): pass
        def helper(): load()
        @flow
        def main(): note("began"); helper()
    """
    assert "cannot have `pool`" in project.run(source, code=1)
    assert project.notes() == []


def test_a_workflow_calls_flows_and_workflows_like_functions(project: Project) -> None:
    project.run("""
        from quorate import flow
        @task
        def show(*values): note(*values)
        @flow
        def total(months: list[int], extra: int = None) -> int: return sum(months) + (extra or 0)
        @workflow
        def child(text: str): show(text)
        @workflow
        def main(top: int = 2):
            found = total([1, top], 4)
            show(found + 1)
            child.options(when=found > 100)("never")
            child("${{ text }}")
    """)
    assert project.notes() == ["'${{ text }}'", "8"]


def test_a_flow_gives_its_caller_the_same_value(project: Project) -> None:
    project.run("""
        from decimal import Decimal
        from typing import Optional
        from quorate import flow
        @task
        def show(value): note(value)
        @flow
        def totals() -> dict: return {7: Decimal("1.10"), "b": (1,), "a": None}
        @flow
        def maybe(text: str) -> Optional[str]: return None if text == "none" else ""
        @workflow
        def main(): show(totals()); show(maybe("none")); show(maybe("empty"))
    """)
    assert project.notes() == ["''", "None", "{7: Decimal('1.10'), 'b': (1,), 'a': None}"]


def test_a_call_waits_only_for_the_futures_that_its_list_had() -> None:
    @task
    def count(earlier: list[int]) -> int:
        time.sleep(0.01)
        return len(earlier) if earlier and type(earlier[0]) is int else 0

    @flow(max_parallel=2)
    def main() -> list[int]:
        futures: list = []
        for _ in range(6):
            futures.append(count.submit(futures, wait_for=futures))
        return [it.result(timeout=10) for it in futures]

    assert main() == [0, 1, 2, 3, 4, 5]


@pytest.mark.parametrize("key, value", [("retry", 1), ("on_lost", "hold")])
def test_a_generator_refuses_the_keys_that_it_would_ignore(key: str, value: object) -> None:
    @task(**{key: value})
    def rows():
        yield 1

    with pytest.raises(BaseException, match=f"is a generator.*cannot have `{key}`"):
        flow(lambda: list(rows()))()


def test_a_map_refuses_a_second_list_for_a_single_value() -> None:
    @task
    def extract(day: str, variable: str, flags: list[str]) -> str:
        return day + variable

    assert flow(lambda: extract.map(["a"], "b", ["c"]))() == ["ab"]
    with pytest.raises(TypeError, match="`variable` is a str and gets a list"):
        flow(lambda: extract.map(["a"], ["b"], ["c"]))()


def test_ignored_modules_and_globbed_data_are_named_and_src_is_importable(project: Project) -> None:
    subprocess.run(["git", "init", "-q", project.folder], check=True)
    for name in ["data/a.txt", "data/b.csv", "local_settings.py", "src/pkg/job.py"]:
        project.add(name, "X = 1")
    project.add(".gitignore", "*.csv\nlocal_settings.py\nledger\n.cache\n.local\n")
    source = """
        import importlib
        from pathlib import Path
        from quorate import flow
        try: from local_settings import X
        except ImportError: X = 0
        @flow(accept_warnings=%r)
        def main(): note(X, importlib.import_module("pkg.job").X, len(list(Path("data").glob("*"))))
    """
    log = project.run(source % [], code=1)
    assert "uses local_settings.py" in log and "uses data/*" in log
    project.run(source % ["file-left-behind"])
    assert project.notes() == ["0 1 1"]


def test_a_flow_gets_the_project_without_keys_and_ignored_files(project: Project) -> None:
    subprocess.run(["git", "init", "-q", project.folder], check=True)
    kept = ["queries/a.sql", ".streamlit/config.toml"]
    for name in [*kept, ".env", "id_rsa", "big.csv", "env/pyvenv.cfg", "env/lib/a.py"]:
        project.add(name, "x")
    project.add(".gitignore", "big.csv\nledger\n.cache\n.local\n")
    source = """
        from pathlib import Path
        from quorate import flow
        def read(): return open("big.csv"), open(".env"), open("queries/a.sql")
        @flow(accept_warnings=%r)
        def main():
            for file in Path().rglob("*"):
                if file.is_file() and file.parts[0] != "_quorate": note(str(file))
    """
    log = project.run(source % [], code=1)
    project.run(source % ["file-left-behind"])
    assert project.notes() == sorted(map(ascii, [*kept, ".gitignore", FILE]))
    assert (log.count("[file-left-behind]"), log.count("[withheld-file]")) == (1, 1)
    assert "uses big.csv" in log and "uses .env" in log


def test_a_home_folder_is_not_shipped_and_the_used_files_are_named(project: Project) -> None:
    project.add("queries/a.sql", "select 1")
    project.add(".env", "DB_SCHEMA=sales")
    project.write("""
        from pathlib import Path
        @task
        def load():
            from dotenv import load_dotenv
            note(list((Path(__file__).parent / "queries").glob("*.sql")))
        @workflow
        def main(): load()
    """)
    log = project.cli("validate", FILE, code=1)
    assert "uses queries," in log and "uses .env," in log


def test_paths_keep_their_names(project: Project) -> None:
    project.run("""
        from pathlib import Path
        @task
        def shared() -> Path:
            Path(HOME, "shop.db").write_text("old")
            return Path(HOME, "shop.db")
        @task
        def write(text: str) -> Path:
            Path("data").mkdir()
            Path("data/day.csv").write_text(text)
            return Path("data/day.csv")
        @task
        def load(db: Path, files: list[Path]):
            db.write_text("new")
            note(str(files[0]), [it.read_text() for it in files])
        @workflow
        def main(): load(shared(), write.map(["a", "b"]))
    """)
    assert project.notes() == ["'data/day.csv' ['a', 'b']"]
    assert (project.folder / "shop.db").read_text() == "new"


def test_tables_keep_their_column_types(project: Project) -> None:
    project.env["QUORATE_PYTHON"] = tool("QUORATE_TEST_DATA_PYTHON")
    shutil.copy(Path(__file__).with_name("tables.py"), project.folder)
    project.run("""
        @task
        def make(): return __import__("tables").values()
        @task
        def compare(found):
            import tables
            note([it for it, value in tables.values().items() if not tables.same(found[it], value)])
        @workflow
        def main(): compare(make())
    """)
    assert project.notes() == ["[]"]
