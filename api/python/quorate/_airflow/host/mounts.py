"""Shows a task the applied files at the absolute paths that they had under Airflow.

Where the worker has no such folder, the path leads to the checkout itself.

Otherwise each file of the checkout is mounted in the worker's own folder. The rest of that folder is
not copied, so tasks and other programs share it as they did under Airflow. Where the worker lacks an
applied file, an empty placeholder carries the mount until no task needs it.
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
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path

from .. import namespace
from .checkout import OWN, Checkout
from .contract import Json
from .instance import Refused
from .left import LeftFiles

# Marks a folder that exists only to carry a mount.
_MOUNT_POINT = stat.S_ISVTX


@contextmanager
def shown(checkout: Checkout, left: LeftFiles, log: Callable[[str], None]) -> Iterator[None]:
    """`DAG_MOUNTS` maps each path to its source, and to whether a task fails without it."""
    root, prefix = checkout.root, Path(sys.prefix).resolve()
    # A virtual environment may live in Airflow's old home.
    taken = {prefix, *prefix.parents, prefix / "bin", prefix / "lib"}
    mounts = [
        (Mount(root, source, Path(target), root / ".airflow/mounts" / str(at)), is_needed)
        for at, (target, (source, is_needed)) in enumerate(sorted(_wanted().items()))
        if (root / source).exists() and Path(target).resolve() not in taken
    ]
    with _tidied([mount for mount, _ in mounts], checkout.shared) if mounts else nullcontext():
        done: list[str] = []
        is_entered = False
        try:
            if mounts or checkout.needs_mounts:
                namespace.enter()
                is_entered = True
            checkout.enter(is_entered, left.is_shared)
            for mount, _ in mounts:
                mount.show(checkout.folder)
                done.append(str(mount.target))
        except OSError as error:
            if not is_entered:
                checkout.enter(False, left.is_shared)
            for mount, is_needed in mounts[len(done) :]:
                mount.check(is_needed, error)
        if done:
            log(f"INFO The applied files are also at {', '.join(done)}")
        left.begin()
        if is_entered:
            namespace.drop_capabilities()
        # Python has remembered the folders of PYTHONPATH that did not exist before the mounts.
        importlib.invalidate_caches()
        yield


def advice(error: BaseException) -> str:
    """Say what to do if a task failed because it renamed or removed an applied file at a fixed path."""
    if not isinstance(error, OSError) or error.errno not in (errno.EROFS, errno.EBUSY):
        return ""
    names = (it for it in (error.filename, error.filename2) if isinstance(it, (str, os.PathLike)))
    folders = [*_wanted(), os.environ["AIRFLOW_HOME"]]
    if not any(Path(name).absolute().is_relative_to(it) for name in names for it in folders):
        return ""
    return "; an applied file at a fixed path can only be changed in place; or list it in .quorateignore and apply again"


def _wanted() -> Json:
    return dict(json.loads(os.environ.get("DAG_MOUNTS") or "{}"))


@contextmanager
def _tidied(mounts: list[Mount], checkout: Path) -> Iterator[None]:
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
                mount.tidy(checkout)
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
    return {it.name: it for it in folder.iterdir() if it.name not in OWN}


def _remove_placeholders(folder: Path, applied: list[Path]) -> None:
    with suppress(OSError):
        for path in folder.iterdir():
            with suppress(OSError):
                found = path.lstat()
                if (found.st_mode, found.st_size) == (stat.S_IFREG, 0):
                    path.unlink()
                elif any((it / path.name).is_dir() for it in applied):
                    _remove_placeholders(path, [it / path.name for it in applied])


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
    def __init__(self, root: Path, part: str, target: Path, scratch: Path) -> None:
        self.source, self.target, self._part, self._scratch = root / part, target, part, scratch
        self._folder = target if self.source.is_dir() else target.parent
        # Each task holds a shared lock on the folder, because a removal would undo its mounts.
        self._lock: int | None = None

    def show(self, checkout: Path) -> None:
        applied, is_folder = self._scratch, self.source.is_dir()
        namespace.create(applied, is_folder)
        namespace.bind(checkout / self._part, applied)
        try:
            if is_folder:
                self.target.mkdir(_MOUNT_POINT | 0o755, parents=True, exist_ok=True)
            self._folder.mkdir(parents=True, exist_ok=True)
        except OSError:
            namespace.conjure(self.target, is_folder)
            namespace.bind(applied, self.target)
            return
        if is_folder and self.target.stat().st_mode & _MOUNT_POINT and not os.listdir(self.target):
            namespace.bind(applied, self.target)
        else:
            self._share(_entries(applied) if is_folder else {self.target.name: applied})

    def _share(self, applied: dict[str, Path]) -> None:
        self._lock = os.open(self._folder, os.O_RDONLY)
        fcntl.flock(self._lock, fcntl.LOCK_SH)
        _lay(applied, self._folder)

    def release(self) -> None:
        if self._lock is not None:
            with suppress(OSError):
                fcntl.flock(self._lock, fcntl.LOCK_UN)

    def tidy(self, checkout: Path) -> None:
        with suppress(OSError):
            fcntl.flock(os.open(self._folder, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
            _remove_placeholders(self._folder, [self.source, checkout / self._part])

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
