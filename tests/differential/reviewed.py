"""The reviewed list: every difference from a release that is accepted, and why.

Restoring the old behaviour is the usual answer to a difference. Add an entry only for a result that
no author could have wanted, and keep its condition as narrow as the correction.
"""

import re
from collections import Counter
from collections.abc import Callable
from functools import partial

from grammar import Expression
from judge import NO_VALUE, Difference, Entry, Kind, Verdict

Condition = Callable[[Difference], bool]

NUMBER = r"-?[\d.]+"
FALSE = r"(?i:false)"
BOOLEAN = r"(?i:true|false)"
ZERO_OR_EMPTY = r"-?[0.]+|\[\]"
LIST = r"\[.*\]"
TYPED = f"{NUMBER}|{BOOLEAN}|{LIST}"
TIME = r"\d{4}-?\d\d-?\d\d(T[-+:\dZ]+)?"
TRUTH_TESTS = "if if-place not and or select"
COMPARISONS = "equal order in lookup select sort type-test"


def has_operand(pattern: str) -> Condition:
    """Matches the value of an operand, or a string in it if it is a list."""
    either = rf'{pattern}|\[.*"({pattern})".*\]'
    return lambda found: any(re.fullmatch(either, value) for _, value in found.operands)


def contains(found: Difference, *operators: str) -> bool:
    return any(it.operator in operators for operand, _ in found.operands for it in operand.walk())


def is_untyped(expression: Expression) -> bool:
    """Returns whether it passes on an output or a variable, with no sign that text is meant."""
    if expression.operator in ("output", "variable"):
        return True
    # `x[0]` could also be an item of a list.
    is_slice = expression.operator == "slice" and ":" in expression.pattern
    if is_slice or expression.operator in ("string", "format", "format-date", "concatenate"):
        return False
    return any(map(is_untyped, expression.operands))


def is_ambiguous(found: Difference) -> bool:
    return has_operand(TYPED)(found) and any(is_untyped(it) for it, _ in found.operands)


def is_ambiguous_pair(found: Difference) -> bool:
    """A parameter or a date on either side shows that text is meant."""
    known = ("declared", "undeclared", "built-in")
    others = [operand for operand, _ in found.operands if not is_untyped(operand)]
    return is_ambiguous(found) and not any(
        it.operator in known for other in others if other.sort != "number" for it in other.walk()
    )


def orders_numerals(found: Difference) -> bool:
    """Returns whether the numbers in undeclared text are in another order than its characters."""
    texts = [text for _, value in found.operands for text in re.findall(r'[^][",]+', value)]
    numbers = {it: [float(n) for n in re.findall(r"-?\d+(?:\.\d+)?", it)] for it in texts}
    is_declared = contains(found, "declared", "undeclared") and not contains(
        found, "output", "variable", "format", "format-date", "string", "concatenate"
    )
    return not is_declared and any(a < b and numbers[a] >= numbers[b] for a in texts for b in texts)


def mixes_text_and_scalars(found: Difference) -> bool:
    has_scalar = any(
        operand.sort in ("number", "bool") or re.fullmatch(r"\[[-\d.,]+\]", value)
        for operand, value in found.operands
    )
    return has_scalar and any(it.sort not in ("number", "bool") for it, _ in found.operands)


def compares_times(found: Difference) -> bool:
    return len(re.findall(TIME, " ".join(value for _, value in found.operands))) >= 2


def changed_effects(found: Difference) -> tuple[list[str], list[str]]:
    """Returns the effects that only the release has, and those that only the candidate has."""
    before, after = Counter(found.before.effects), Counter(found.after.effects)
    return list(before - after), list(after - before)


def only_adds_work(found: Difference) -> bool:
    removed, added = changed_effects(found)
    return not removed and all(re.match("(retry|bulk): ledger ", it) for it in added)


def rerun_work(effects: tuple[str, ...] | None) -> set[str]:
    return set(re.findall(r"(?m)^(?:retry|bulk): ledger (loop \S+|\S+)", "\n".join(effects or ())))


def keeps_loop_item(found: Difference) -> bool:
    removed, added = changed_effects(found)
    return all(it.startswith("retry: ledger loop a") for it in removed) and all(
        it.startswith("retry: ledger reads-parameter us") for it in added
    )


