"""Values arrive with the right type and value, or the task fails."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from project import FILE, Project

from quorate import _runtime


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


def test_values_survive_every_route(project: Project) -> None:
    project.run(r"""
        import dataclasses, decimal, enum, typing, uuid, zoneinfo
        class Size(str, enum.Enum):
            BIG = "big"
        class Point(typing.NamedTuple):
            x: int
        @dataclasses.dataclass
        class Price:
            cents: int
            def __post_init__(self):
                self.cents *= 100
        TEXTS = ["", "007", "1.10", "null", "[1]", "${{ ds }} ${% x %}", "a\r\n\0'\"\\", "名😀\x85"]
        VALUES = [
            TEXTS, "\udc80", None, True, 10**30, 1.0, -0.0, float("nan"), b"\xff", (), (1, [2]),
            {"b": 1, "a": 2}, {1: "x", (2, 3): {4}}, {"date": "2026-01-01"}, date(2026, 1, 2),
            datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=zoneinfo.ZoneInfo("Europe/Berlin")),
            timedelta(-1, 2, 3), decimal.Decimal("1.10"), uuid.UUID(int=5), Size.BIG, Point(1),
            Price(3),
        ]
        @task
        def same(value):
            return value
        @task
        def check(route, values, texts=False):
            assert ascii(values) == ascii(TEXTS if texts else VALUES)
            note(route)
        @workflow
        def flow():
            result = same(VALUES)
            check("result", result)
            check("map", same.map(result))
            check("item", same.map([VALUES])[0])
            check("texts", same.map(TEXTS), texts=True)
    """)
    assert project.notes() == ["'item'", "'map'", "'result'", "'texts'"]


def test_small_results_keep_their_type_as_outputs(project: Project) -> None:
    project.run("""
        @task
        def whole(n: int | None) -> int | None: return n
        @task
        def real(n: float) -> float: return n
        @task
        def day() -> date: return date(2026, 2, 3)
        @task
        def show(*values): note(*values)
        @workflow
        def flow():
            show(whole(10**22), whole(None), real(2), real(0.1 + 0.2), real(float("-inf")), day())
    """)
    assert project.notes() == [f"{10**22} None 2.0 {0.1 + 0.2} -inf datetime.date(2026, 2, 3)"]


def test_arguments_become_typed_parameters(project: Project) -> None:
    source = """
        from decimal import Decimal
        from typing import Literal
        @task
        def show(*values): note(*values)
        @workflow(params={"rows": {"min": 1}}, timezone="Asia/Tokyo")
        def flow(code: str, rows=5, rate: float = 1e-7, days: list[date] = [], top: int | None = None,
                 mode: Literal[1, 2] = 1, price=Decimal("1.10"), text="${{ ds }}",
                 day: date = expr("ds")):
            show(code, rows + 1, rate, days, top, mode, price, text, f"{day - timedelta(1):%d.%m}")
    """
    project.run(source, "-p", "code=007", "--logical-time", "2026-03-01T20:00:00Z")
    assert project.notes() == ["'007' 6 1e-07 [] None 1 Decimal('1.10') '${{ ds }}' '01.03'"]
    given = 'code=1.10 rate=2 days=["2026-01-02"] top=0 mode=2 price=3.50 text= day=2026-01-01'
    project.run(source, *(f"--param={it}" for it in given.split()))
    expected = "'1.10' 6 2.0 [datetime.date(2026, 1, 2)] 0 2 Decimal('3.50') '' '31.12'"
    assert project.notes() == [expected]
    for wrong in ("rows=0", "top=many"):
        assert wrong.split("=")[0] in project.run(source, "-p", "code=a", "-p", wrong, code=2)
    assert project.notes() == []


def test_wrong_values_fail_before_the_receiver_runs(project: Project) -> None:
    project.env["TOKEN"] = "correct horse"
    source = """
        import collections, pathlib, sys
        @task
        def text() -> int: return "5"
        @task
        def nested() -> dict[str, list[int]]: return {"a": [1, True]}
        @task
        def untyped(): return "5"
        @task
        def counter(): return collections.Counter("a")
        @task
        def missing(): return pathlib.Path("nowhere")
        @task
        def exits() -> int: sys.exit(0)
        @task(secrets="TOKEN")
        def leaks() -> str: return "x" * 9000 + context.secret("TOKEN")
        @task
        def take(number: int): note(number)
        @task
        def evaluates(): note(f"{expr('ds')}")
        @task
        def anything(value): note(value)
        @workflow(order="dag")
        def flow():
            nested(), leaks(), evaluates()
            anything(step("quiet", run="echo ::output n=1").outputs["typo"])
            anything(text.options(id="off", disabled=True)())
            failed = take.options(id="loop", continue_on_failure=True).map(expr('["x"]'))
            anything(failed), anything(take.map(failed))
            for source in (text, untyped, counter, missing, exits):
                take(source())
            take(step("shell", run="echo ::output n=1.5").outputs["n"])
    """
    output = project.run(source, code=3)
    assert project.notes() == []
    for message in (
        "the result of text must be int, but is str '5'",
        "the result of nested['a'][1] must be int, but is bool True",
        "argument `number` of take_untyped must be int, but is str '5'",
        "collections.Counter cannot travel",
        "tasks.quiet.outputs.typo",
        "nowhere is not a file",
        "the result of exits must be int, but is None",
        "the result contains secret TOKEN",
        "must be int, but is str '1.5'",
    ):
        assert message in output


def test_python_tasks_exchange_values_with_other_kinds(project: Project) -> None:
    database = f"sqlite:{project.folder}/shop.db?mode=rwc"
    project.add("quorate.project.yaml", f'connections: {{my-db: "{database}"}}')
    project.run("""
        import dataclasses
        from pathlib import Path
        @dataclasses.dataclass
        class Row:
            n: int
            day: date
        @task
        def first() -> Row: return Row(20, date(2026, 1, 2))
        @task
        def double(row: Row) -> int: return row.n * 2
        @task
        def write() -> Path:
            Path("a b.txt").write_text("file")
            return Path("a b.txt")
        @task(connections="my-db")
        async def show(file: Path, n: int):
            note(file.read_text(), n, context.connection("my-db").url[:7])
        @workflow
        def flow():
            row = first()
            query = step("a-query", timeout=timedelta(minutes=1), sql={
                "connection": "my-db", "query": "select :n + 1 as n, :day as day",
                "params": {"n": row.n, "day": row.day + timedelta(1)}})
            env = {"F": write(), "L": double.map(query.outputs["rows"]),
                   "T": f"{row.day:%Y%m} {query.outputs['day']}"}
            shell = step("shell", env=env, artifacts="out",
                         run='echo $(cat "$F") "$L" $T > out; echo ::output n=7')
            show(shell.file("out"), shell.outputs["n"])
    """)
    assert project.notes() == [r"'file [42] 202601 2026-01-03\n' 7 'sqlite:'"]


def test_conditions_joins_and_hooks(project: Project) -> None:
    source = """
        @task
        def rows() -> int: return 10
        @task
        def name(text: str) -> str: return text
        @task(trigger_rule="none_failed")
        def join(a: str | None, b: str | None, c: int | None): note(a, b, c)
        @task(trigger_rule="none_failed")
        def strict(a: str): note("ran")
        @task(hook="failure")
        def alarm(state: str, rows: int | None): note(state, rows)
        @workflow(order="dag")
        def flow(dry: bool = False, top: int | None = None):
            n = rows()
            big = name.options(when=(n > 9) & ~dry & (top == None))("big")
            small = name("small")
            step("route", switch=[{"when": n < 9, "then": small}, {"else": step("no", noop=True)}])
            join(big, small, rows.options(id="never", when=dry)())
            strict(small)
            alarm(expr("run.state"), n)
    """
    assert "task name_small has no result" in project.run(source, code=3)
    assert project.notes() == ["'big' None None", "'failed' 10"]


def test_maps_take_any_list(project: Project) -> None:
    project.run("""
        @task
        def lists() -> dict[str, list[int]]: return {"some": [1, 2]}
        @task
        def nothing() -> list[int]: return []
        @task(max_parallel=1)
        def add(n: int, more: int = 0) -> int: return n + more
        @task
        def show(*values): note(*values)
        @workflow
        def flow(given: list[int] = [5]):
            ten = add(10)
            show(add.map(add.map(nothing())), add.map([]), add.map(lists()["some"], more=ten),
                 add.map(given), add.map([ten, 1]), add.map(range(2)))
    """)
    assert project.notes() == ["[] [] [11, 12] [5] [10, 1] [0, 1]"]


def test_a_local_run_reuses_the_results_of_a_map(project: Project) -> None:
    project.run("""
        @task
        def first(n: int) -> tuple[int, str]:
            note("first")
            return n, "x"
        @task
        def second(pair: tuple[int, str]): note(pair, len(os.listdir("_inputs/first")))
        @workflow
        def flow(): second.map(first.map([1, 2]))
    """)
    assert len(project.notes()) == 4
    project.cli("run", FILE, "--only", "second")
    assert project.notes() == ["(1, 'x') 1", "(2, 'x') 1"]


def test_a_task_can_start_python_processes(project: Project) -> None:
    project.run("""
        import multiprocessing
        @task
        def square(n): return n * n
        @task
        def spread():
            with multiprocessing.get_context("spawn").Pool(1) as pool:
                note(pool.map(square, [2, 3]))
        @workflow
        def flow(): spread()
    """)
    assert project.notes() == ["[4, 9]"]


def test_files_that_a_task_leaves_open_are_flushed(project: Project) -> None:
    project.run("""
        LEDGER = open(HOME + "/ledger", "a")
        @task
        def write(): LEDGER.write("buffered")
        @workflow
        def flow(): write()
    """)
    assert project.notes() == ["buffered"]


CACHED = """
    import quorate
    @task
    def look(): note(os.path.exists(quorate.__spec__.cached))
    @workflow
    def flow(): look()
