"""A Python workflow does what its code says, or the CLI says why it cannot."""

from __future__ import annotations

import os
import pty
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from cluster import BINARY
from project import FILE, Project, tool

from quorate import testing


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


def findings(project: Project, code: int) -> list[list[tuple[str, str]]]:
    reports = project.json("validate", ".", code=code)["items"]
    return [[(it["severity"], it["message"]) for it in one["diagnostics"]] for one in reports]


def test_loops_and_factories_make_workflows_with_their_own_values(project: Project) -> None:
    factory = """
        def make(name):
            @task
            def load(): note("made", name)
            @workflow(name=name)
            def flow(): load()
    """
    project.write(factory, "factory.py")
    project.write("""
        import factory
        @task
        def copy(table: str): note("copy", table)
        for table in {"a", "b", "c"}:
            @task
            def check(): note("check", table)
            @workflow(name=f"sync-{table}", order="sequential")
            def sync():
                copy(table)
                check()
        for table in "xy":
            factory.make(table)
    """)
    assert findings(project, 0) == [[]] * 5
    assert f"select one as {FILE}:NAME" in project.cli("run", FILE, code=2)
    for name in ("sync-a", "sync-c", "x"):
        project.cli("run", f"{FILE}:{name}")
    assert project.notes() == [
        "'check' 'a'",
        "'check' 'c'",
        "'copy' 'a'",
        "'copy' 'c'",
        "'made' 'x'",
    ]


def test_nothing_of_this_machine_is_stored_by_accident(project: Project) -> None:
    project.add("far.py", "import datetime as d\nread = d.datetime.now\nDAY = str(read().date())")
    project.env |= {"API_TOKEN": "laptop", "REGION": "eu", "DB": "postgres://u:hush@h/d"}
    clock, secret = ("error", "the clock or on chance"), ("error", "looks like a secret")
    cases = {
        "far.DAY": clock,
        "time.strftime('%Y')": clock,
        "os.popen('date +%F').read()": clock,
        "str(date.today().weekday() == 2)": clock,
        "random.choice('ab')": clock,
        "os.getenv('API_TOKEN')[:4]": secret,
        "dict(os.environ)['DB']": secret,
        "os.environ.get('OTHER_TOKEN', '')": ("error", "tasks get an empty value"),
        "os.environ['REGION']": ("error", "variable REGION"),
        "at_deploy(far.DAY) + at_deploy(os.environ['API_TOKEN'])": None,
        "str(time.time() > 0 and 'API_TOKEN' in os.environ)": None,
    }
    for number, value in enumerate(cases):
        source = f"""
            import far, random, time
            from quorate import at_deploy
            @task
            def show(text: str): pass
            @workflow
            def flow{number}(): show({value})
        """
        project.write(source, f"{number:02}.quorate.py")
    for found, (value, expected) in zip(findings(project, 1), cases.items(), strict=True):
        assert [(it[0], expected[1] in it[1]) for it in found if expected] == [
            (it[0], True) for it in [expected] if it
        ], (value, found)
        assert expected or not found, value


@pytest.mark.parametrize("offset", [-11, 1, 13])
def test_a_branch_on_the_calendar_is_found_at_any_time_of_day(
    project: Project, offset: int
) -> None:
    conditions = [
        *(f"now.weekday() == {day}" for day in range(7)),
        *(f"now.hour // 6 == {quarter}" for quarter in range(4)),
        *(f"now.day == {day}" for day in (1, 15, 31)),
    ]
    for number, condition in enumerate(conditions):
        source = f"""
            import datetime as d
            now = d.datetime.now(d.timezone(d.timedelta(hours={offset})))
            @task
            def show(text: str): pass
            @workflow
            def flow{number}(): show(str({condition}))
        """
        project.write(source, f"{number:02}.quorate.py")
    found = dict(zip(conditions, findings(project, 1), strict=True))
    assert [it for it in conditions if "the clock or on chance" not in str(found[it])] == []


def test_ctrl_c_while_a_file_loads_prints_no_traceback(project: Project) -> None:
    project.write("import signal, time\nnote('loads')\nos.killpg(0, signal.SIGINT)\ntime.sleep(60)")
    done = subprocess.run(
        [BINARY, "validate", FILE],
        cwd=project.folder,
        env=project.env,
        capture_output=True,
        text=True,
        start_new_session=True,
        check=False,
    )
    assert project.notes() == ["'loads'"]
    assert done.returncode != 0 and "Traceback" not in done.stderr, done.stderr