def reruns_only_failures(found: Difference) -> bool:
    traits = found.case.traits()
    loop = {"loop flaky"} if "loop" in traits and "from" not in traits else set()
    is_selected = not traits.isdisjoint({"all", "only"})
    return not is_selected and rerun_work(found.after.effects) == {"flaky", "last"} | loop


expression = partial(Entry, family="expressions", since="0.4.0")

CHANGED_VALUES = [
    expression(
        # A script could have expected the `7` that it got for `007`.
        "an unquoted code keeps its spelling",
        Verdict.PUBLISHED,
        since="0.2.0",
        changelog="such as `01234`, `3.10` and `1e3` reach tasks as written",
        traits="undeclared variable",
        condition=lambda found: changed_effects(found) in [(["1.1"], ["1.10"]), (["7"], ["007"])],
    ),
    expression(
        # `--delete=false` was passed on purpose by testing whether the string is empty.
        "the text `false` is false",
        Verdict.PUBLISHED,
        changelog="The text `false` is false in `not`, `and`, `or`, `if` and `bool`.",
        traits=TRUTH_TESTS,
        condition=has_operand(FALSE),
    ),
    expression(
        "the texts `0` and `[]` give way to a typed fallback",
        Verdict.PUBLISHED,
        changelog="#text-that-looks-typed) follows one rule",
        traits="or",
        condition=lambda found: has_operand(ZERO_OR_EMPTY)(found) and mixes_text_and_scalars(found),
    ),
    expression(
        "`bool` reads text",
        Verdict.PUBLISHED,
        changelog="The text `false` is false in `not`, `and`, `or`, `if` and `bool`.",
        traits="bool",
        condition=has_operand(f"{FALSE}|{ZERO_OR_EMPTY}"),
    ),
    expression(
        # Repeating `0` is a way to pad a number.
        "digits are multiplied, not repeated",
        Verdict.PUBLISHED,
        changelog="an output `12` times 2 is 24, not `1212`",
        traits="multiply",
        condition=has_operand(NUMBER),
    ),
    expression(
        # The old answer did not depend on the values.
        "text is converted beside a number or a boolean",
        Verdict.CORRECTED,
        changelog="`in`, subscripts, tests, sorting and arithmetic convert text beside a number",
        traits="equal order in lookup select sort",
        condition=mixes_text_and_scalars,
    ),
    expression(
        # `is number` could have told a number from a string.
        "tests read text",
        Verdict.PUBLISHED,
        changelog="`in`, subscripts, tests, sorting and arithmetic convert text beside a number",
        traits="type-test",
        condition=has_operand(f"{NUMBER}|{BOOLEAN}"),
    ),
    expression(
        "times compare as instants",
        Verdict.CORRECTED,
        changelog="Times compare and sort as instants.",
        traits="equal order sort in",
        condition=compares_times,
    ),
]

refusal = partial(
    expression,
    kind=Kind.REFUSAL,
    changelog="An expression fails if text and numbers would give different answers",
)

REFUSALS = [
    refusal(
        "an output or a variable could be a number or a list",
        Verdict.AMBIGUOUS,
        traits=f"{TRUTH_TESTS} length slice in sort",
        condition=is_ambiguous,
    ),
    refusal(
        "both sides could be numbers or booleans",
        Verdict.AMBIGUOUS,
        traits="add equal",
        condition=is_ambiguous_pair,
    ),
    refusal(
        "undeclared numerals are not ordered as text",
        Verdict.AMBIGUOUS,
        traits="order sort",
        condition=orders_numerals,
    ),
    refusal(
        "a time is not ordered against other text from outside the file",
        Verdict.AMBIGUOUS,
        changelog="A time cannot be compared with a number, or ordered against other text.",
        traits="order sort",
        condition=lambda found: (
            has_operand(TIME)(found) and any(is_untyped(operand) for operand, _ in found.operands)
        ),
    ),
    refusal(
        # The old answer did not depend on the values.
        "a time is not compared with a number",
        Verdict.CORRECTED,
        changelog="A time cannot be compared with a number, or ordered against other text.",
        traits="equal order in",
        condition=lambda found: (
            has_operand(r"\d{4}-\d\d-\d\d.*")(found) and mixes_text_and_scalars(found)
        ),
    ),
    refusal(
        "`no` is not true",
        Verdict.CORRECTED,
        changelog="`bool` refuses words such as `no`",
        traits="bool",
        condition=has_operand("(?i:no?)"),
    ),
    refusal(
        "the text `false` selects a branch that has no value",
        Verdict.PUBLISHED,
        changelog="The text `false` is false in `not`, `and`, `or`, `if` and `bool`.",
        traits="if or",
        condition=lambda found: has_operand(FALSE)(found) and has_operand(NO_VALUE)(found),
    ),
]