"""


def test_later_attempts_use_cached_bytecode_unless_it_is_damaged(project: Project) -> None:
    project.run(CACHED)
    cached = list(project.folder.glob(".cache/quorate/bytecode/*/*.pyc"))
    project.run(CACHED)
    for file in cached:
        file.write_bytes(b"")
    project.run(CACHED)
    assert cached and project.notes() == ["False", "True", "True"]


def test_plain_data_needs_no_slow_imports(project: Project) -> None:
    # The first attempt on a worker imports the bytecode compiler.
    project.run(CACHED)
    project.run("""
        import atexit, sys
        SLOW = {"json", "re", "typing", "inspect", "enum", "quorate._types", "quorate._values"}
        @task(shell=["python3", "-S"])
        def grow(rows: list[dict[str, int]], n: int) -> list[dict[str, int]]:
            atexit.register(lambda: note(SLOW & set(sys.modules)))
            return [*rows, {"n": n}]
        @workflow
        def flow(n: int = 1): grow(grow([], n), n)
    """)
    assert project.notes() == ["False", "set()", "set()"]


def test_result_is_stored_once_a_full_disk_has_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    output = tmp_path / "output"
    output.symlink_to("/dev/full")
    monkeypatch.setenv("QUORATE_TASK", "count")
    monkeypatch.setenv("QUORATE_OUTPUT", str(output))
    monkeypatch.setattr("time.sleep", lambda _: output.unlink())
    _runtime.store(7, "int")
    assert json.loads(output.read_text()) == {"result": 7}
