"""Keeps a task from missing the files that earlier tasks have left in the repository.

Each checkout has a variable, which says when it was last used and which files tasks have changed.

- While it is the only one, tasks share it.
- Beside other checkouts, a task runs in its private copy, and fails if it leaves a file there.
- If another checkout has changes from a time when it was alone, no task starts without them.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import socket
import time
from fnmatch import translate
from functools import cache
from itertools import accumulate
from pathlib import Path

from .. import layout, settings
from ..cluster import Cluster
from .checkout import Checkout, files
from .contract import Json
from .instance import Refused

NAMES_SHOWN = 5
# A variable holds 64 KiB.
LIST_BYTES_MAX = 56 * 1024
# A checkout renews its time of use after an hour, and counts for two days.
RENEW_SECONDS, USED_SECONDS = 3600, 2 * 86400
# The folders that dbt writes, and their keys in `dbt_project.yml`.
DBT_FOLDERS = {"target": "target-path", "logs": "log-path", "dbt_packages": "packages-install-path"}

_ADVICE = (
    f"Give all workers one shared folder in {layout.CHECKOUTS}. If no task on another worker reads "
    "a file, apply with `--scratch PATTERN`"
)

_Stamps = dict[str, tuple[int, int]]


def _listed(paths: list[str]) -> str:
    return ", ".join(sorted(paths)[:NAMES_SHOWN]) + (", ..." if len(paths) > NAMES_SHOWN else "")


@cache
def _pattern(*patterns: str) -> re.Pattern[str]:
    return re.compile("|".join(translate(it.strip("/")) for it in patterns) or "(?!)")


def _matches(path: str, patterns: list[str]) -> bool:
    """Whether a pattern matches a file or one of its folders, by its name or by its path."""
    names = path.split("/")
    return any(map(_pattern(*patterns).match, [*names, *accumulate(names, "{}/{}".format)]))


def _stamps(top: Path, skipped: list[str]) -> _Stamps:
    match = _pattern(*skipped).match
    found = files(top, lambda path: bool(match(path) or match(path.rpartition("/")[2]))).items()
    # The placeholders of other tasks' mounts come and go, and have no permissions.
    return {path: (it.st_mtime_ns, it.st_size) for path, it in found if it.st_mode & 0o777}


def _changes(before: _Stamps, now: _Stamps) -> list[str]:
    return [it for it in now | before if now.get(it) != before.get(it)]


def _dbt_folders(top: Path) -> list[str]:
    found = []
    for project in (Path(it) for it in files(top) if it.rpartition("/")[2] == "dbt_project.yml"):
        text = (top / project).read_text(errors="replace")
        found += [str(project.with_name(it)) for it in (".user.yml", "package-lock.yml")]
        for default, key in DBT_FOLDERS.items():
            given = re.search(rf"^{key}:\s*['\"]?([^'\"\s]+)", text, re.MULTILINE)
            found.append(os.path.normpath(project.parent / (given[1] if given else default)))
    return found


class LeftFiles:
    def __init__(self, checkout: Checkout, cluster: Cluster | None, repository: str) -> None:
        """A local run has no other worker, and so no `cluster`."""
        self._checkout, self._cluster = checkout, cluster if checkout.id else None
        self._scratch = list(json.loads(os.environ.get("DAG_SCRATCH", "[]")))
        self._dbt = _dbt_folders(checkout.root)
        prefix = f"{settings.FILES_PREFIX}{repository}_"
        self._name = prefix + checkout.id
        self._others = cluster.variables(prefix) if cluster else {}
        own = self._others.pop(self._name, {})
        used = [name for name, it in self._others.items() if it["used"] > time.time() - USED_SECONDS]
        self._rivals = sorted(used)
        self.is_shared = not used or bool(self._kept(own))
        # Two entries show every worker that it is not alone, however many come and go.
        if self._cluster and own.get("used", 0) < time.time() - RENEW_SECONDS and len(used) < 2:
            self._record(self._cluster, {})
            for name in self._others.keys() - used:
                if not self._others[name]["files"]:
                    self._cluster.delete_variable(name)
        self._private: _Stamps = {}
        self._shared: _Stamps = {}

    def _kept(self, record: Json) -> list[str]:
        return [it for it in record.get("files", {}) if not _matches(it, self._scratch + self._dbt)]

    def begin(self) -> None:
        checkout = self._checkout
        for name, other in self._others.items():
            paths = self._kept(other)
            # An applied file is as new as the first task on this worker.
            applied = checkout.as_applied(paths)
            if lacking := [it for it in paths if it in applied or not self._has(it, other)]:
                raise Refused(
                    f"earlier tasks changed {_listed(lacking)} in another checkout. Copy all of "
                    f"it, with its hidden files, or go on without it: `quorate variable rm {name}`. "
                    f"It is {other['folder']}, and this one is {checkout.shared}. {_ADVICE}"
                )
        self._private = _stamps(checkout.root, self._dbt)
        self._shared = _stamps(checkout.shared, self._scratch + self._dbt) if self._cluster else {}

    def _has(self, path: str, record: Json) -> bool:
        """Whether a change has reached this worker as a copy."""
        changed, own = record["files"][path], self._checkout.folder / path
        return bool(changed and int(own.stat().st_mtime) >= changed) if own.exists() else not changed

    def finish(self) -> None:
        """List what the task has changed. Fail if that ends with its private copy."""
        checkout = self._checkout
        if self._cluster:
            now = _stamps(checkout.shared, self._scratch + self._dbt)
            if changed := _changes(self._shared, now):
                self._record(self._cluster, {it: now.get(it, (0,))[0] // 10**9 for it in changed})
        lost = []
        for path in _changes(self._private, _stamps(checkout.root, self._dbt)):
            if not _matches(path, self._scratch):
                lost.append(path)
            elif checkout.id and checkout.folder == checkout.root:
                self._keep(path)
        if lost:
            cause = f"it could not use {checkout.shared}, where another version may be running"
            if not self.is_shared:
                other = self._others[self._rivals[0]]["folder"]
                cause = f"other tasks run in {other}, which this worker does not share. {_ADVICE}"
                cause += f". If that worker is gone, run `quorate variable rm {self._rivals[0]}`"
            raise Refused(f"later tasks would miss the changes to {_listed(lost)}, because {cause}")

    def _keep(self, path: str) -> None:
        own, shared = self._checkout.root / path, self._checkout.shared / path
        if not os.path.lexists(own):
            shared.unlink(missing_ok=True)
        elif own.is_file() and not (shared.exists() and shared.samefile(own)):
            shared.parent.mkdir(parents=True, exist_ok=True)
            os.replace(shutil.copy2(own, f"{shared}.{os.urandom(4).hex()}"), shared)

    def _record(self, cluster: Cluster, changed: dict[str, int]) -> None:
        """`changed` has the time of each change, or 0 for a removal."""
        checkout = self._checkout
        with checkout.locked():
            entries = cluster.variables(self._name).get(self._name, {}).get("files", {}) | changed
            applied = checkout.as_applied(list(changed))
            for path, at in changed.items():
                if path in applied or not at and not checkout.was_applied(path):
                    del entries[path]
            # One file is enough to stop a task on another worker.
            kept = sorted(entries.items(), key=lambda it: it[1])
            while len(json.dumps(kept)) > LIST_BYTES_MAX:
                kept = kept[len(kept) // 4 + 1 :]
            folder = f"{socket.gethostname()}:{checkout.shared}"
            record = {"folder": folder, "used": int(time.time()), "files": dict(kept)}
            cluster.put_variable(self._name, record)
