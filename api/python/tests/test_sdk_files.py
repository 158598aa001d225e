"""Python files in the commands that need no cluster, and in unit tests."""

from __future__ import annotations

import datetime
import shutil
import venv
from pathlib import Path

import pytest
from project import EXAMPLE, FILE, ROOT, Project

import generate
from quorate import context, testing

TASKS = """
@task
def rows() -> int: return 1
@task
def names() -> list[str]: return []
@task
def take(n: int) -> None: pass
@workflow(order="dag")
def flow(top: int | None = None):
    """

# The last line of each body has the mistake, unless another is marked.
MISTAKES = {
    "if rows() > 0: take(1)": "cannot branch on the result of rows",
    "try: bool(top)  # here\n    except Exception: pass": "cannot branch",
    "if top is None: take(1)": "cannot use `is` on parameter `top`",
    "isinstance(top, int)": "cannot test the type",
    "for name in names(): pass": "cannot loop over",
    "take(len(names()))": "cannot compute with",
    "str(rows())": "cannot make a string",
    "names().sort()": "would never run",
    "rows() >> take(1)": "does not order tasks",
    "take(names())": "must be int, but the result of names is list[str]",
    "take.map(names())": "an item of the result of names is str",
    "take.map('abc')": "map needs a list",
    "take('1')": "must be int, but is str",
    "take(rows)": "task rows is not a value",
    "take()": "missing a required argument",
    "take(date.today().day)": "would be computed once",
    "take(expr('secrets.KEY'))": "a secret cannot be an argument",
    "task(lambda: 1)()": "a worker cannot import",
    "take.options(when=rows())(1)": "a condition must be bool",
    "take.options(workdir='/srv')(1)": "absolute `workdir`",
    "step('a', run='true',\n         timeout=5)": "unit",
    "late()\n@task(rety=2)  # here\ndef late(): pass": "rety",
    "late()\n@task  # here\ndef late() -> complex: pass": "complex cannot travel",
    "take(1)\nflow()": "only Quorate calls",
    "take(1)\nrows()": "outside the @workflow function",
    "take(1)\nimport not_installed": "ModuleNotFoundError",
    "take(1)\n@workflow(name='flow')  # here\ndef other(): take(1)": "two workflows named flow",
    "if type(top) is int: take(1)": "cannot test the type",
    "if None is top: take(1)": "cannot use `is`",
    "try: take(1)  # here\n    except Exception: pass": "cannot catch the error of task take",
    "try: take(1)\n    finally: rows()": "would not wait for `try`",
    "take(1)\nBIG = expr('vars.n') > 1": "cannot compute with",
    "rows.options(retry=1)": "task rows is not called",
    "take(1 1)": "SyntaxError",
}


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


def test_mistakes_name_their_line(project: Project) -> None:
    for number, body in enumerate(MISTAKES):
        project.write(TASKS + body, f"{number:02}.quorate.py")
    reports = project.json("validate", ".", code=1)["items"]
    assert len(reports) == len(MISTAKES)
    for report, (body, message) in zip(reports, MISTAKES.items()):
        line = (project.folder / report["file"]).read_text().split("# here")[0].count("\n") + 1
        found = [(it["line"], message in it["message"]) for it in report["diagnostics"]]
        assert found == [(line, True)], (body, report)


def test_other_commands_show_the_python_line(project: Project) -> None:
    project.write(TASKS + "take.options(retry=-1)(1)")
    for command in ("validate", "graph", "run"):
        assert "18 |     take.options(retry=-1)(1)" in project.cli(command, FILE, code=1)
    project.env["QUORATE_PYTHON"] = str(project.folder / "no-python")
    assert "set QUORATE_PYTHON" in project.cli("validate", FILE, code=1)


def test_printing_does_not_break_the_output(project: Project) -> None:
    project.write(TASKS + "print('noise'); take(rows())")
    assert project.json("validate", "--strict", FILE)["items"][0]["tasks"] == 2


def test_fmt_neither_executes_nor_changes_python(project: Project) -> None:
    project.write(TASKS + "note('executed'); take(1)")
    before = (project.folder / FILE).read_text()
    project.cli("fmt", ".", FILE)
    assert ((project.folder / FILE).read_text(), project.notes()) == (before, [])


