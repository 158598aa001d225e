"""Keeps a task from missing the files that earlier tasks have left in the repository.

Each checkout lists those files in a variable. On a worker that lacks one, the DAG that wrote it
fails before any work. For other DAGs, a socket takes its place, which no program can open.
"""

from __future__ import annotations

import json
import os
import re
import socket
import stat
from contextlib import suppress
from fnmatch import fnmatch
from pathlib import Path, PurePosixPath

from .. import namespace, settings
from ..cluster import Cluster
from .checkout import Checkout, files
from .contract import Json
from .instance import Refused

NAMES_SHOWN = 5
# A variable holds 64 KiB.
LIST_BYTES_MAX = 56 * 1024
# A folder that each dbt command writes, and its key in `dbt_project.yml`.
DBT_FOLDERS = {"target": "target-path", "logs": "log-path"}

_Stamps = dict[str, tuple[int, int]]


def _listed(paths: list[str]) -> str:
    return ", ".join(sorted(paths)[:NAMES_SHOWN]) + (", ..." if len(paths) > NAMES_SHOWN else "")


def _is_marker(found: os.stat_result) -> bool:
    return found.st_mode == stat.S_IFSOCK


def _dbt_folders(top: Path, paths: list[str]) -> list[str]:
    found = []
    for project in (Path(it) for it in paths if Path(it).name == "dbt_project.yml"):
        text = (top / project).read_text(errors="replace")
        found.append(str(project.with_name(".user.yml")))
        for default, key in DBT_FOLDERS.items():
            given = re.search(rf"^{key}:\s*['\"]?([^'\"\s]+)", text, re.MULTILINE)
            found.append(os.path.normpath(project.parent / (given[1] if given else default)))
    return found


class LeftFiles:
    def __init__(self, checkout: Checkout, cluster: Cluster | None, dag_id: str) -> None:
        """A local run has no other worker, and so no `cluster`."""
        self._checkout, self._cluster, self._dag = checkout, cluster, dag_id
        self._patterns = list(json.loads(os.environ.get("DAG_SCRATCH", "[]")))
        self._patterns += _dbt_folders(checkout.root, list(files(checkout.root)))
        self._name = settings.FILES_PREFIX + checkout.id
        self._others = cluster.variables(settings.FILES_PREFIX) if cluster else {}
        self._others.pop(self._name, None)
        self._markers: list[str] = []
        self._private: _Stamps = {}
        self._before: _Stamps = {}

    @property
    def needs_mounts(self) -> bool:
        return bool(self._others)

    def begin(self, may_mount: bool) -> None:
        checkout, cluster = self._checkout, self._cluster
        if cluster:
            self._mark(self._elsewhere(), may_mount)
        self._private = self._stamps(checkout.root)
        self._before = self._stamps(checkout.shared) if cluster else {}

    def _is_scratch(self, path: str) -> bool:
        whole = PurePosixPath(path)
        names = [whole.name, *map(str, [whole, *list(whole.parents)[:-1]])]
        return any(fnmatch(name, it.strip("/")) for it in self._patterns for name in names)

    def _stamps(self, top: Path) -> _Stamps:
        found = files(top, self._is_scratch).items()
        # Mounts and markers of other tasks come and go, and have no permissions.
        return {path: (it.st_mtime_ns, it.st_size) for path, it in found if it.st_mode & 0o777}

    def _has(self, path: str, time: int | None) -> bool:
        """Whether a change has reached this worker, through a shared folder or as a copy."""
        try:
            found = (self._checkout.folder / path).lstat()
        except OSError:
            return time is None
        return time is not None and not _is_marker(found) and int(found.st_mtime) >= time

    def _elsewhere(self) -> list[str]:
        lacking = []
        for name, other in self._others.items():
            entries = other["files"]
            # An applied file is as new as the first task on this worker.
            applied = self._checkout.as_applied(list(entries))
            paths = [it for it in entries if it in applied or not self._has(it, entries[it][0])]
            paths = [it for it in paths if not self._is_scratch(it) and ".." not in Path(it).parts]
            if own := [it for it in paths if self._dag in entries[it][1]]:
                raise Refused(
                    f"an earlier task changed {_listed(own)} in {other['folder']}, which this worker "
                    f"does not share. Mount that folder at {self._checkout.shared} on all workers. "
                    "If no task on another worker reads a file, apply with `--scratch PATTERN`. "
                    f"To go on without the files, run `quorate variable rm {name}`"
                )
            lacking += [it for it in paths if not os.path.isabs(it)]
        return lacking

    def _mark(self, lacking: list[str], may_mount: bool) -> None:
        top = self._checkout.folder
        for path in (it for it, found in files(top, self._is_scratch).items() if _is_marker(found)):
            if path not in lacking:
                with suppress(OSError):
                    (top / path).unlink()
        marker = self._checkout.root / ".airflow/elsewhere"
        for target in (top / it for it in lacking):
            made = marker if os.path.lexists(target) else target
            try:
                made.parent.mkdir(parents=True, exist_ok=True)
                with suppress(FileExistsError):
                    os.mknod(made, stat.S_IFSOCK)
                if not _is_marker(target.lstat()):
                    if not may_mount:
                        raise OSError("this worker's file is older")
                    namespace.bind(marker, target)
            except OSError as error:
                raise Refused(f"a task on another worker has changed {target}: {error}") from None
        self._markers = lacking

    def advice(self, cause: str) -> str:
        named = [it for it in self._markers if it in cause or Path(it).name in cause]
        return f"; a task on another worker has changed {_listed(named)}" if named else ""

    def finish(self) -> None:
        """List what the task has left. Fail if that ends with its private copy."""
        checkout = self._checkout
        if self._cluster and checkout.id:
            with checkout.locked():
                self._publish(self._cluster, self._stamps(checkout.shared))
        now = self._stamps(checkout.root)
        if lost := [it for it in now | self._private if now.get(it) != self._private.get(it)]:
            raise Refused(
                f"the task changed {_listed(lost)} in a copy of the repository that ends with it, "
                f"because it could not use {checkout.shared}, or another version was running "
                "there. If no later task reads a file, apply with `--scratch PATTERN`"
            )

    def _publish(self, cluster: Cluster, now: _Stamps) -> None:
        changed = [it for it in now | self._before if now.get(it) != self._before.get(it)]
        if not changed:
            return
        saved = cluster.variables(self._name).get(self._name, {})
        entries: Json = dict(saved.get("files", {}))
        applied = self._checkout.as_applied(changed)
        for path in changed:
            time = now[path][0] // 10**9 if path in now else None
            earlier, dags = entries.pop(path, (None, []))
            if path not in applied and (time or (self._checkout.root / path).exists()):
                # Tasks that ran at the same time have seen the same change.
                entries[path] = time, sorted({self._dag, *(dags if earlier == time else [])})
        # The newest entries come last.
        kept = sorted(entries.items(), key=lambda it: it[1][0] or 1 << 62)
        while len(json.dumps(kept)) > LIST_BYTES_MAX:
            kept = kept[len(kept) // 4 + 1 :]
        if not kept:
            cluster.delete_variable(self._name)
            return
        folder = f"{socket.gethostname()}:{self._checkout.shared}"
        cluster.put_variable(self._name, {"folder": folder, "files": dict(kept)})
