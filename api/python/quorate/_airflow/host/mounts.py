"""Shows a task the applied files at the absolute paths that they had under Airflow.

Each applied file is mounted read-only in the worker's own folder. The rest of that folder is not
copied, so tasks and other programs share it as they did under Airflow. Where the worker lacks an
applied file, an empty placeholder carries the mount until no task needs it.

`AIRFLOW_HOME` is such a folder too. Its applied files are those of the task's copy, and stay writable.
"""

from __future__ import annotations

import errno
import fcntl
import filecmp
import importlib
import json
import os
import signal
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .. import layout, namespace
from .contract import ARTIFACTS, Json
from .instance import Refused

_OWN = {".airflow", "_quorate", "__pycache__", ARTIFACTS}
# These modules have read the variable before the attempt.
_KNOW_HOME = ("airflow.configuration", "airflow.settings")


@contextmanager
def shown(root: Path, log: Callable[[str], None]) -> Iterator[None]:
    """`DAG_MOUNTS` maps each path to its source, and to whether a task fails without it."""
    wanted, home = _wanted(), Home(root)
    has_home = wanted.pop(layout.LASTING_HOME, None) is not None
    prefix = Path(sys.prefix).resolve()
    # A virtual environment may live in Airflow's old home.
    taken = {prefix, *prefix.parents, prefix / "bin", prefix / "lib"}
    mounts = [
        (Mount(root / source, Path(target), root / ".airflow/mounts" / str(at)), is_needed)
        for at, (target, (source, is_needed)) in enumerate(sorted(wanted.items()))
        if (root / source).exists() and Path(target).resolve() not in taken
    ]
    if not mounts and not has_home:
        yield
        return
    with _tidied([mount for mount, _ in mounts] + [home] * has_home):
        done: list[str] = []
        is_entered = False
        try:
            namespace.enter()
            is_entered = True
            for mount, _ in mounts:
                mount.show()
                done.append(str(mount.target))
        except OSError as error:
            for mount, is_needed in mounts[len(done) :]:
                mount.check(is_needed, error)
        if done:
            log(f"INFO The applied files are read-only at {', '.join(done)}")
        if is_entered and has_home:
            with suppress(OSError):
                home.show()
        if is_entered:
            namespace.drop_capabilities()
            # Python has remembered the folders of PYTHONPATH that did not exist before the mounts.
            importlib.invalidate_caches()
        yield


def lacks_lasting_home(root: Path) -> bool:
    """Whether the DAGs use `AIRFLOW_HOME`, but this worker could only give them the task's copy."""
    return layout.LASTING_HOME in _wanted() and Path(os.environ["AIRFLOW_HOME"]) == root


def advice(error: BaseException) -> str:
    """Say what to do if a task failed because it changed an applied file at a fixed path."""
    if not isinstance(error, OSError) or error.errno not in (errno.EROFS, errno.EBUSY):
        return ""
    names = (it for it in (error.filename, error.filename2) if isinstance(it, (str, os.PathLike)))
    folders = [*_wanted(), os.environ["AIRFLOW_HOME"]]
    if not any(Path(name).absolute().is_relative_to(it) for name in names for it in folders):
        return ""
    return "; tasks cannot replace an applied file, so list it in .quorateignore and apply again"


def _wanted() -> Json:
    return dict(json.loads(os.environ.get("DAG_MOUNTS") or "{}"))


@contextmanager
def _tidied(mounts: list[Mount]) -> Iterator[None]:
    """Remove the placeholders afterwards. Only a process without the mounts can do that."""
    ended, ends = os.pipe()
    helper = os.fork()
    if not helper:
        try:
            for number in (signal.SIGINT, signal.SIGTERM):
                signal.signal(number, signal.SIG_IGN)
            os.close(ends)
            os.read(ended, 1)
            for mount in mounts:
                mount.tidy()
        finally:
            os._exit(0)
    try:
        yield
    finally:
        for mount in mounts:
            mount.release()
        with suppress(OSError):
            os.write(ends, b".")
            os.waitpid(helper, 0)