def test_imported_modules_are_shipped(project: Project) -> None:
    (project.folder / ".git").mkdir()
    project.add("quorate.project.yaml", "variables: {region: eu}")
    project.add("src/shop/prices.py", "from rates import RATE")
    project.add("rates.py", "RATE = 7")
    project.add("flows/ignored.py", "")
    project.add(".gitignore", "ignored.py")
    shared = """
        @task(workdir="work")
        def price(region: str):
            from shop.prices import RATE
            note(region, RATE, os.path.exists("../ignored.py"), __file__ == HOME + "/flows/shared.py")
    """
    project.write(shared, "flows/shared.py")
    source = "import shared\n@workflow\ndef flow(): shared.price(expr('vars.region'))"
    project.write(source, f"flows/{FILE}")
    project.cli("run", f"flows/{FILE}")
    assert project.notes() == ["'eu' 7 False False"]


def test_a_local_run_uses_the_environment_of_the_project(project: Project) -> None:
    venv.create(project.folder / ".venv", symlinks=True)
    [packages] = project.folder.glob(".venv/lib/*/site-packages")
    (packages / "installed.py").write_text("")
    project.run("""
        import installed
        @task
        def where(): note(installed.__file__)
        @workflow
        def flow(): where()
    """)
    assert project.notes() == [repr(str(packages / "installed.py"))]


def test_repeated_calls_are_named_after_their_differences(project: Project) -> None:
    project.write(TASKS + "for it in ('eu', 'us'): take(rows.options(connection=it)())")
    graph = project.cli("graph", FILE, "-o", "dot")
    assert '"rows_eu" -> "take_rows_eu"' in graph and '"rows_us" -> "take_rows_us"' in graph


def test_an_input_path_takes_only_the_index_of_a_loop(project: Project) -> None:
    tasks = "tasks:\n- {id: a, run: touch p0 p1, artifacts: 'p*'}\n"
    tasks += "- {id: b, needs: a, run: echo got p*, inputs: {task: a, path: '%s'}%s}"
    for path, loop, code, expected in [
        ("p${{ index }}", ", for_each: [x, y]", 0, "b.1 | got p1\n"),
        ("p${{ index }}", "", 1, "has no `for_each`"),
        ("${{ item }}${{ index }}", ", for_each: [x]", 1, "no template other than"),
        ("../${{ index }}", ", for_each: [x]", 1, "leaves the task's directory"),
    ]:
        project.add("loop.yaml", tasks % (path, loop))
        assert expected in project.cli("run", "loop.yaml", code=code)


def test_init_writes_a_file_that_runs(project: Project) -> None:
    project.cli("init", "--python", FILE.split(".")[0])
    assert "Hello, Ada!" in project.cli("run", FILE, "-p", "who=Ada")


def test_workflows_in_the_docs_are_valid(project: Project) -> None:
    paths = [ROOT / "README.md", ROOT / "docs/reference/python.md", *ROOT.glob("docs/guides/*.md")]
    pages = [path.read_text() for path in paths]
    blocks = [it.split("```")[0] for page in pages for it in page.split("```python\n")[1:]]
    workflows = [block for block in blocks if "@workflow" in block or "@flow" in block]
    assert len(workflows) >= 10
    # The guide on projects ships these folders of the example.
    for folder in ("data", "scripts"):
        shutil.copytree(ROOT / "examples/project" / folder, project.folder / folder)
    # One at a time, because two pages may use the same workflow name.
    for block in workflows:
        project.add(FILE, block)
        project.cli("validate", "--strict", FILE)


def test_tasks_are_plain_functions(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    sales = testing.load(EXAMPLE)
    assert sales.count.map(sales.shops()) == [3, 2, 1]
    connections = {"my-db": "postgres://etl:p%40ss@db/shop"}
    with testing.task_context("2026-03-01", secrets={"KEY": "k"}, connections=connections):
        sales.sales("Test")
        found = context.connection("my-db")
        assert (found.password, found.port, found.database) == ("p@ss", 5432, "shop")
        assert (context.secret("KEY"), context.date()) == ("k", datetime.date(2026, 3, 1))
    assert Path("report.txt").read_text().startswith("Test sales of 2026-03-01: 6 orders")
    with pytest.raises(LookupError, match="task_context"):
        context.date()


def test_key_types_match_the_schema() -> None:
    assert generate.TARGET.read_text() == generate.generate(), "run api/python/generate.py"
