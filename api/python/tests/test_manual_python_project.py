"""Follows docs/start/python-project.md with the real uv, and a package index on loopback."""

from __future__ import annotations

import re
import sys
import zipfile
from collections.abc import Iterator
from contextlib import ExitStack
from importlib import metadata
from pathlib import Path

import pytest
from cluster import until
from project import ROOT
from reader import TOOLS, Page, Terminal, is_listening, program, require, reserve_address


def write_wheel(folder: Path, name: str, version: str, files: dict[str, bytes]) -> None:
    stem = f"{name.replace('-', '_')}-{version}"
    folder.mkdir(parents=True)
    with zipfile.ZipFile(folder / f"{stem}-py3-none-any.whl", "w") as wheel:
        own = {
            "METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n".encode(),
            "WHEEL": b"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        }
        files = {f"{stem}.dist-info/{path}": data for path, data in own.items()} | files
        record = f"{stem}.dist-info/RECORD"
        files[record] = "".join(f"{path},,\n" for path in [*files, record]).encode()
        for path, data in files.items():
            wheel.writestr(path, data)


def installed(name: str) -> metadata.Distribution | None:
    found = metadata.distributions(name=name, path=[str(TOOLS / "python"), *sys.path])
    return next(iter(found), None)


def publish(index: Path, name: str) -> None:
    """Pack an installed package and its dependencies, so that the test needs no network."""
    folder = index / re.sub(r"[_.]", "-", name.lower())
    if folder.exists():
        return
    package = installed(name)
    if package is None:
        # A dependency on another platform, which uv locks but never installs.
        write_wheel(folder, name, "999", {})
        return
    paths = [path for path in package.files or [] if path.parts[0] != ".."]
    kept = [path for path in paths if path.suffix != ".pyc" and path.name != "RECORD"]
    write_wheel(folder, name, package.version, {str(path): path.read_binary() for path in kept})
    for requirement in package.requires or []:
        if "extra" not in requirement:
            publish(index, re.split(r"[^\w.-]", requirement)[0])


@pytest.fixture
def laptop(tmp_path: Path) -> Iterator[Terminal]:
    with ExitStack() as stack:
        terminal = Terminal(tmp_path / "home", stack, program("uv", "uv/bin"))
        for name in ("python-dateutil", "pytest"):
            require(installed(name), name)
            publish(tmp_path / "index", name)
        source = ROOT / "api/python"
        modules = source.glob("quorate/**/*.py")
        files = {str(path.relative_to(source)): path.read_bytes() for path in modules}
        write_wheel(terminal.home / "wheels", "quorate", "0", files)

        index, server = reserve_address(stack), reserve_address(stack)
        host, port = index.split(":")
        terminal.start(f"python3 -m http.server -b {host} -d ../index {port} &>../index.log")
        until(lambda: is_listening(index))
        settings = terminal.home / ".config/uv/uv.toml"
        settings.parent.mkdir(parents=True)
        settings.write_text(
            f'python-downloads = "never"\n[[index]]\nurl = "http://{index}"\ndefault = true\n'
        )
        terminal.env |= {"QUORATE_LISTEN": server, "QUORATE_ADDR": server}
        yield terminal


def reports(terminal: Terminal, stage: str) -> dict[str, str]:
    """Read the page's dates only, because the schedule may fire during the test."""
    files = (terminal.home / "reports" / stage).glob("2026-01-0[5-7].txt")
    return {file.stem: file.read_text().strip() for file in files}


def test_a_package_reaches_prod_and_its_failed_date_is_repaired(laptop: Terminal) -> None:
    page = Page("start/python-project.md")
    laptop.follow(*page.take("Create the package"), *page.take("Write the workflow"))

    laptop.may_warn = False
    laptop.follow(*page.take("Run it locally"))
    assert reports(laptop, "dev") == {"2026-01-05": "25.00"}
    assert "1 passed" in laptop.follow(*page.take("Test it"))

    server, *deploy = page.take("Deploy to dev and prod")
    laptop.start(*server.commands())
    until(lambda: laptop.succeeds("quorate cluster health"))
    laptop.follow(*deploy)
    assert reports(laptop, "dev") == {"2026-01-05": "25.00", "2026-01-07": "42.00"}
    assert reports(laptop, "prod") == {}
    schedules = laptop.rows("quorate ls schedules --namespace '*'")
    states = {schedule["id"]: schedule["state"] for schedule in schedules}
    assert states == {"sales-dev::daily": "paused", "sales::daily": "active"}

    laptop.follow(*page.take("Backfill past dates"))
    good = {"2026-01-05": "25.00", "2026-01-07": "42.00"}
    assert reports(laptop, "prod") == good
    for block in page.take("Find the failure"):
        output = laptop.follow(block)
        assert "orders.py" in output and "decimal.InvalidOperation" in output

    # A repair that ran the good dates again would write their reports again.
    for day in good:
        (laptop.home / f"reports/prod/{day}.txt").unlink()
    laptop.follow(*page.take("Repair the date"))
    assert reports(laptop, "prod") == {"2026-01-06": "1200.00"}
    [date] = laptop.rows("quorate dates daily --from 2026-01-06 --to 2026-01-06")
    assert date["state"] == "succeeded"
    assert page.unread == []


def test_the_python_workflow_of_the_readme_runs(tmp_path: Path) -> None:
    [source] = [it.text for it in Page("../README.md").unread if it.language == "python"]
    with ExitStack() as stack:
        terminal = Terminal(tmp_path, stack)
        terminal.may_warn = False
        (tmp_path / "count-rows.quorate.py").write_text(source)
        assert "got 7 rows" in terminal.run("quorate run count-rows.quorate.py -p rows=7")