def test_a_worker_has_the_values_of_the_client_or_fails(project: Project) -> None:
    project.env["REGIONS"] = "ap"
    source = """
        from quorate import at_deploy
        for region in %s.split(","):
            @task
            def load() -> dict: return {"zip": "007", "region": region}
            @task
            def say(text: str): note(text)
            @workflow(order="dag", accept_warnings="machine-variable")
            def flow():
                found = load()
                say.options(id="a", when=found["zip"] != "07")(found["region"])
                say.options(id="b", when=found["zip"] == "7")("wrong")
    """
    assert "with the same values" in project.run(source % "os.getenv('REGIONS', 'eu')", code=3)
    project.run(source % "at_deploy(lambda: os.environ['REGIONS'])")
    assert project.notes() == ["'ap'"]


def test_a_file_that_the_top_level_reads_must_be_listed(project: Project) -> None:
    project.add("sql/a.sql", "")
    source = "ALL = os.listdir('sql')\n@task\ndef a(): pass\n@workflow(files=%s)\ndef flow(): a()"
    project.write(source % "[]")
    assert "the top level reads sql" in project.cli("validate", "--strict", FILE, code=1)
    project.write(source % "['sql/*.sql']")
    project.cli("validate", "--strict", FILE)


def test_a_default_that_tasks_would_get_changed_is_refused(project: Project) -> None:
    project.write("""
        import dataclasses
        @dataclasses.dataclass
        class Price:
            cents: int
            def __post_init__(self): self.cents *= 100
        @workflow
        def flow(price: Price = Price(2)): step("a", run="true")
    """)
    assert "would reach tasks as Price(cents=20000)" in project.cli("validate", FILE, code=1)


def test_a_package_arrives_with_its_data_and_its_version(project: Project) -> None:
    project.add("pyproject.toml", '[project]\nname = "my-shop"\nversion = "1.2"\n')
    project.add("src/shop/__init__.py", "import importlib.metadata as m\nV = m.version('my_shop')")
    project.add("src/shop/checks/totals.sql", "")
    project.run("""
        import shop
        @task
        def check(): note(shop.V, os.listdir(shop.__path__[0] + "/checks"))
        @workflow
        def flow(): check()
    """)
    assert project.notes() == ["'1.2' ['totals.sql']"]


def test_the_log_and_the_error_name_the_cause(project: Project) -> None:
    source = """
        @task
        def load():
            import logging
            logging.getLogger("shop").info("loaded 579 rows")
            raise RuntimeError("table is missing\\n  ^")
        @workflow
        def flow(): load()
    """
    shown = project.run(source, code=3)
    assert "loaded 579 rows" in shown and "exit code 1: RuntimeError: table is missing" in shown


def test_breakpoint_gives_a_prompt_in_a_terminal(project: Project) -> None:
    source = """
        @task
        def load(rows: int):
            breakpoint()
            note("after")
        @workflow
        def flow(): load(7)
    """
    assert "needs `quorate run` in a terminal" in project.run(source, code=3)
    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"note(rows)\ncontinue\n")
    done = subprocess.run(
        [BINARY, "run", FILE],
        stdin=terminal,
        capture_output=True,
        check=True,
        cwd=project.folder,
        env=project.env,
        timeout=120,
        text=True,
    )
    assert "(Pdb)" in done.stderr and project.notes() == ["'after'", "7"]


