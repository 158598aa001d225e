"""Writes Python values in the syntax of a workflow file."""

from __future__ import annotations

import json
import math
import re
import unicodedata

from ..host.contract import stored_id

NAME_CHARS_MAX = 128
NAME_BYTES_MAX = 240
LABEL_BYTES_MAX = 256
DURATION_SECONDS_MAX = 3650 * 86400


def is_name(text: str) -> bool:
    return (
        re.fullmatch(r"\w[\w.-]*", text) is not None
        and unicodedata.is_normalized("NFC", text)
        and len(text) <= NAME_CHARS_MAX
        and len(text.encode()) <= NAME_BYTES_MAX
    )


def is_template(text: str) -> bool:
    return "${{" in text or "${%" in text


def is_label(text: str) -> bool:
    """Whether the text can be a label's value or a task's display name."""
    return text.isprintable() and len(text.encode()) <= LABEL_BYTES_MAX and not is_template(text)


def duration(seconds: float) -> str:
    millis = math.ceil(min(max(seconds, 0), DURATION_SECONDS_MAX) * 1000)
    return f"{millis}ms" if millis % 1000 else f"{millis // 1000}s"


def quote(name: str) -> str:
    return json.dumps(name, ensure_ascii=False)


def task_ref(task_id: str) -> str:
    return f"tasks[{quote(stored_id(task_id))}]"


def template(expression: str) -> str:
    return "${{ " + expression + " }}"


def word(value: object) -> str:
    """The text of a setting that Airflow accepts as a string or as an enum member."""
    return str(getattr(value, "value", value))


def per_attempt(value: str) -> str:
    """Tasks share a warm process only if their `env` values without an expression are equal."""
    return template('""') + value