# Each of these also needs an entry in CHANGED_VALUES. Upgrading lists the same gaps.
unnamed = partial(
    expression,
    verdict=Verdict.PUBLISHED,
    kind=Kind.UNNAMED,
    changelog="#text-that-looks-typed) follows one rule",
)

WITHOUT_NOTE = [
    unnamed("no note for `bool`, which the note itself recommends", traits="bool"),
    unnamed(
        "no note if only some outputs or logical dates show the change",
        traits=COMPARISONS,
        condition=lambda found: contains(found, "output", "built-in"),
    ),
    unnamed(
        "no note if an output must be a time or JSON, which no sample is",
        traits=f"{TRUTH_TESTS} multiply",
        condition=lambda found: any(
            it.operator == "output" and it.sort in ("date", "time", "json")
            for operand, _ in found.operands
            for it in operand.walk()
        ),
    ),
    unnamed(
        "no note for a comparison with the result of another comparison",
        traits="equal order",
        condition=lambda found: contains(found, "equal", "order"),
    ),
]

CHANGED_INPUTS = "parameter-changed variable-changed environment-changed"

OTHERS = [
    Entry(
        "a list in `IN` is expanded",
        Verdict.CORRECTED,
        since="0.3.0",
        changelog="A list in SQL's `IN (:name)` was bound as one string",
        family="sql",
        traits="in-list not-in-list",
    ),
    Entry(
        "the difference of two times is wall time",
        Verdict.PUBLISHED,
        since="0.4.0",
        changelog="the difference of two times of a run is wall time",
        family="python",
        traits="interval-length",
        condition=lambda found: "wall-time-difference" in found.after.remarks,
    ),
    Entry(
        # The old result was right for an author who meant 24 hours.
        "a `timedelta` follows the wall clock",
        Verdict.PUBLISHED,
        since="0.4.0",
        changelog="Python tasks get the workflow's time zone, not a fixed offset.",
        family="python",
        traits="previous-day",
    ),
    Entry(
        # Older releases documented that such a result is kept.
        "a retry repeats a success whose values changed",
        Verdict.PUBLISHED,
        since="0.4.0",
        changelog="`retry -p` used to keep such a result.",
        family="retries",
        traits=CHANGED_INPUTS,
        condition=only_adds_work,
    ),
    Entry(
        "`retry -p` keeps the successful items of a loop that does not read the parameter",
        Verdict.CORRECTED,
        since="0.4.0",
        changelog="`retry -p` no longer repeats the successful items of a loop",
        family="retries",
        traits="parameter-changed other-parameter-changed",
        condition=keeps_loop_item,
    ),
    Entry(
        "a retry is refused if it would repeat an at-most-once task",
        Verdict.AMBIGUOUS,
        since="0.4.0",
        changelog="The rerun is refused if that task has `on_lost: fail` or `hold`.",
        family="retries",
        traits="environment-changed",
        condition=lambda found: (
            "at-most-once" in found.case.traits() and not rerun_work(found.after.effects)
        ),
    ),
    Entry(
        "a variable that is added to an environment repeats no success",
        Verdict.CORRECTED,
        since="0.5.0",
        changelog="`retry` reuses a task if variables were only added to its environment",
        family="retries",
        traits="environment-added",
        condition=reruns_only_failures,
    ),
]

REVIEWED = CHANGED_VALUES + REFUSALS + WITHOUT_NOTE + OTHERS
