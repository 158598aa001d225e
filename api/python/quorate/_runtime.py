"""Runs one task on a worker: reads its arguments, calls the function and stores the result.

Every attempt loads this module, and importing `json`, `re` or `typing` takes as long
as starting Python. So this module stays small, and leaves all but plain JSON data to `_values`.
"""

from __future__ import annotations

import gc
import os
import sys

from ._base import (
    INPUTS,
    JOURNAL,
    RESULT,
    START,
    TABLE,
    VALUE,
    Refused,
    append,
    dumps,
    is_plain,
    loads,
    patiently,
    refuse_secrets,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

NO_RESULT = "task {} has no result, because it did not succeed"


def conform(value: Any, kind: Any, label: str, is_text: bool = False) -> Any:
    """Return a value as the type `kind`. With `is_text`, it may need parsing."""
    if is_plain(value, kind):
        return value
    from . import _types

    return _types.conform(value, kind, label, is_text)


def decode(data: Any, folder: str = "") -> Any:
    from . import _values

    return _values.decode(data, folder)


def variable(name: str, kind: Any = "any", label: str = "") -> Any:
    """Read the value of an expression from the environment."""
    return conform(loads(os.environb[name.encode()]), kind, label, True)


def flow_result(name: str, text: str) -> Any:
    """Read the value of a called flow from its output `exact`."""
    if not text:
        raise Refused(
            f"the value of flow {name} is larger than 25 KiB, or cannot travel between tasks; "
            "store it, and return its location"
        )
    return decode(loads(text.encode()))


def result(source: str, index: int | None = None) -> Any:
    """Read an upstream result, or one of its items, from the task's inputs."""
    folder = f"{START}/{INPUTS}/{source}"
    try:
        with open(f"{folder}/{RESULT}/{VALUE}", "rb") as file:
            [(form, data)] = loads(file.read()).items()
    except FileNotFoundError:
        raise Refused(NO_RESULT.format(source)) from None
    if index is not None:
        data = (data if type(data) is list else data["tuple"])[index]
    return data if form == "plain" else decode(data, folder)


def gather(source: str, count: int | None, has_files: bool) -> list[Any]:
    """Read the results of a mapped task."""
    if count is None:
        raise Refused(NO_RESULT.format(source))
    return [result(f"{source}/{index}") if has_files else None for index in range(count)]


def artifact(path: str) -> Any:
    if not os.path.exists(f"{START}/{path}"):
        raise Refused(f"{path} is missing, because its task did not succeed")
    return __import__("pathlib").Path(START, path)


def arguments(*args: Any, **kwargs: Any) -> Any:
    return args, kwargs


def identity(value: Any) -> Any:
    return value


def load(path: str) -> Any:
    """Import a workflow file, whose name `import` cannot spell."""
    module = new_module(path)
    with open(path, "rb") as file:
        execute(file.read(), module)
    return module


def execute(source: Any, module: Any) -> None:
    code = compile(source, module.__file__, "exec", dont_inherit=True)
    exec(code, vars(module))  # noqa: S102 - this is an import


def new_module(path: str) -> Any:
    name = os.path.basename(path)[:-3].replace(".", "_")
    module = sys.modules[name] = type(sys)(name)
    module.__file__ = path
    return module


def extend_package() -> None:
    """Let the shipped copy of this package find the modules that only an installed copy has."""
    sys.modules["quorate"].__path__.extend(f"{folder}/quorate" for folder in sys.path)


def cache_bytecode(cache: str) -> None:
    """Compile this package for later attempts. Python checks each file against the source's hash."""
    folder = os.path.dirname(__file__)
    _compile(
        folder,
        cache,
        ["context", "_base", "_values", "_types", "_scopes", "_tables", "_runtime", "_api"],
    )
    if JOURNAL in os.environ and os.path.islink(f"{folder}/__pycache__"):
        names = [it[:-3] for it in os.listdir(f"{folder}/_flow") if it.endswith(".py")]
        _compile(f"{folder}/_flow", f"{cache}/flow", [it for it in names if it != "__init__"])
        try:
            os.symlink(f"{cache}/flow", f"{folder}/_flow/__pycache__")
        except OSError:
            return


def _compile(folder: str, cache: str, names: list[str]) -> None:
    suffix = f".{sys.implementation.cache_tag}.pyc"
    if not os.path.isabs(cache) or os.path.exists(f"{cache}/__init__{suffix}"):
        return
    try:
        os.makedirs(cache, 0o700, exist_ok=True)
        if not os.access(cache, os.W_OK):
            return
        import py_compile

        mode = py_compile.PycInvalidationMode.CHECKED_HASH
        for name in (*names, "__init__"):
            source, target = f"{folder}/{name}.py", f"{cache}/{name}{suffix}"
            py_compile.compile(source, target, optimize=0, invalidation_mode=mode)
    except OSError:
        return


class Finder:
    """Lets `logging` show INFO messages, and `importlib.metadata` find the shipped packages."""

    def __init__(self, versions: dict[str, str]) -> None:
        self.versions, self.is_waiting = versions, True

    def find_spec(self, name: str, *_: Any) -> Any:
        # Importing `logging` in advance would slow every task.
        if name != "logging" or not self.is_waiting:
            return None
        self.is_waiting = False
        spec = __import__("importlib.util").util.find_spec(name)
        execute = spec.loader.exec_module

        def exec_module(module: Any) -> None:
            execute(module)
            show_info(module)

        spec.loader.exec_module = exec_module
        return spec

    def find_distributions(self, context: Any = None) -> Any:
        from ._support import distributions

        return distributions(self.versions, getattr(context, "name", None))


def show_info(logging: Any) -> None:
    """Adds no handler, so that the task's own `basicConfig` still applies."""
    if logging.root.level == logging.WARNING and not logging.root.handlers and logging.lastResort:
        logging.root.setLevel(logging.INFO)
        logging.lastResort.setLevel(logging.INFO)


def _support(name: str) -> Any:
    return lambda *args, **kwargs: getattr(__import__("quorate._support")._support, name)(*args)


def start(file: str, roots: list[str], versions: Any = None, fixed: Any = ()) -> None:
    """Import the workflow file from the project files."""
    sys.modules["quorate._api"].fixed.extend(fixed)
    sys.meta_path.insert(0, Finder(versions or {}))
    if "logging" in sys.modules:
        show_info(sys.modules["logging"])
    sys.excepthook = _support("report")
    if "PYTHONBREAKPOINT" not in os.environ:
        sys.breakpointhook = _support("debug")
    if JOURNAL in os.environ:
        from ._flow import stop, streams

        streams.install()
        stop.patch_sleep()
    project = os.environ["QUORATE_PROJECT_DIR"]
    # Python then skips its own objects when it collects garbage at exit, which saves 1.5 ms.
    # PyPy has no such function.
    if hasattr(gc, "freeze"):
        gc.freeze()
    extend_package()
    sys.path[:0] = [os.path.normpath(f"{project}/{root}") for root in roots]
    load(f"{project}/{file}")


def run(name: str, read: Any, returns: Any = None, flow: bool = False, **storage: Any) -> None:
    """Call the task `MODULE:NAME`, or `MODULE:NAME#KEY`. Without `returns`, its result is dropped."""
    path, _, key = name.partition("#")
    module, name = path.split(":")
    __import__(module)
    try:
        if key:
            from ._scopes import find

            function = find(path, key)
        else:
            function = getattr(sys.modules[module], name)
        # These copies of the globals would keep a task's open files from being flushed at exit.
        created = sys.modules["quorate._api"].created
        while created:
            created.pop().scope = {}
        args, kwargs = read()
        if flow:
            from ._flow import process

            process.run(function, args, kwargs, storage.get("secrets", ()), returns)
            return
        try:
            value = function(*args, **kwargs)
        except SystemExit as stop:
            if stop.code not in (0, None):
                raise
            value = None
        if value is not None and not sys.modules.keys().isdisjoint(("pandas", "polars", "pyarrow")):
            from ._tables import Previews

            Previews().add("result", value, counts_rows=True)
        is_copied = storage.pop("copied", False)
        if returns:
            store(conform(value, returns, f"the result of {name}"), returns, **storage)
        if is_copied:
            from ._foreign import write_parquet

            write_parquet(value, f"{START}/{TABLE}")
    except Refused as error:
        sys.exit(f"error: {error}")


def store(value: Any, kind: Any, file: bool = False, limit: int = 0, secrets: Any = ()) -> None:
    """Write the output `result` unless it exceeds `limit`, and with `file` the artifact."""
    outputs = []

    def remove_files() -> None:
        import shutil

        shutil.rmtree(f"{START}/{RESULT}", ignore_errors=True)

    patiently(lambda: outputs.append(_save(value, kind, file, limit, secrets)), remove_files)
    if outputs[0]:
        append(os.environ["QUORATE_OUTPUT"], dumps(outputs[0]))


def _save(value: Any, kind: Any, file: bool, limit: int, secrets: Any) -> Any:
    """Write the files of a result, and return its outputs."""
    form, data, shown = "plain", value, value
    task, _, item = os.environ["QUORATE_TASK"].rpartition(".")
    if not (task and item.isdigit()):
        task, item = os.environ["QUORATE_TASK"], ""
    if file:
        os.mkdir(f"{START}/{RESULT}")
    if not is_plain(value):
        from . import _values

        form, (data, shown) = "typed", _values.encode_result(value, task, item)
    outputs = {} if kind == "NoneType" else {"result": shown}
    if file:
        text = dumps({form: data})
        # Workers search outputs for secrets, but not artifacts.
        refuse_secrets(text, secrets)
        with open(f"{START}/{RESULT}/{VALUE}", "wb") as out:
            out.write(text)
        if limit and (len(text) > limit or text.decode(errors="ignore").encode() != text):
            outputs = {}
        if type(value) in (list, tuple) and not item:
            outputs["length"] = len(value)
    return outputs
