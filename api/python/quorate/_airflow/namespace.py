"""Gives this process a mount namespace of its own, and mounts paths in it. Needs Linux."""

from __future__ import annotations

import ctypes
import os
import sys
from contextlib import suppress
from pathlib import Path

# From the kernel's headers.
_NEW_MOUNTS, _NEW_USERS = 0x20000, 0x10000000
_READ_ONLY, _REMOUNT, _BIND, _RECURSIVE, _SLAVE = 0x1, 0x20, 0x1000, 0x4000, 0x80000
# No set-user-ID, no devices and no execution.
_RESTRICTIONS = 0x2 | 0x4 | 0x8
_CAPABILITY_VERSION_3 = 0x20080522


def _call(name: str, *arguments: object) -> None:
    if sys.platform != "linux":
        raise OSError("mounts need Linux")
    words = [ctypes.c_ulong(it) if isinstance(it, int) else it for it in arguments]
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*words) < 0:
        raise OSError(f"the kernel refused `{name}`: {os.strerror(ctypes.get_errno())}")


def enter() -> None:
    """Raise `OSError` if this process may not have its own mounts."""
    try:
        _call("unshare", _NEW_MOUNTS)
    except OSError:
        if sys.platform != "linux":
            raise
        _enter_as_user()
    _call("mount", None, b"/", None, _RECURSIVE | _SLAVE, None)


def _enter_as_user() -> None:
    """Keep all users and groups if possible, or else our own. Only an outside process can map them."""
    pid, (entered, enters) = os.getpid(), os.pipe()
    helper = os.fork()
    if not helper:
        try:
            os.close(enters)
            if os.read(entered, 1):
                _map_ids(Path(f"/proc/{pid}"))
                os._exit(0)
        finally:
            os._exit(1)
    try:
        _call("unshare", _NEW_USERS | _NEW_MOUNTS)
        os.write(enters, b".")
    finally:
        os.close(enters)
        os.close(entered)
        status = os.waitpid(helper, 0)[1]
    if status:
        # The process has no identity now, and cannot go on.
        raise RuntimeError("could not keep the user's identity in a new user namespace")


def _map_ids(process: Path) -> None:
    for name, own in (("uid_map", os.geteuid()), ("gid_map", os.getegid())):
        ranges = map(str.split, Path("/proc/self", name).read_text().splitlines())
        try:
            (process / name).write_text("".join(f"{at} {at} {count}\n" for at, _, count in ranges))
        except OSError:
            (process / "setgroups").write_text("deny")
            (process / name).write_text(f"{own} {own} 1\n")


def drop_capabilities() -> None:
    """Give up what an ordinary user has gained through a user namespace."""
    if os.geteuid():
        header, sets = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0), (ctypes.c_uint32 * 6)()
        _call("capset", header, sets)


def bind(source: Path, target: Path) -> None:
    _call("mount", os.fsencode(source), os.fsencode(target), None, _BIND | _RECURSIVE, None)


def create(path: Path, is_folder: bool) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    if is_folder:
        path.mkdir(exist_ok=True)
    else:
        path.touch()


def _protect(mount: Path) -> None:
    """Make a mount read-only."""
    # A user namespace may not drop these flags.
    kept = os.statvfs(mount).f_flag & _RESTRICTIONS
    _call("mount", None, os.fsencode(mount), None, _REMOUNT | _BIND | _READ_ONLY | kept, None)


def conjure(path: Path, is_folder: bool) -> None:
    """Make a missing path exist in this namespace only. Its nearest folder becomes read-only."""
    above = next(it for it in path.parents if it.is_dir())
    if above == above.parent:
        raise OSError(f"{Path(*path.parts[:2])} does not exist, and cannot be created")
    extend(above, {str(path.relative_to(above)): is_folder})


def extend(folder: Path, missing: dict[str, bool]) -> None:
    """Cover a folder with a read-only one that also has these paths. True marks a folder."""
    covered = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        real = Path(f"/proc/self/fd/{covered}")
        entries = [it for it in os.scandir(real) if it.name not in missing]
        _call("mount", b"quorate", os.fsencode(folder), b"tmpfs", 0, b"mode=755,size=1m")
        for entry in entries:
            if entry.is_symlink():
                (folder / entry.name).symlink_to(os.readlink(entry))
                continue
            create(folder / entry.name, entry.is_dir())
            with suppress(OSError):
                bind(real / entry.name, folder / entry.name)
        for path, is_folder in missing.items():
            create(folder / path, is_folder)
        _protect(folder)
    finally:
        os.close(covered)
