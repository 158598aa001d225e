"""Lists the public names and signatures of the Python package, without importing it.

    python3 tests/compat/generate/python_api.py api/python

The keys that `task`, `workflow` and `step` accept are those of `interfaces/workflow.txt`.
"""

import ast
import shutil
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from released import WORK, Release, git

Facts = dict[str, set[str]]

MODULES = {
    "quorate": "quorate/__init__.pyi",
    "quorate.client": "quorate/client/__init__.py",
    "quorate.context": "quorate/context.py",
    "quorate.testing": "quorate/testing.py",
}


def text(node: ast.expr) -> str:
    return ast.unparse(node).replace(" ", "")


def alternatives(node: ast.expr | None) -> Iterator[str]:
    """Yields the members of a union, so that a parameter may come to accept more."""
    if isinstance(node, ast.BinOp):
        yield from alternatives(node.left)
        yield from alternatives(node.right)
    elif node:
        yield f"type={text(node)}"


def add_function(facts: Facts, name: str, node: ast.FunctionDef) -> None:
    is_property = "property" in map(text, node.decorator_list)
    facts[name].add("property" if is_property else "function")
    facts[name].update(f"returns={text(it)}" for it in [node.returns] if it)
    args = node.args
    positional = [*args.posonlyargs, *args.args]
    defaults = [None] * (len(positional) - len(args.defaults)) + args.defaults + args.kw_defaults
    for at, (arg, default) in enumerate(zip(positional + args.kwonlyargs, defaults, strict=True)):
        if arg.arg in ("self", "cls"):
            continue
        found = facts[f"{name}.#{at}" if arg in args.posonlyargs else f"{name}.{arg.arg}"]
        found.update(alternatives(arg.annotation))
        found.add(f"default={text(default)}" if default else "required")
        found.add(f"position={at}" if arg in positional else "keyword")
        if arg in args.args:
            found.add("keyword")
    facts[name].update(stars for stars, it in (("*", args.vararg), ("**", args.kwarg)) if it)


def add_class(facts: Facts, name: str, node: ast.ClassDef) -> None:
    facts[name].update({"class", *(f"base={text(it)}" for it in node.bases)})
    for member in node.body:
        if isinstance(member, ast.AnnAssign):
            facts[f"{name}.{text(member.target)}"] |= {"field", f"is={text(member.annotation)}"}
        elif isinstance(member, ast.FunctionDef):
            if member.name in ("__init__", "__call__") or not member.name.startswith("_"):
                add_function(facts, f"{name}.{member.name}", member)
            for it in (it for it in ast.walk(member) if isinstance(it, ast.Attribute)):
                if isinstance(it.ctx, ast.Store) and not it.attr.startswith("_"):
                    facts[f"{name}.{it.attr}"].add("field")


def list_definitions(file: Path) -> Iterator[ast.FunctionDef | ast.ClassDef]:
    """Yields the public definitions of a module, and those that it exports in `__all__`."""
    body = ast.parse(file.read_text()).body
    lists = [it for it in body if isinstance(it, ast.Assign) and text(it.targets[0]) == "__all__"]
    exported = {name for it in lists for name in ast.literal_eval(it.value)}
    for node in body:
        if isinstance(node, ast.FunctionDef | ast.ClassDef) and not node.name.startswith("_"):
            yield node
        elif isinstance(node, ast.ImportFrom):
            for name in exported & {it.name for it in node.names}:
                source = file.with_name(f"{node.module}.py")
                yield from (it for it in list_definitions(source) if it.name == name)


def list_api(folder: Path) -> str:
    facts: Facts = defaultdict(set)
    for module, file in MODULES.items():
        for node in list_definitions(folder / file):
            if isinstance(node, ast.ClassDef):
                add_class(facts, f"{module}.{node.name}", node)
            else:
                add_function(facts, f"{module}.{node.name}", node)
    return "".join(f"{name}: {' '.join(sorted(facts[name]))}\n" for name in sorted(facts))


def write_python_api(release: Release, out: Path) -> None:
    git("archive", "--output", str(WORK / "python.tar"), release.commit, "api/python/quorate")
    shutil.unpack_archive(WORK / "python.tar", WORK)
    (out / "interfaces").mkdir(exist_ok=True)
    (out / "interfaces/python.txt").write_text(list_api(WORK / "api/python"))


if __name__ == "__main__":
    print(list_api(Path(sys.argv[1])), end="")
