"""Python workflows on three nodes whose workers do not have the package."""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster import started, until
from project import EXAMPLE, FILE, Project

from quorate.client import Client


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    folder = tmp_path_factory.mktemp("sdk")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder / "venv"], check=True)
    with ExitStack() as stack, pytest.MonkeyPatch.context() as patch:
        patch.setattr("os.defpath", f"{folder}/venv/bin:/usr/bin:/bin")
        nodes: list[str] = []
        for name in "abc":
            flags = ["--no-tokens", f"--label=node={name}", *(f"--join={it}" for it in nodes[:1])]
            nodes.append(stack.enter_context(started(folder / name, "server", *flags)).address)
        patch.undo()
        until(lambda: len(Project(folder, nodes[0]).json("ls", "workers")["items"]) == 3)
        yield ",".join(nodes)


@pytest.fixture
def project(tmp_path: Path, address: str) -> Project:
    return Project(tmp_path, address)


def test_the_example_needs_no_package_on_the_workers(project: Project) -> None:
    project.write("""
        @workflow
        def probe():
            for node in "abc":
                step(node, runs_on={"node": node}, shell="python",
                     run="import importlib.util as u; assert not u.find_spec('quorate')")
    """)
    project.cli("submit", FILE, "--wait")
    project.cli("namespace", "create", "shop")
    project.env["QUORATE_NAMESPACE"] = "shop"
    project.cli("submit", str(EXAMPLE), "--wait", "--logical-time=2026-03-01", "-p", "title=Monday")
    log = project.cli("logs", "@last", "publish")
    assert "Monday sales of 2026-03-01: 6 orders\nBerlin: 3\nLyon: 2\nOsaka: 1" in log


def test_the_same_source_gives_the_same_version(project: Project) -> None:
    source = """
        @task
        def show(value): note(value)
        @workflow
        def stable():
            for name in {"a b", "c", "d", "e"}:
                show({name, "x", "y"})
    """
    project.write(source, f"one/{FILE}")
    shutil.copytree(project.folder / "one", project.folder / "two")
    project.cli("apply", "one")
    project.cli("diff", "two")
    project.cli("apply", f"two/{FILE}")
    assert project.json("get", "workflow/stable")["version"] == 1
    project.write(source.replace("note(value)", "note(value, 2)"), f"two/{FILE}")
    assert FILE in project.cli("diff", f"two/{FILE}", code=1)


def test_prune_keeps_a_workflow_whose_file_was_skipped(project: Project) -> None:
    project.write("note(1)\n@workflow\ndef kept(): step('a', noop=True)", f"repo/.old/{FILE}")
    project.add("repo/other.quorate.yaml", "run: 'true'")
    project.cli("apply", f"repo/.old/{FILE}")
    assert "may define it" in project.cli("apply", "-R", "repo", "--prune", "--yes", code=2)
    # One compilation executes a file twice.
    assert project.notes() == ["1", "1"]


def test_only_an_author_or_a_project_declares_the_edition(project: Project) -> None:
    def declared(keys: str) -> int:
        project.write(f"@workflow({keys})\ndef plain(): step('a', noop=True)")
        project.cli("apply", FILE)
        return int(project.json("get", "workflow/plain")["source"].count("\nedition: 3"))

    assert (declared(""), declared("edition=3")) == (0, 1)
    project.add("quorate.project.yaml", "edition: 3")
    assert (declared(""), declared("edition=3")) == (1, 1)


