"""Random flows leave the ledger of plain Python. As workflows, they may get a finding instead."""

from __future__ import annotations

import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from textwrap import indent

import pytest
from project import ROOT, Project

LIBRARY = """
import contextlib, functools
SETTINGS = {"mode": "first"}
@task
def put(label: str, value: object = None) -> int:
    note(label, value, SETTINGS["mode"])
    return len(label)
@task
def fail(label: str) -> int:
    note(label)
    raise ValueError(label)
def is_number(value): return isinstance(value, int)
def or_else(value): return 0 if value is None else value
def guarded(label):
    try: fail(label)
    except ValueError: put(label + " caught")
@contextlib.contextmanager
def staging(label):
    put(label + " open")
    try: yield
    finally: put(label + " close")
def twice(function):
    @functools.wraps(function)
    def both(): function(); function()
    return both
"""

# `BODY` stands for more statements, and `L` for a label that no other statement has.
PLAIN = [
    "put(L)",
    "last = put(L, last)",
    "put(L, f'{last}/{size}')",
    "for item in range(2):\n    put(L + str(item), item)",
    "if len(L) % 2:\nBODY\nelse:\nBODY",
    "def inner(value=last):\n    return put(L, value)\nlast = inner()",
    "@lib.twice\ndef again():\n    put(L)\nagain()",
    "for call in [lambda: put(L, item) for item in 'ab']:\n    call()",
    "with open(os.devnull):\nBODY",
]
DOUBTFUL = [
    "try:\n    fail(L)\nexcept ValueError:\nBODY",
    "try:\n    fail(L)\nexcept ValueError:\n    pass",
    "try:\n    fail(L)\nfinally:\nBODY",
    "with contextlib.suppress(ValueError):\n    fail(L)",
    "with lib.staging(L):\n    fail(L)",
    "lib.guarded(L)",
    "lib.SETTINGS['mode'] = L\nput(L)",
    "if last:\nBODY",
    "put(L, lib.is_number(last))",
    "put(L, lib.or_else(size))",
]


def statements(chance: random.Random, depth: int) -> str:
    lines = []
    for _ in range(chance.randint(1, 2)):
        forms = DOUBTFUL if chance.random() < 0.2 else PLAIN
        form = chance.choice([it for it in forms if depth or "BODY" not in it])
        parts = form.split("BODY")
        text = parts[0].replace("L", repr(f"l{chance.randrange(10**5)}"))
        for part in parts[1:]:
            text += indent(statements(chance, depth - 1), "    ") + part
        lines.append(text)
    return "\n".join(lines)


def program(seed: int, is_flow: bool = False) -> str:
    chance = random.Random(seed)
    order = chance.choice(['order="sequential"'] * 3 + [""])
    head = f"import contextlib, lib\nfrom lib import fail, put\n@workflow({order})\n"
    if is_flow:
        head = head.replace(f"@workflow({order})", "import quorate\n@quorate.flow")
    body = "last = put('start')\n" + statements(chance, 2)
    return f"{head}def flow(size: int | None = None):\n{indent(body, '    ')}\n"


def is_honoured(folder: Path, seed: int) -> bool:
    project, file = Project(folder / str(seed)), "flow.quorate.py"
    project.write(LIBRARY, "lib.py")
    project.write(program(seed))
    ledger = project.folder / "ledger"
    call = f"from quorate.testing import load; load({file!r}).flow()"
    plain = subprocess.run(
        [sys.executable, "-Bc", call],
        env={"PYTHONPATH": str(ROOT / "api/python")},
        cwd=project.folder,
        capture_output=True,
        check=False,
    )
    expected = ledger.read_text()
    ledger.unlink()
    [report] = project.json("validate", file, code=None)["items"]
    if report["diagnostics"]:
        assert all(it["line"] > 8 for it in report["diagnostics"]), (program(seed), report)
        return False
    project.cli("run", file, code=3 if plain.returncode else 0)
    assert ledger.read_text() == expected, program(seed)
    return True


@pytest.mark.parametrize("count", [12, pytest.param(120, marks=pytest.mark.long)])
def test_programs_are_honoured_or_noted(tmp_path: Path, count: int) -> None:
    with ThreadPoolExecutor(2) as pool:
        honoured = list(pool.map(lambda seed: is_honoured(tmp_path, seed), range(count)))
    assert count / 3 < sum(honoured) < count


# With this module in place of the package, the decorators do nothing.
NO_DECORATORS = "context = expr = step = workflow = None\ntask = flow = lambda function: function\n"


def check_flow(folder: Path, seed: int) -> None:
    project, source = Project(folder / str(seed)), program(seed, is_flow=True)
    project.write(LIBRARY, "lib.py")
    project.write(source)
    call = "import runpy; runpy.run_path('flow.quorate.py')['flow']()"
    command, env = [sys.executable, "-Bc", call], {"PYTHONPATH": str(folder)}
    plain = subprocess.run(command, env=env, cwd=project.folder, capture_output=True, check=False)
    ledger = project.folder / "ledger"
    expected = ledger.read_text()
    ledger.unlink()
    log = project.cli("run", "flow.quorate.py", code=3 if plain.returncode else 0)
    assert (ledger.read_text(), "warning" in log) == (expected, False), source


@pytest.mark.parametrize("count", [12, pytest.param(120, marks=pytest.mark.long)])
def test_flows_are_plain_python(tmp_path: Path, count: int) -> None:
    (tmp_path / "quorate.py").write_text(NO_DECORATORS)
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda seed: check_flow(tmp_path, seed), range(count)))
