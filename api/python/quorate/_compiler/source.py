"""Imports a workflow file, and intercepts the syntax that a placeholder cannot overload."""

from __future__ import annotations

import ast
from pathlib import Path
from typing import Any

from .. import _runtime
from . import Mistake, refs

# The endings of calls whose result differs each time.
UNSTABLE = (".now", ".utcnow", ".today", ".time.time", ".uuid1", ".uuid4")
HOOKS = "__quorate__"


class Source:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.tree = _Rewriter().visit(ast.parse(path.read_bytes(), str(path)))
        self.module = _runtime.new_module(str(path))
        calls = [node for node in ast.walk(self.tree) if isinstance(node, ast.Call)]
        self.keywords = {(it.lineno, key.arg): key.lineno for it in calls for key in it.keywords}

    def run(self) -> None:
        setattr(self.module, HOOKS, refs)
        tree = ast.fix_missing_locations(self.tree)
        _runtime.execute(tree, self.module)

    def line_of(self, key: str, line: int) -> int:
        """Find a keyword argument of the call that starts at `line`."""
        return self.keywords.get((line, key), line)

    def check_stable(self, function: str) -> None:
        """Refuse a workflow function that reads the clock, also through a global variable."""
        variables: set[str] = set()

        def unstable(tree: ast.AST) -> ast.expr | None:
            for node in ast.walk(tree):
                if isinstance(node, ast.Call) and f".{ast.unparse(node.func)}".endswith(UNSTABLE):
                    return node
                if isinstance(node, ast.Name) and node.id in variables:
                    return node
            return None

        for top in self.tree.body:
            if isinstance(top, (ast.Assign, ast.AnnAssign)) and unstable(top):
                names = [node for node in ast.walk(top) if isinstance(node, ast.Name)]
                variables.update(it.id for it in names if isinstance(it.ctx, ast.Store))
            if getattr(top, "name", None) == function and (found := unstable(top)):
                raise Mistake(
                    f"`{ast.unparse(found)}` would be computed once, when the workflow is stored",
                    'use context.date(), or expr("ds") as a default, or compute it in a @task',
                    found.lineno,
                )


class _Rewriter(ast.NodeTransformer):
    """Routes f-strings, `is`, `isinstance`, `match` and unused values through `refs`."""

    def hook(self, name: str, at: ast.AST, *args: ast.expr) -> ast.Call:
        function = ast.Attribute(ast.Name(HOOKS, ast.Load()), name, ast.Load())
        return ast.copy_location(ast.Call(function, list(args), []), at)

    def visit_JoinedStr(self, node: ast.JoinedStr) -> ast.AST:
        return self.hook("join", node, *map(self.visit, node.values))

    def visit_FormattedValue(self, node: ast.FormattedValue) -> ast.AST:
        self.generic_visit(node)
        conversion = ast.Constant(chr(node.conversion) if node.conversion > 0 else "")
        return self.hook(
            "field", node, node.value, conversion, node.format_spec or ast.Constant("")
        )

    def visit_Compare(self, node: ast.Compare) -> ast.AST:
        self.generic_visit(node)
        if isinstance(node.ops[0], (ast.Is, ast.IsNot)):
            node.left = self.hook("identity_test", node, node.left)
        return node

    def visit_Call(self, node: ast.Call) -> ast.AST:
        self.generic_visit(node)
        if getattr(node.func, "id", None) == "isinstance" and len(node.args) == 2:
            node.args[0] = self.hook("known", node, node.args[0])
        return node

    def visit_Expr(self, node: ast.Expr) -> ast.AST:
        self.generic_visit(node)
        if not isinstance(node.value, ast.Constant):
            node.value = self.hook("discard", node, node.value)
        return node

    def visit_Match(self, node: Any) -> Any:
        self.generic_visit(node)
        node.subject = self.hook("known", node, node.subject)
        return node
