"""Writes JSON data as YAML, and notes the Python line behind each line."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

WORD = re.compile(r"_?[A-Za-z][\w./-]*", re.ASCII)
RESERVED = ("true", "false", "null", "yes", "no", "on", "off", "y", "n", "nan", "inf", "infinity")

# Characters that YAML forbids, or may take for a line end.
UNPRINTABLE = re.compile("[\x00-\x09\x0b-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff\ufeff\ufffe\uffff]")


class Keys(dict[str, Any]):
    """A mapping that comes from a line of Python. Some of its keys have their own line."""

    def __init__(self, line: int, lines: dict[str, int]) -> None:
        super().__init__()
        self.line, self.lines = line, lines


def write(comment: str, keys: Keys, line: int) -> tuple[str, list[int]]:
    rows = [(f"# {comment}", line), *block(keys, line)]
    return "".join(f"{text.rstrip(' ')}\n" for text, _ in rows), [line for _, line in rows]


def block(data: Any, line: int) -> Iterator[tuple[str, int]]:
    if isinstance(data, list):
        for item in data:
            rows = block(item, line) if is_nested(item) else [(scalar(item), line)]
            for number, (text, origin) in enumerate(rows):
                yield ("  " if number else "- ") + text, origin
        return
    for key, value in data.items():
        at = data.lines.get(key, data.line) if isinstance(data, Keys) else line
        if is_nested(value):
            yield f"{scalar(key)}:", at
            yield from ((f"  {text}", origin) for text, origin in block(value, at))
        elif is_paragraph(value):
            yield f"{scalar(key)}: |", at
            yield from ((f"  {text}", at) for text in value[:-1].split("\n"))
        else:
            yield f"{scalar(key)}: {scalar(value)}", at


def is_nested(value: Any) -> bool:
    return isinstance(value, (list, dict)) and bool(value)


def is_paragraph(value: Any) -> bool:
    """Whether a `|` block holds a value exactly."""
    if not isinstance(value, str) or " \n" in value or UNPRINTABLE.search(value):
        return False
    return value == value.strip() + "\n" != "\n"


def scalar(value: Any) -> str:
    if isinstance(value, float):
        # A number with an exponent would be read as a code that keeps its spelling.
        text = format(Decimal(repr(value)), "f")
        return text if "." in text else text + ".0"
    if isinstance(value, str) and WORD.fullmatch(value) and value.lower() not in RESERVED:
        return value
    text = json.dumps(value, ensure_ascii=False)
    return UNPRINTABLE.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
