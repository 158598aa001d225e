"""The worker's lasting copy of the applied files, in which tasks run as in Airflow's checkout.

A task first brings the checkout to its own version, as `git checkout` would. Files that tasks have
made or changed stay, unless a newer version has other contents for them.

A task of an older version changes no applied file, and neither does one that finds another version
running. It mounts its own files over those that differ. If it cannot, it runs in its private copy.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import shutil
import stat
import sys
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .. import layout, namespace
from .contract import ARTIFACTS, Json

OWN = {".airflow", ".checkout", "_quorate", "__pycache__", ARTIFACTS}
# These modules have read the paths before the attempt.
_SETTINGS = ("airflow.configuration", "airflow.settings")
# A warm process shows the private copy of each attempt at this path too.
_LOADED_IN = Path.cwd()


def files(top: Path, skips: Callable[[str], bool] = lambda _: False) -> dict[str, os.stat_result]:
    """Return the files and links below a folder, by their relative paths."""
    found, folders = {}, [""]
    while folders:
        folder = folders.pop()
        with suppress(OSError), os.scandir(top / folder) as entries:
            for entry in (it for it in entries if it.name not in OWN):
                if skips(path := folder + entry.name):
                    continue
                with suppress(OSError):
                    if entry.is_dir(follow_symlinks=False):
                        folders.append(f"{path}/")
                    else:
                        found[path] = entry.stat(follow_symlinks=False)
    return found


def _digest(path: Path | str) -> str:
    """Identify the contents and the executable bit of a file. Anything else has no digest."""
    try:
        mode = os.lstat(path).st_mode
    except OSError:
        return ""
    if not stat.S_ISREG(mode):
        return ""
    digest = hashlib.sha256(b"x" if mode & stat.S_IXUSR else b"-")
    with open(path, "rb", buffering=0) as file:
        while block := file.read(1 << 16):
            digest.update(block)
    return digest.hexdigest()[:32]


def _has_contents(path: Path) -> bool:
    """The placeholder of a mount has no permissions."""
    return path.is_file() and bool(path.stat().st_mode & 0o777)


def _named(text: str) -> str:
    return hashlib.sha256(os.fsencode(text)).hexdigest()[:32]


class Checkout:
    def __init__(self, root: Path, name: str, log: Callable[[str], None]) -> None:
        self.root, self._log = root, log
        # Where the task runs. This stays its private copy until `enter` has succeeded.
        self.folder = root
        top = os.environ.get(layout.CHECKOUTS) or "~/.local/state/quorate/airflow"
        self.shared = Path(os.path.expanduser(top), name).resolve()
        self._state = self.shared / ".checkout"
        self.id = ""
        # The files that the checkout has in another version. `None` if it cannot be used.
        self._private: set[str] | None = None

    @contextmanager
    def locked(self) -> Iterator[None]:
        with open(self._state / "lock", "a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield

    def update(self, applied_at: Callable[[], str]) -> None:
        """`applied_at` gives the time of the task's version, or nothing if that has been replaced."""
        applied = {path: _digest(f"{self.root}/{path}") for path in files(self.root)}
        for path in (it for it in applied if it.endswith(".py") and applied[it]):
            # Python takes bytecode for current if its source has the same size and second.
            os.utime(self.root / path, (int(applied[path][:7], 16) + 10**9,) * 2)
        try:
            for folder in (self.shared, self._state / "versions", self._state / "aside"):
                folder.mkdir(parents=True, exist_ok=True, mode=0o700)
            with self.locked():
                self._private = self._update(applied, applied_at)
        except OSError as error:
            self._log(f"WARNING This task cannot leave files in {self.shared}: {error}")

    @property
    def needs_mounts(self) -> bool:
        return bool(self._private)

    def enter(self, may_mount: bool, is_shared: bool) -> None:
        """Choose the task's folder. A private copy gets links to what the checkout has besides."""
        if is_shared and self._private is not None and (may_mount or not self._private):
            for path in self._private:
                namespace.bind(self.root / path, self.shared / path)
            self.folder = self.shared
            return
        found = list(files(self.shared))
        for path in set(found) - self.as_applied(found):
            with suppress(OSError):
                (self.root / path).parent.mkdir(parents=True, exist_ok=True)
                (self.root / path).unlink(missing_ok=True)
                (self.root / path).symlink_to(self.shared / path)

    def _update(self, applied: dict[str, str], applied_at: Callable[[], str]) -> set[str]:
        """Return the files that must stay as another version has them."""
        manifest, saved = self._state / "applied.json", self._saved()
        self.id, known = saved.get("id") or uuid.uuid4().hex[:12], dict(saved.get("files", {}))
        is_busy = self._join(_named(json.dumps(applied, sort_keys=True)))
        if not is_busy:
            for path in known.keys() - applied.keys():
                self._drop(path, known)
        differing = {path for path in applied if known.get(path) != applied[path]}
        newest = saved.get("newest", "")
        time = applied_at() if differing else newest
        kept = {it for it in differing if is_busy and it in known or time < newest}
        kept = {it for it in kept if (self.shared / it).is_file()}
        # A task may consume a file, but no task would start again without its code.
        differing |= {it for it in applied if it.endswith(".py") and not (self.shared / it).exists()}
        for path in differing - kept:
            # A new checkout holds only the state that a user has copied from Airflow.
            if saved or path.endswith(".py") or not _has_contents(self.shared / path):
                self._lay(path, known.get(path, ""), applied[path])
            known[path] = applied[path]
        if saved != (now := {"id": self.id, "files": known, "newest": max(time, newest)}):
            with open(manifest.with_suffix(".new"), "w") as file:
                json.dump(now, file)
                file.flush()
                os.fsync(file)
            manifest.with_suffix(".new").replace(manifest)
        return kept

    def _join(self, version: str) -> bool:
        """Mark a version as running until this process ends. Return whether another one runs."""
        own = self._state / "versions" / version
        fcntl.flock(os.open(own, os.O_CREAT | os.O_RDWR, 0o600), fcntl.LOCK_SH)
        for other in (it for it in own.parent.iterdir() if it != own):
            with other.open("a") as file, suppress(BlockingIOError):
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                other.unlink()
        return len(os.listdir(own.parent)) > 1

    def _drop(self, path: str, known: dict[str, str]) -> None:
        target = self.shared / path
        if _digest(target) == known[path]:
            target.unlink()
            with suppress(OSError):
                shutil.rmtree(target.parent / "__pycache__", ignore_errors=True)
                for folder in list(Path(path).parents)[:-1]:
                    (self.shared / folder).rmdir()
        if not os.path.lexists(target):
            del known[path]

    def _lay(self, path: str, old: str, new: str) -> None:
        target = self.shared / path
        if (found := _digest(target)) == new:
            return
        if os.path.lexists(target) and not (old and found == old):
            kept = target.replace(self._state / "aside" / uuid.uuid4().hex)
            self._log(f"WARNING The applied {path} replaces what tasks wrote, which is now {kept}")
        target.parent.mkdir(parents=True, exist_ok=True)
        copy = shutil.copy2 if path.endswith(".py") else shutil.copy
        copy(self.root / path, source := self._state / "new")
        # After a power failure, an empty file would count as a task's change.
        with source.open() as file:
            os.fsync(file)
        os.replace(source, target)

    def as_applied(self, paths: list[str]) -> set[str]:
        """Return the files that are as a version has them, which may be later than this task's."""
        known = self._saved().get("files", {})
        same = {it for it in paths if it in known and known[it] == _digest(self.shared / it)}
        return same | (self._private or set()).intersection(paths)

    def was_applied(self, path: str) -> bool:
        return path in self._saved().get("files", {})

    def _saved(self) -> Json:
        manifest = self._state / "applied.json"
        return dict(json.loads(manifest.read_text())) if manifest.exists() else {}

    def adopt(self) -> None:
        """Point this process, and the Airflow that it has imported, from the copy to the checkout."""

        def moved(path: str) -> str:
            roots = (it for it in (self.root, _LOADED_IN) if Path(path).is_relative_to(it))
            own = next((Path(path).relative_to(it) for it in roots), None)
            return path if own is None or OWN & {*own.parts} else str(self.folder / own)

        sys.path[:] = map(moved, sys.path)
        for name in ("PATH", "PYTHONPATH", "PWD", *layout.PATH_VARIABLES):
            if name in os.environ:
                os.environ[name] = os.pathsep.join(map(moved, os.environ[name].split(os.pathsep)))
        for settings in (vars(sys.modules[it]) for it in _SETTINGS if it in sys.modules):
            for name in {"AIRFLOW_HOME", "DAGS_FOLDER", "PLUGINS_FOLDER"} & settings.keys():
                settings[name] = moved(settings[name])
        os.chdir(self.folder)
