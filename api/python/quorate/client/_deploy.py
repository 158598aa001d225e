"""Stores workflows: a project through the CLI, or one source with its files through the API."""

from __future__ import annotations

import hashlib
import io
import json
import logging
import os
import shutil
import subprocess
import sys
import sysconfig
import tarfile
from collections.abc import Mapping, Sequence

from ._errors import ApplyError, ClientError
from ._results import Applied
from ._settings import Settings
from ._transport import Request, Transport, new_key, route

_log = logging.getLogger("quorate.client")


def find_binary() -> str | None:
    """Prefer the binary of this installation, whose environment may not be activated."""
    path = os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()])
    return shutil.which("quorate", path=path)


def apply(settings: Settings, arguments: Sequence[str]) -> list[Applied]:
    """Run `quorate apply`, which alone knows ignore rules, project files and targets."""
    binary = find_binary()
    if binary is None:
        raise ClientError(
            "apply() needs the quorate binary, which runs on Linux; put it on PATH, or store one "
            "workflow with put_workflow()"
        )
    ran = subprocess.run(
        [binary, "apply", "--output=json", "--color=never", *arguments],
        # A Python workflow needs the packages of the caller's environment.
        env={"QUORATE_PYTHON": sys.executable, **settings.environment()},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        check=False,
    )
    notes = ran.stderr.strip()
    if ran.returncode:
        raise ApplyError(notes, ran.returncode)
    if notes:
        _log.log(logging.WARNING if "\nwarning" in f"\n{notes}" else logging.INFO, "%s", notes)
    return [Applied.of(item) for item in json.loads(ran.stdout)["items"]]


def put(transport: Transport, name: str, source: str, files: Mapping[str, str | bytes]) -> Applied:
    """Upload the files, and then store the workflow."""
    bundle = None
    if files:
        archive = _pack(files)
        bundle = hashlib.sha256(archive).hexdigest()
        transport.send(Request("PUT", route("bundles", bundle), {}, archive, "application/x-tar"))
    path, query = route("workflows", name), {"bundle": bundle}
    request = Request("PUT", path, query, source.encode(), "application/yaml", new_key())
    stored = transport.call(request)
    for warning in stored.get("warnings", []):
        _log.warning("%s: %s", name, warning["message"])
    return Applied.of(stored)


def _pack(files: Mapping[str, str | bytes]) -> bytes:
    """The same files give the same archive, and so no new version."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.GNU_FORMAT, encoding="utf-8") as tar:
        for path, content in sorted(files.items()):
            data = content.encode() if isinstance(content, str) else content
            entry = tarfile.TarInfo(path)
            entry.size, entry.mode = len(data), 0o755 if data.startswith(b"#!") else 0o644
            tar.addfile(entry, io.BytesIO(data))
    return buffer.getvalue()