def _entries(folder: Path) -> dict[str, Path]:
    return {it.name: it for it in folder.iterdir() if it.name not in _OWN}


def _remove_placeholders(folder: Path, applied: Path) -> None:
    with suppress(OSError):
        for path in folder.iterdir():
            with suppress(OSError):
                found = path.lstat()
                if (found.st_mode, found.st_size) == (stat.S_IFREG, 0):
                    path.unlink()
                elif (applied / path.name).is_dir():
                    _remove_placeholders(path, applied / path.name)


def _lay(applied: dict[str, Path], folder: Path) -> None:
    missing = {name: it.is_dir() for name, it in applied.items() if not (folder / name).exists()}
    whole = set()
    try:
        for name, is_folder in missing.items():
            with suppress(FileExistsError):
                if is_folder:
                    (folder / name).mkdir()
                else:
                    os.close(os.open(folder / name, os.O_CREAT | os.O_EXCL, 0))
    except OSError:
        # No task could write here anyway.
        namespace.extend(folder, missing)
        whole = set(missing)
    for name, source in applied.items():
        if source.is_dir() and name not in whole:
            _lay(_entries(source), folder / name)
        else:
            namespace.bind(source, folder / name)


class Mount:
    def __init__(self, source: Path, target: Path, scratch: Path) -> None:
        self.source, self.target, self._scratch = source, target, scratch
        self._folder = target if source.is_dir() else target.parent
        # Each task holds a shared lock on the folder, because a removal would undo its mounts.
        self._lock: int | None = None

    def show(self) -> None:
        applied, is_folder = self._scratch, self.source.is_dir()
        namespace.create(applied, is_folder)
        namespace.bind(self.source, applied)
        namespace.protect(applied)
        try:
            self._folder.mkdir(parents=True, exist_ok=True)
        except OSError:
            namespace.conjure(self.target, is_folder)
            namespace.bind(applied, self.target)
            return
        self._share(_entries(applied) if is_folder else {self.target.name: applied})

    def _share(self, applied: dict[str, Path]) -> None:
        self._lock = os.open(self._folder, os.O_RDONLY)
        fcntl.flock(self._lock, fcntl.LOCK_SH)
        _lay(applied, self._folder)

    def release(self) -> None:
        if self._lock is not None:
            with suppress(OSError):
                fcntl.flock(self._lock, fcntl.LOCK_UN)

    def tidy(self) -> None:
        with suppress(OSError):
            fcntl.flock(os.open(self._folder, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
            _remove_placeholders(self._folder, self.source)

    def check(self, is_needed: bool, error: OSError) -> None:
        """Without a mount, the worker's own files must be the applied ones."""
        if not is_needed and not self.target.exists():
            return
        pending = [Path()]
        while pending:
            path = pending.pop()
            own, other = self.source / path, self.target / path
            if own.is_dir():
                pending += [path / name for name in _entries(own)]
            elif not other.is_file() or not filecmp.cmp(own, other, shallow=False):
                state = "differs from the applied file" if other.exists() else "is missing"
                raise Refused(
                    f"{other} {state}, and this worker cannot mount the applied files there "
                    f"({error}); use a worker with `namespace` isolation, write $AIRFLOW_HOME "
                    "instead of that path, or apply with `--mount none`"
                )


class Home(Mount):
    def __init__(self, root: Path) -> None:
        folder = os.path.expanduser("~/.local/state/quorate/airflow")
        super().__init__(root, Path(folder, os.environ["QUORATE_NAMESPACE"]), root)

    def show(self) -> None:
        self.target.mkdir(parents=True, exist_ok=True)
        self._share(_entries(self.source))
        os.environ["AIRFLOW_HOME"] = str(self.target)
        for module in filter(None, map(sys.modules.get, _KNOW_HOME)):
            vars(module)["AIRFLOW_HOME"] = str(self.target)
