"""Imports a workflow file, and intercepts the syntax that a placeholder cannot overload."""

from __future__ import annotations

import ast
import builtins
import functools
import os
import sys
import traceback
from importlib import machinery
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from .. import _api, _runtime
from . import Mistake, imports, questions, refs, variables

HOOKS = "__quorate__"


class Source:
    def __init__(self, path: Path, fix: Any) -> None:
        self.path, self.root, self.first_value = path, imports.project_root(path.parent), fix
        self.tree = _Rewriter(is_helper=False).visit(ast.parse(path.read_bytes(), str(path)))
        self.module = _runtime.new_module(str(path))
        calls = [node for node in ast.walk(self.tree) if isinstance(node, ast.Call)]
        self.keywords = {(it.lineno, key.arg): key.lineno for it in calls for key in it.keywords}
        # The line that made each workflow, and whether the import of another module did.
        self.origins: dict[_api.Workflow, tuple[int, bool]] = {}
        self.contents: dict[_api.Workflow, dict[Any, Any]] = {}
        # The variables of the loops around each task.
        self.loops: dict[_api.Decorated, set[str]] = {}
        # The values of `at_deploy` at the top level, which workers get too.
        self.fixed: list[Any] = []
        # The project's files and folders that the top level has read, each with its line.
        self.read: dict[Path, int] = {}
        self.is_running = False

    def run(self) -> None:
        setattr(builtins, HOOKS, SimpleNamespace(**vars(refs) | vars(questions)))
        sys.meta_path.insert(sys.meta_path.index(machinery.PathFinder), self)
        sys.addaudithook(self.audit)
        self.is_running = True
        _runtime.execute(ast.fix_missing_locations(self.tree), self.module)
        self.is_running = False

    def fix(self, value: Any) -> Any:
        exact = self.first_value(value)
        self.fixed += [exact] if self.is_running else []
        return _runtime.decode(exact)

    def audit(self, event: str, args: tuple[Any, ...]) -> None:
        if not self.is_running or event not in ("open", "os.listdir", "os.scandir"):
            return
        frame: Any = sys._getframe(1)
        while frame and not self.owns(frame.f_code.co_filename):
            is_loader = "importlib" in frame.f_code.co_filename
            if is_loader or frame.f_globals.get("__name__", "").startswith("quorate."):
                return
            frame = frame.f_back
        is_written = event == "open" and args[2] & (os.O_WRONLY | os.O_RDWR)
        if isinstance(args[0], (str, os.PathLike)) and not is_written:
            self.read.setdefault(Path(os.path.abspath(args[0])), self.line())

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> Any:
        """Rewrite the project's modules like the workflow file."""
        spec = machinery.PathFinder.find_spec(name, path, target)
        is_source = spec and type(spec.loader) is machinery.SourceFileLoader
        if spec and is_source and self.owns(str(spec.origin)):
            spec.loader = _Loader(name, str(spec.origin))
        return spec

    def owns(self, file: str) -> bool:
        return imports.is_own(file, self.root)

    def line(self) -> int:
        """Return the line of the workflow file that is being executed."""
        frames, path = traceback.walk_stack(sys._getframe()), str(self.path)
        return next((line for frame, line in frames if frame.f_code.co_filename == path), 1)

    def line_of(self, key: str, line: int) -> int:
        """Find a keyword argument of the call that starts at `line`."""
        return self.keywords.get((line, key), line)

    def declare(self, made: _api.Decorated) -> None:
        if isinstance(made, _api.Workflow):
            codes = (frame.f_code for frame, _ in traceback.walk_stack(sys._getframe()))
            top = next((it.co_filename for it in codes if it.co_name == "<module>"), "")
            self.origins[made] = self.line(), top != str(self.path)
            self.contents[made] = variables.of_function(made)
        elif code := getattr(made.inner, "__code__", None):
            self.loops[made] = _loop_variables(code.co_filename, code.co_firstlineno)

    def workflows(self) -> list[_api.Workflow]:
        """A module that is imported for its tasks may have workflows too, which are left out."""
        bound = set(map(id, vars(self.module).values()))
        own = [it for it, (_, is_far) in self.origins.items() if not is_far or id(it) in bound]
        if not self.origins:
            raise Mistake("the file has no workflow", "decorate a function with @flow or @workflow")
        return own or list(self.origins)


@functools.cache
def _loops(file: str) -> list[Any]:
    try:
        return [it for it in ast.walk(ast.parse(Path(file).read_bytes())) if type(it) is ast.For]
    except (OSError, SyntaxError, ValueError):
        return []


def _loop_variables(file: str, line: int) -> set[str]:
    """List the names that the loops around a line assign."""
    loops = [it for it in _loops(file) if it.lineno < line <= it.end_lineno]
    return {it.id for loop in loops for it in ast.walk(loop.target) if isinstance(it, ast.Name)}


class _Loader(machinery.SourceFileLoader):
    def get_code(self, fullname: str) -> Any:
        tree = _Rewriter(is_helper=True).visit(ast.parse(self.get_data(self.path), self.path))
        return compile(ast.fix_missing_locations(tree), self.path, "exec", dont_inherit=True)


class _Rewriter(ast.NodeTransformer):
    """Routes f-strings, `is`, type tests, `match` and unused values through `refs` and `questions`."""

    def __init__(self, is_helper: bool) -> None:
        self.is_helper = ast.Constant(is_helper)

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
        if any(isinstance(it, (ast.Is, ast.IsNot)) for it in node.ops):
            operands = [node.left, *node.comparators]
            if len(operands) == 2:
                operands = [
                    self.hook("is_same", node, *operands, self.is_helper),
                    ast.Constant(True),
                ]
            else:
                operands = [self.hook("identified", node, it, self.is_helper) for it in operands]
            node.left, *node.comparators = operands
        return node

    def visit_Call(self, node: ast.Call) -> ast.AST:
        self.generic_visit(node)
        is_plain = not any(isinstance(it, ast.Starred) for it in node.args)
        if questions.TYPE_TESTS.get(getattr(node.func, "id", "")) == len(node.args) and is_plain:
            node.func = self.hook("type_test", node, node.func, self.is_helper)
        return node

    def visit_Expr(self, node: ast.Expr) -> ast.AST:
        self.generic_visit(node)
        # A helper's call, such as `register(load)`, may return a task that nobody has to call.
        called = getattr(node.value, "func", None)
        has_effect = self.is_helper.value and called and getattr(called, "attr", "") != "options"
        if not isinstance(node.value, ast.Constant) and not has_effect:
            node.value = self.hook("discard", node, node.value)
        return node

    def visit_Match(self, node: Any) -> Any:
        self.generic_visit(node)
        node.subject = self.hook("matched", node, node.subject, self.is_helper)
        return node
