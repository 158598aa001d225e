"""A grammar of expressions. Sorts keep most of them meaningful, so that releases give a value."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

# Ends the name of a parameter or variable. A batch replaces it with a suffix for each case,
# because the use of `1.10` in one expression can change its spelling in the whole file.
SUFFIX = "@SUFFIX@"


@dataclass(frozen=True)
class Expression:
    sort: str
    # A name from RULES, or the origin of a leaf.
    operator: str
    # The text, with a `$` for each operand.
    pattern: str
    operands: tuple["Expression", ...] = ()
    # What a leaf needs in the file: a section (`params`, `vars` or `outputs`) and an entry.
    declaration: tuple[str, str] | None = None

    def text(self) -> str:
        first, *rest = self.pattern.split("$")
        texts = (f"({it.text()})" if it.needs_brackets() else it.text() for it in self.operands)
        return first + "".join(text + after for text, after in zip(texts, rest, strict=True))

    def needs_brackets(self) -> bool:
        return bool(self.operands) and not self.pattern.startswith(("$[", "$.", "["))

    def walk(self) -> Iterator["Expression"]:
        """Yields all subexpressions, operands first."""
        for operand in self.operands:
            yield from operand.walk()
        yield self


def parameter(sort: str, name: str, kind: str, default: object) -> Expression:
    keys = {"type": kind, "default": default} | ({"enum": [default, "x"]} if kind == "enum" else {})
    entry = f"{name}{SUFFIX}: {json.dumps(keys)}"
    return Expression(sort, "declared", f"params.{name}{SUFFIX}", (), ("params", entry))


def undeclared(sort: str, section: str, name: str, yaml: str) -> Expression:
    entry = f"{name}{SUFFIX}: {yaml}"
    origin = "variable" if section == "vars" else "undeclared"
    return Expression(sort, origin, f"{section}.{name}{SUFFIX}", (), (section, entry))


def texts(sort: str, **values: str) -> Iterator[Expression]:
    """Yields each text from every origin."""
    for name, value in values.items():
        yield parameter(sort, name, "string", value)
        yield parameter(sort, f"enum_{name}", "enum", value)
        yield undeclared(sort, "params", f"plain_{name}", json.dumps(value))
        yield undeclared(sort, "vars", name, json.dumps(value))
        output = ("outputs", f"{name}={value}")
        yield Expression(sort, "output", f"tasks.up.outputs.{name}", (), output)
        yield Expression(sort, "literal", f"'{value}'")


def typed(sort: str, kind: str, **values: object) -> Iterator[Expression]:
    for name, value in values.items():
        yield parameter(sort, name, kind, value)
        yield undeclared(sort, "params", f"plain_{name}", json.dumps(value))
        yield Expression(sort, "literal", json.dumps(value).replace('"', "'"))


LEAVES = [
    *texts("digits", zero="0", nine="9", ten="10", code="007", release="1.10", ratio="1.1"),
    *texts("digits", minus="-3", month="03", day="20260301"),
    *texts("flag", lower_false="false", lower_true="true", title_false="False"),
    *texts("word", region="eu", empty="", csv="9,10", answer="no", part9="p9", part10="p10"),
    *texts("json", files='["a", "b"]', nothing="[]"),
    *texts("date", first="2026-03-01"),
    *texts("time", utc="2026-03-29T04:00:00Z"),
    *typed("number", "int", int0=0, int2=2, int10=10),
    *typed("number", "float", half=0.5, whole=9.0),
    *typed("bool", "bool", enabled=True, disabled=False),
    *typed("list", "list", names=["us", "eu"], sizes=[10, 9], codes=["10", "9"], no_items=[]),
    *typed("map", "map", limits={"eu": "0", "10": "ten"}),
    undeclared("number", "params", "unquoted_release", "1.10"),
    undeclared("number", "vars", "unquoted_code", "007"),
    undeclared("number", "vars", "count", "9"),
    parameter("date", "start", "date", "2026-03-29"),
    parameter("time", "cutoff", "datetime", "2026-03-29T05:00:00Z"),
    Expression("date", "built-in", "ds"),
    Expression("digits", "built-in", "ds_nodash"),
    Expression("time", "built-in", "run.logical_time"),
    Expression("time", "built-in", "data_interval_end"),
    Expression("word", "built-in", "tasks['up'].state"),
    Expression("number", "built-in", "tasks.up.exit_code"),
]
LEAF_WEIGHTS = {"declared": 2, "output": 2, "literal": 2, "built-in": 6}

# A sort that is listed twice is drawn twice as often.
UNIONS = {
    "text": ["digits", "digits", "digits", "flag", "word", "word", "json", "date"],
    "numeric": ["number", "digits"],
    "moment": ["date", "time"],
    "test": ["bool", "bool", "flag", "digits", "word", "number", "list", "json"],
    "any": ["text", "text", "number", "bool", "list", "time"],
}

ORDER = ["$ < $", "$ <= $", "$ > $", "$ >= $"]
EQUAL = ["$ == $", "$ != $"]

# The sort of the result, the operator, the sorts of the operands, and the spellings.
RULES: list[tuple[str, str, str, list[str]]] = [
    ("digits", "slice", "date", ["$[:4]", "$[5:7]", "$[-2:]"]),
    ("digits", "slice", "digits", ["$[:2]", "$[0]", "$[-1:]"]),
    ("digits", "format-date", "moment", ["$ | date('yyyyMM')", "$ | date('%d')", "$ | date('H')"]),
    ("digits", "edit", "date", ["$ | replace('-', '')", "$ | split('-') | first"]),
    ("digits", "edit", "digits", ["$ | trim", "$ | lower"]),
    ("digits", "string", "numeric", ["$ | string"]),
    ("digits", "format", "number", ["'%02d' | format($)"]),
    ("digits", "add", "digits digits", ["$ + $"]),
    ("digits", "concatenate", "numeric numeric", ["$ ~ $"]),
    ("digits", "default", "digits digits", ["$ | default($)"]),
    ("digits", "if", "digits test digits", ["$ if $ else $"]),
    ("flag", "edit", "flag", ["$ | lower", "$ | trim"]),
    ("flag", "string", "bool", ["$ | string"]),
    ("word", "add", "text text", ["$ + $", "$ + '/' + $"]),
    ("word", "concatenate", "any", ["'--flag=' ~ $"]),
    ("word", "slice", "text", ["$[1:]", "$[:1]", "$[::-1]"]),
    ("word", "edit", "text", ["$ | upper", "$ | title", "$ | replace('0', 'o')"]),
    ("word", "encode", "any", ["$ | json", "$ | shell_quote"]),
    ("word", "if", "text test text", ["$ if $ else $"]),
    ("word", "or", "text text", ["$ or $", "$ | default($, true)"]),
    ("word", "join", "list", ["$ | join(',')"]),
    ("word", "item", "list", ["$ | first", "$ | last", "$[0]"]),
    ("word", "sort", "list", ["$ | max", "$ | min"]),
    ("word", "item", "map", ["$.eu", "$['10']"]),
    ("word", "lookup", "map numeric", ["$[$] | default('missing')"]),
    ("number", "add", "numeric number", ["$ + $"]),
    ("number", "multiply", "numeric", ["$ * 2", "3 * $"]),
    ("number", "arithmetic", "numeric number", ["$ - $", "$ / $", "$ // $", "$ % $"]),
    ("number", "convert", "numeric", ["$ | int", "$ | float"]),
    ("number", "arithmetic", "number", ["$ | abs", "$ | round", "-$", "$ ** 2"]),
    ("number", "length", "text", ["$ | length"]),
    ("number", "length", "list", ["$ | length"]),
    ("number", "sum", "numeric number", ["[$, $] | sum"]),
    ("number", "date-part", "moment", ["$ | weekday", "$ | week", "$ | quarter", "$ | timestamp"]),
    ("bool", "equal", "digits digits", EQUAL),
    ("bool", "equal", "any any", EQUAL),
    ("bool", "equal", "numeric number", EQUAL),
    ("bool", "equal", "flag bool", EQUAL),
    ("bool", "equal", "flag flag", EQUAL),
    ("bool", "equal", "moment moment", EQUAL),
    ("bool", "order", "digits digits", ORDER),
    ("bool", "order", "text text", ORDER),
    ("bool", "order", "numeric number", ORDER),
    ("bool", "order", "moment moment", ORDER),
    ("bool", "order", "moment", ["$ >= '2026-03'", "$ < '2027'"]),
    ("bool", "in", "numeric list", ["$ in $", "$ not in $"]),
    ("bool", "in", "text text", ["$ in $"]),
    ("bool", "in", "text map", ["$ in $"]),
    ("bool", "not", "test", ["not $"]),
    ("bool", "and", "test bool", ["$ and $"]),
    ("bool", "or", "test bool", ["$ or $"]),
    ("bool", "bool", "test", ["$ | bool"]),
    ("bool", "type-test", "any", ["$ is number", "$ is string", "$ is none", "$ is true"]),
    ("bool", "type-test", "numeric", ["$ is even", "$ is odd", "$ is divisibleby(3)"]),
    ("bool", "affix", "text text", ["$ is startingwith($)", "$ is endingwith($)"]),
    ("list", "list", "digits digits", ["[$, $]"]),
    ("list", "list", "text text", ["[$, $]"]),
    ("list", "list", "number number", ["[$, $]"]),
    ("list", "list", "moment moment", ["[$, $]"]),
    ("list", "split", "text", ["$ | split(',') | list", "$ | split('.') | list"]),
    ("list", "parse", "json", ["$ | from_json"]),
    ("list", "sort", "list", ["$ | sort", "$ | sort(reverse=true)", "$ | unique | list"]),
    ("list", "select", "list", ["$ | select | list", "$ | reject('eq', '10') | list"]),
    ("list", "rearrange", "list", ["$ | reverse | list", "$[1:]", "$ | map('trim') | list"]),
    ("date", "shift", "date", ["$ | add_days(-1)", "$ | add_months(11)", "$ | last_day_of_month"]),
    ("date", "format-date", "time", ["$ | date", "$ | date(zone='America/Lima')"]),
    ("date", "slice", "time", ["$[:10]"]),
    ("time", "shift", "time", ["$ | add_hours(-6)", "$ | add_days(-1)", "$ | add_minutes(30)"]),
]

# These operators depend most on the type that text is read as, so they get more turns.
SENSITIVE = {"add", "equal", "order", "in", "sort", "select", "lookup", "if", "not", "and", "or"}
TURNS = RULES + 2 * [rule for rule in RULES if rule[1] in SENSITIVE]


def draw(random: Random, sort: str, depth: int) -> Expression:
    while sort in UNIONS:
        sort = random.choice(UNIONS[sort])
    rules = [rule for rule in RULES if rule[0] == sort]
    if depth > 0 and rules and random.random() < 0.35:
        return expand(random, random.choice(rules), depth)
    leaves = [leaf for leaf in LEAVES if leaf.sort == sort]
    return random.choices(leaves, [LEAF_WEIGHTS.get(leaf.operator, 1) for leaf in leaves])[0]


def expand(random: Random, rule: tuple[str, str, str, list[str]], depth: int) -> Expression:
    sort, operator, sorts, patterns = rule
    operands = tuple(draw(random, operand, depth - 1) for operand in sorts.split())
    return Expression(sort, operator, random.choice(patterns), operands)


def regressions() -> Iterator[Expression]:
    """Yields expressions that a release has broken, so that every seed covers them."""
    leaf = {it.pattern.removesuffix(SUFFIX): it for it in LEAVES}
    parts = tuple(Expression("digits", "slice", it, (leaf["ds"],)) for it in ("$[:4]", "$[5:7]"))
    yield Expression("digits", "add", "$ + $", parts)
    yield Expression("bool", "equal", "$ == $", (leaf["params.release"], leaf["'1.1'"]))
    doubled = Expression("number", "multiply", "$ * 2", (leaf["params.nine"],))
    yield Expression("list", "list", "[$, $]", (doubled, leaf["tasks.up.exit_code"]))
    for value in leaf["params.zero"], leaf["params.lower_false"]:
        flag = Expression("word", "concatenate", "'--flag=' ~ $", (value,))
        yield Expression("word", "if", "$ if $ else $", (flag, value, leaf["''"]))
