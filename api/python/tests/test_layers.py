"""The imports of the package go one way."""

# mypy: ignore-errors

from __future__ import annotations

import ast
from pathlib import Path

PACKAGE = Path(__file__).parents[1] / "quorate"

# From the bottom up. A module may import its own layer, and those before it.
LAYERS = [
    "_base",
    "_types _foreign _frames _tables _values _kinds _support",
    "_api _scopes",
    "_flow",
    "context",
    "_runtime",
    "_compiler",
    "client _airflow testing __init__",
]


def test_no_module_imports_a_higher_layer() -> None:
    levels = {name: level for level, names in enumerate(LAYERS) for name in names.split()}
    edges = set()
    for file in PACKAGE.rglob("*.py"):
        parts = file.relative_to(PACKAGE).with_suffix("").parts
        for node in ast.walk(ast.parse(file.read_bytes())):
            if isinstance(node, ast.ImportFrom) and node.level == len(parts):
                names = [node.module] if node.module else [it.name for it in node.names]
                edges |= {(parts[0], name.split(".")[0]) for name in names}
    upward = [it for it in edges if levels[it[0]] < levels.get(it[1], 0)]
    assert len(edges) > 30 and upward == []