def test_large_values_and_files_cross_nodes(project: Project) -> None:
    project.write("""
        from pathlib import Path
        @task(runs_on={"node": "a"})
        def split() -> list[tuple[str, Path]]:
            for n in range(12):
                os.makedirs(f"{n}/part/empty")
                Path(f"{n}/part/.n").write_text(str(n))
            return [(f"{n:x}" * 200_000, Path(f"{n}/part")) for n in range(12)]
        @task(runs_on={"node": "b"})
        def move(part: tuple[str, Path]) -> tuple[str, Path]:
            assert len(list(Path("_inputs").rglob(".n"))) == 1, "an item gets only its own files"
            path = part[1].absolute()
            os.chdir("/")
            return part[0], path
        @task(runs_on={"node": "c"})
        def merge(parts: list[tuple[str, Path]]) -> None:
            assert [text for text, _ in parts] == [f"{n:x}" * 200_000 for n in range(12)]
            note([int((path / "empty/../.n").read_text()) for _, path in parts])
        @workflow
        def large(): merge(move.map(move.map(split())))
    """)
    project.cli("submit", FILE, "--wait")
    assert project.notes() == [str(list(range(12)))]


def test_retries_reruns_and_repairs_reuse_typed_results(project: Project) -> None:
    source = """
        @task
        def days() -> list[date]:
            note("days")
            return [context.date(), context.date() + timedelta(1)]
        @task(retry={"limit": 1, "delay": "10ms"})
        def load(day: date) -> tuple[int, int]:
            assert context.attempt() == 2 and (day.day == 1 or os.path.exists(HOME + "/fixed"))
            note("load", day.day)
            return day.month, day.day
        @task
        def rate(name: str) -> int:
            note("rate", name)
            return len(name)
        @task
        def report(loaded: list[tuple[int, int]], rates: list[int]) -> None: note(loaded, rates)
        @workflow(order="dag")
        def mended(): report(load.map(days()), [rate(name) for name in ["a", "bb"]])
    """
    project.write(source)
    project.cli("submit", FILE, "--wait", "--logical-time=2026-03-01", code=3)
    assert project.notes() == ["'days'", "'load' 1", "'rate' 'a'", "'rate' 'bb'"]
    project.add("fixed", "")
    project.cli("retry", "@last", "--wait")
    assert project.notes() == ["'load' 2", "[(3, 1), (3, 2)] [1, 2]"]

    repair = ["repair", "mended", "--from=2026-03-01", "--to=2026-03-01", "--yes", "--wait"]
    project.write(source.replace('["a", "bb"]', '["new", "a", "bb"]'))
    project.cli("apply", FILE)
    project.cli(*repair, "--task=report")
    assert project.notes() == ["'rate' 'new'", "[(3, 1), (3, 2)] [3, 1, 2]"]

    project.write(source.replace("tuple[int, int]", "str").replace("day.month, day.day", "'x'"))
    project.cli("apply", FILE)
    project.cli(*repair, "--task=report", code=3)
    assert project.notes() == []
    project.cli(*repair, "--task=load")
    assert project.notes() == ["'load' 1", "'load' 2", "['x', 'x'] [1, 2]"]


def test_grouped_functions_skip_and_reschedule(project: Project) -> None:
    project.write("""
        @task(id="eu.shops", exit_codes={"reschedule": 98})
        def shops() -> list[str]:
            return [context.saved_state() or context.reschedule("1s", "a\\nb"), "closed"]
        @task(id="eu.visit", exit_codes={"skip": 99})
        def visit(shop: str) -> None:
            note(context.skip() if shop == "closed" else shop)
        @workflow
        def grouped(): visit.map(shops())
    """)
    project.cli("submit", FILE, "--wait")
    assert project.notes() == [ascii("a\nb")]


def test_a_target_and_optional_parameters_reach_the_workflow(
    project: Project, address: str
) -> None:
    project.add("quorate.project.yaml", "targets: {prod: {namespace: live}}")
    project.write("""
        @task
        def show(n: int | None): note(n)
        @workflow
        def optional(n: int | None = 1): show(n)
    """)
    project.cli("namespace", "create", "live")
    project.cli("apply", ".", "--target=prod")
    client = Client(address, namespace="live")
    for value in (5, None):
        client.wait(client.submit("optional", {"n": value}))
    assert project.notes() == ["5", "None"]
    assert len(project.json("ls", "runs", "--target=prod")["items"]) == 2
    assert "has no target test" in project.cli("ls", "runs", "--target=test", code=2)
