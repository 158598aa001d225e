"""Shows a task the applied files at the absolute paths that they had under Airflow.

The applied files cover the worker's own at such a path. Everything else there stays visible, except
for scripts that the repository has dropped. When the task ends, the files that it has written are
kept on the worker, as they would be under Airflow.
"""

from __future__ import annotations

import filecmp
import hashlib
import json
import os
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .. import namespace
from .contract import ARTIFACTS
from .instance import Refused

# A leftover of an old checkout with such a name would be imported, or found by a pattern.
_CODE = (".py", ".pyc", ".sh", ".sql")
# Has an empty file for each file that a task has written. Its name covers the path and the applied
# content that the file replaces, so that a newly applied version wins again.
_MARKS = ".quorate-written"
_OWN = {".airflow", "_quorate", "__pycache__", ARTIFACTS, _MARKS}


@contextmanager
def shown(root: Path, log: Callable[[str], None]) -> Iterator[None]:
    """`DAG_MOUNTS` maps each path to its source, and to whether a task fails without it."""
    wanted = json.loads(os.environ.get("DAG_MOUNTS") or "{}")
    prefix = Path(sys.prefix).resolve()
    # A virtual environment may live in Airflow's old home.
    taken = {prefix, *prefix.parents, prefix / "bin", prefix / "lib"}
    mounts = [
        (Mount(root / source, Path(target), root / ".airflow/mounts" / str(at)), is_needed)
        for at, (target, (source, is_needed)) in enumerate(sorted(wanted.items()))
        if (root / source).exists() and Path(target).resolve() not in taken
    ]
    done = []
    try:
        if mounts:
            namespace.enter()
        for mount, _ in mounts:
            mount.show()
            done.append(mount)
    except OSError as error:
        for mount, is_needed in mounts[len(done) :]:
            mount.check(is_needed, error)
    if done:
        namespace.drop_capabilities()
    yield
    for mount in done:
        try:
            mount.keep_changes()
        except OSError as error:
            log(
                f"WARNING Later tasks will not find the files that this task wrote under "
                f"{mount.target}: {error.strerror}. Let the worker's user write to that folder."
            )


def _entries(folder: Path) -> dict[str, os.DirEntry[str]]:
    with suppress(OSError):
        return {it.name: it for it in os.scandir(folder) if it.name not in _OWN}
    return {}


def _stamp(path: Path) -> tuple[int, ...]:
    found = path.lstat()
    return found.st_ino, found.st_size, found.st_mtime_ns


class Mount:
    def __init__(self, source: Path, target: Path, scratch: Path) -> None:
        self.source, self.target = source, target
        # The folder that the task sees, and the worker's own folder below it.
        self._view, self._real = scratch / "view", scratch / "real"
        # The files of the view by relative path, and the worker's folders that are mounted in it.
        self._stamps: dict[Path, tuple[int, ...]] = {}
        self._shared: set[Path] = set()

    def show(self) -> None:
        is_folder = self.source.is_dir()
        if not self.target.exists():
            try:
                namespace.create(self.target, is_folder)
            except OSError:
                namespace.conjure(self.target, is_folder)
        if not is_folder:
            namespace.bind(self.source, self.target)
            return
        self._real.mkdir(parents=True)
        namespace.bind(self.target, self._real)
        self._merge(Path(), set(_entries(self._real / _MARKS)))
        namespace.bind(self._view, self.target)

    def _merge(self, folder: Path, marks: set[str]) -> None:
        (self._view / folder).mkdir()
        applied, real = _entries(self.source / folder), _entries(self._real / folder)
        for name in applied.keys() | real.keys():
            path = folder / name
            if name in applied and applied[name].is_dir():
                self._merge(path, marks)
                continue
            if name not in applied and real[name].is_dir():
                (self._view / path).mkdir()
                namespace.bind(self._real / path, self._view / path)
                self._shared.add(path)
                continue
            is_written = name in real and marks and self._mark(path) in marks
            if name in applied and not is_written:
                shutil.copy(self.source / path, self._view / path)
            elif is_written or not name.endswith(_CODE):
                (self._view / path).symlink_to(self._real / path)
            else:
                continue
            self._stamps[path] = _stamp(self._view / path)

    def _mark(self, path: Path) -> str:
        applied = (self.source / path).read_bytes() if (self.source / path).is_file() else b""
        return hashlib.sha256(os.fsencode(path) + b"\0" + applied).hexdigest()

    def keep_changes(self) -> None:
        if not self.source.is_dir():
            return
        self._keep(Path())
        for path in self._stamps:
            if not os.path.lexists(self._view / path) and not (self.source / path).exists():
                (self._real / path).unlink(missing_ok=True)

    def _keep(self, folder: Path) -> None:
        for name, entry in _entries(self._view / folder).items():
            path = folder / name
            if entry.is_dir(follow_symlinks=False):
                if path not in self._shared:
                    if not (self.source / path).exists():
                        (self._real / path).mkdir(parents=True, exist_ok=True)
                    self._keep(path)
            elif self._stamps.get(path) != _stamp(self._view / path) and entry.is_file():
                kept = self._real / path
                kept.parent.mkdir(parents=True, exist_ok=True)
                # A task may have renamed the link to a file of the worker.
                draft = kept.with_name(f".quorate-{os.urandom(8).hex()}")
                shutil.copy2(entry, draft)
                draft.replace(kept)
                if name.endswith(_CODE) or (self.source / path).exists():
                    namespace.create(self._real / _MARKS / self._mark(path), is_folder=False)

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
