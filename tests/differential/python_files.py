"""Python workflows, composed of idioms with random values. A Python file is always edition 2."""

import textwrap
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from random import Random

from case import LEDGER, NAME, ZONE, Case, without_one

HEADER = f"""\
import contextlib, dataclasses, datetime, decimal, enum, os, pathlib, typing
from quorate import context, expr, step, task, workflow

@task
def record(label: str, value):
    with open("{LEDGER}", "a") as ledger:
        ledger.write(f"{{label}} {{value!r}}\\n")

@task
def double(n: int) -> int:
    return 2 * n
"""

# The schedule gives the run a data interval. It is paused, so it starts no run by itself.
WORKFLOW = f"""
@workflow(name="{NAME}", timezone="{ZONE}", schedule={{"cron": "0 6 * * *", "paused": True}})
def main(size: int = 3, code: str = "10", other: str = "9", full: bool = False):
"""

VALUES = [
    ("int", "2**70"),
    ("float", "1.0"),
    ("bool", "False"),
    ("str", "'007'"),
    ("str", "'${{ ds }} \\u65e5\\n'"),
    ("bytes", "b'\\x00\\xff'"),
    ("typing.Optional[int]", "None"),
    ("decimal.Decimal", "decimal.Decimal('1.10')"),
    ("datetime.date", "datetime.date(2024, 2, 29)"),
    ("datetime.datetime", "datetime.datetime(2026, 3, 29, 2, 30)"),
    ("datetime.timedelta", "datetime.timedelta(hours=25)"),
    ("tuple[int, str]", "(1, 'false')"),
    ("dict[str, list[int]]", "{'b': [1], 'a': []}"),
    ("set[int]", "{1, 2}"),
]


def returning(name: str, annotation: str, *lines: str) -> tuple[str, str]:
    """Returns an idiom that records the result of a task with this body."""
    body = textwrap.indent("\n".join(lines), "    ")
    return f"@task\ndef {name}() -> {annotation}:\n{body}", f"record(LABEL, {name}())"


# Code for the top level, and for the workflow function. The words in capitals that `idiom` knows
# are drawn at random.
COMMON = {
    "result": returning("result", "TYPE", "return VALUE"),
    "constant": ("", "record(LABEL, [VALUE, size, code, full])"),
    "async": ("@task\nasync def later():\n    return VALUE", "record(LABEL, later())"),
    "map": ("", "record(LABEL, double.map(list(range(NUMBER))))"),
    "arithmetic": ("", "record(LABEL, (size * NUMBER + 1, code + other, code[:1], code < other))"),
    "f-string": ("", "record(LABEL, f'{context.date():%Y%m}/{size:03d}/{full}')"),
    "condition": ("", "record.options(when=(double(size) > NUMBER * 3) & ~full)(LABEL, 1)"),
    "text-condition": ("", "record.options(when=code COMPARE other)(LABEL, 1)"),
    "literal-condition": ("", "record.options(when=code COMPARE '010')(LABEL, 1)"),
    "loop": ("", "for region in ['eu', 'us'][:NUMBER]:\n    record(LABEL, region)"),
    "hook": ("", "record.options(hook='finally')(LABEL, VALUE)"),
    "step": (
        "",
        (
            "shell = step('shell', env={'V': code + other}, run='echo n=$V >>$QUORATE_OUTPUT')\n"
            "record(LABEL, double(shell.outputs['n']))"
        ),
    ),
    "dataclass": (
        (
            "@dataclasses.dataclass\nclass Row:\n    field: TYPE\n"
            "@task\ndef row() -> Row:\n    return Row(VALUE)"
        ),
        "record(LABEL, row().field)",
    ),
    "enum": ("class Tier(enum.Enum):\n    HOT = '1'", "record(LABEL, Tier.HOT)"),
    "file": (
        (
            "@task\ndef write() -> pathlib.Path:\n    path = pathlib.Path('rows')\n"
            "    path.write_text('NUMBER')\n    return path\n"
            "@task\ndef read(path: pathlib.Path) -> str:\n    return path.read_text()"
        ),
        "record(LABEL, read(write()))",
    ),
    "failure": (
        (
            "@task(retry={'limit': 1, 'delay': '10ms'})\n"
            "def flaky() -> None:\n    assert context.attempt() > NUMBER"
        ),
        "record.options(needs=flaky(), trigger_rule='all_done')(LABEL, 1)",
    ),
    "module": ("import shipped", "record(LABEL, shipped.RATE * NUMBER)"),
    "logical-time": returning("moment", "str", "return context.logical_time().isoformat()"),
    "clock-in-task": returning("is_late", "bool", "return datetime.date.today().year > 2000"),
    "unused-clock": ("STARTED = datetime.datetime.now()", "record(LABEL, NUMBER)"),
}