def test_a_test_can_run_the_compiled_graph(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{Path(BINARY).parent}:{Path(sys.executable).parent}:{os.defpath}")
    monkeypatch.setenv("HOME", str(project.folder))
    monkeypatch.setenv("QUORATE_ADDR", "127.0.0.1:0")
    project.write("""
        @task
        def half(n: int | None) -> int: return (n or 1) // 2 + 0 // (n or 0)
        @task
        def say(text: str): note(text, context.date().day)
        @workflow
        def flow(n: int | None = None, sizes: tuple[int, ...] = ()):
            found = half(n)
            say.options(id="big", when=found > 5)("big")
            say.options(hook="failure")("failed")
            return {"half": found}
    """)
    file = project.folder / FILE
    assert testing.run(file, {"n": 4, "sizes": [1]}).outputs == {"half": "2"}
    assert testing.run(file, {"n": None}, date="2026-03-09", check=False).failed_tasks == ["half"]
    assert project.notes() == ["'failed' 9"]


def test_a_copy_loads_the_table_of_a_task(project: Project, tmp_path: Path) -> None:
    project.env["QUORATE_PYTHON"] = tool("QUORATE_TEST_DATA_PYTHON")
    project.run(f"""
        import numpy as np, pandas as pd, polars as pl
        @task
        def frame():
            return pd.DataFrame({{"id": [2**60 + 1], "code": ["007"]}}).set_index("id")
        @task
        def part(n):
            return pl.DataFrame({{"id": [n], "code": ["x"]}})
        @task
        def ratios():
            return pd.Series(pd.arrays.FloatingArray(np.array([np.nan, 0]), np.array([False, True])))
        @task
        def check(values):
            assert values.isna().tolist() == [False, True]
        @workflow
        def main():
            to = {{"connection": "sqlite:{tmp_path}/a.db", "table": "t", "create": True}}
            step("one", copy={{"from": frame(), "to": to}})
            step("many", copy={{"from": part.map([1, 2]), "to": to}})
            check(ratios())
    """)
    with closing(sqlite3.connect(tmp_path / "a.db")) as database:
        rows = database.execute("select id, code from t order by id").fetchall()
    assert rows == [(1, "x"), (2, "x"), (2**60 + 1, "007")]


def test_values_of_data_libraries_arrive_equal(project: Project) -> None:
    project.env["QUORATE_PYTHON"] = tool("QUORATE_TEST_DATA_PYTHON")
    project.run("""
        import numpy as np, pandas as pd, polars as pl, pyarrow as pa, pydantic
        class Summary(pydantic.BaseModel):
            rows: int = pydantic.Field(alias="Rows")
            day: date | None = None
        class Link(pydantic.BaseModel):
            url: pydantic.AnyUrl
        def table():
            at = pd.date_range("2026-03-29", periods=2, tz="Europe/Berlin")
            columns = {"at": at, "tags": [["a"], []], "n": pd.array([2**60, None], "Int64")}
            return pd.DataFrame(columns).astype({"tags": object}).set_axis(["x", "y"])
        def values():
            return [
                table()["n"], pl.DataFrame({"a": [1, None]}), pl.Series("s", [1.5]),
                pa.table({"a": [b"x"]}), pa.record_batch({"a": [1]}), np.eye(2, dtype="f4"),
                table()["at"].iloc[1] + pd.Timedelta(1), pd.NaT, pd.Timedelta(1),
                Summary(Rows=3), Link(url="https://example.com/a"),
            ]
        def awkward():
            times = [datetime.fromisoformat(f"2026-03-30T00:30+0{it}:00") for it in (1, 2)]
            objects = [times, ["a", None], [1, 2.5], [(1,), {"a": pd.NA}], [date.min, None]]
            days = pd.date_range("2026-01-01", periods=2)
            return [
                pd.DataFrame(dict(enumerate(objects)), dtype=object),
                pd.DataFrame([[7, 1]], columns=[False, True], index=[date.min]),
                pd.DataFrame({("a", date.min): pd.cut([1, 5], 2), ("a", 1): [np.ones(2)] * 2}, days),
                pd.cut(pd.Series([1, 5]), 2).value_counts().to_frame(),
                pd.DataFrame({"p": days.to_period(), "s": ["a", None]}, days.to_period()),
                pd.DataFrame(), pd.DataFrame(index=[3]), table().iloc[:0],
            ]
        @task
        def frames() -> list[pd.DataFrame]: return awkward()
        @task
        def compare(frames: list[pd.DataFrame]):
            for found, given in zip(frames, awkward(), strict=True):
                pd.testing.assert_frame_equal(found, given, check_exact=True)
                assert repr(found.to_dict()) == repr(given.to_dict())
        @task
        def frame() -> pd.DataFrame: return table()
        @task
        def total() -> int: return pd.Series([1, 2]).sum()
        @task
        def summary() -> Summary: return Summary(Rows=3)
        @task
        def others(): return [np.bool_(True), *values()]
        @task
        def check(frame: pd.DataFrame, total: int, rows: int, others: list):
            pd.testing.assert_frame_equal(frame, table())
            assert list(map(repr, others[1:])) == list(map(repr, values())), others
            note(frame["tags"].tolist(), total, rows, others[0])
        @workflow
        def flow(): check(frame(), total(), summary().rows, others()), compare(frames())
    """)
    assert project.notes() == ["[['a'], []] 3 3 True"]