# A release may refuse, warn about or change these. Each gets its own file, so that it hides no
# other idiom.
SEPARATE = {
    "key-file": (
        "KEY_FILE = os.environ.get('GOOGLE_APPLICATION_CREDENTIALS', 'keys/loader.json')",
        "record(LABEL, KEY_FILE)",
    ),
    "setting": ("SETTING = os.getenv(VARIABLE, '/etc/shop')", "record(LABEL, SETTING)"),
    "group-by-results": (
        (
            "@contextlib.contextmanager\ndef group():\n    results = []\n"
            "    yield results\n    record(LABEL, results)"
        ),
        "with group() as results:\n    results += [double(NUMBER), double(size)]",
    ),
    "group-by-needs": (
        (
            "class Group(list):\n    def __enter__(self):\n        return self\n"
            "    def __exit__(self, *error):\n        record.options(needs=list(self))(LABEL, 1)"
        ),
        "with Group() as members:\n    members.append(double(double(NUMBER)))",
    ),
    "with-open": (
        "",
        "with open('shipped.py') as lines:\n    for line in lines:\n        record(LABEL, line)",
    ),
    "try-lookup": (
        "",
        "try:\n    record(LABEL, {'eu': NUMBER}['eu'])\nexcept KeyError:\n    pass",
    ),
    "registry": ("CALLS = []", "CALLS.append(double(NUMBER))\nrecord(LABEL, CALLS[-1])"),
    "expr": ("", "record(LABEL, expr('ds[:4] + ds[5:7]'))"),
    "interval-length": returning(
        "hours",
        "float",
        "start, end = context.data_interval()",
        "return (end - start).total_seconds() / 3600",
    ),
    "previous-day": returning(
        "previous", "str", "return str(context.logical_time() - datetime.timedelta(days=1))"
    ),
}
IDIOMS_PER_FILE = 5


@dataclass(frozen=True)
class Idiom:
    name: str
    top: str
    body: str


@dataclass(frozen=True)
class PythonFile(Case):
    family = "python"
    file_name = "case.quorate.py"

    idioms: tuple[Idiom, ...]

    def source(self) -> str:
        top = "".join(f"\n{it.top}\n" for it in self.idioms if it.top)
        body = "".join(f"{it.body}\n" for it in self.idioms)
        return HEADER + top + WORKFLOW + textwrap.indent(body, "    ")

    def other_files(self) -> Mapping[str, str]:
        return {"shipped.py": "RATE = 7\n"} if "shipped" in self.source() else {}

    def oldest_release(self) -> str:
        return "0.3.0"

    def traits(self) -> frozenset[str]:
        return frozenset(it.name for it in self.idioms)

    def smaller(self) -> Iterator[Case]:
        yield from (replace(self, idioms=it) for it in without_one(self.idioms) if it)


def idiom(random: Random, name: str) -> Idiom:
    top, body = (COMMON | SEPARATE)[name]
    annotation, value = random.choice(VALUES)
    variables = ["SHOP_HOME", "SSH_PRIVATE_KEY", "PRIVATE_KEY_PATH", "TOKEN_FILE"]
    for word, text in {
        "LABEL": repr(name),
        "TYPE": annotation,
        "VALUE": value,
        "NUMBER": str(random.randint(1, 3)),
        "COMPARE": random.choice(["==", "!=", "<", ">="]),
        "VARIABLE": repr(random.choice(variables)),
    }.items():
        top, body = top.replace(word, text), body.replace(word, text)
    return Idiom(name, top, body)


def generate(random: Random, count: int) -> Iterator[Case]:
    """Yields files in rounds. Each round has every idiom once, and the common ones first."""
    groups: list[list[str]] = []
    while len(groups) < count:
        names = random.sample(list(COMMON), len(COMMON))
        groups += [names[at : at + IDIOMS_PER_FILE] for at in range(0, len(names), IDIOMS_PER_FILE)]
        groups += [[name] for name in random.sample(list(SEPARATE), len(SEPARATE))]
    for group in groups[:count]:
        yield PythonFile(tuple(idiom(random, name) for name in group))
