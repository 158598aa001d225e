"""A worker that has uv takes each package from the index that the settings name."""

from __future__ import annotations

import functools
import json
import subprocess
import sys
import threading
import zipfile
from collections.abc import Iterator
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from project import Project, tool

VERSIONS = {"PRIVATE": "2.4", "PUBLIC": "0.1"}
CONF, REQUIREMENTS, PROJECT = ".config/pip/pip.conf", "requirements.txt", "pyproject.toml"
BOTH = {"PIP_INDEX_URL": "PRIVATE", "PIP_EXTRA_INDEX_URL": "PUBLIC"}
PRIVATE, MIRROR = ({CONF: f"[global]\nindex-url = {it}"} for it in VERSIONS)
DEPENDS = "[project]\nname = 'a'\nversion = '1'\ndependencies = ['acme']\n"
EXPLICIT = "[[tool.uv.index]]\nname = 'x'\nexplicit = true\nurl = "

# A key in capitals is a variable, and any other is a file.
FOR_PIP = {
    "extra index": BOTH,
    "same index for uv": BOTH | {"UV_EXTRA_INDEX_URL": "PUBLIC/"},
    "pinned": BOTH | {REQUIREMENTS: "acme==2.4"},
    "included file": MIRROR | {REQUIREMENTS: "-r b.txt", "b.txt": "--index-url PRIVATE\nacme"},
    "indented keys": {CONF: "[global]\n  timeout = 9\n  index-url = PRIVATE"},
    "comment": {CONF: "[global] # ours\nindex-url = PRIVATE"},
    "quiet": {CONF: "[global]\nquiet = 1\nindex-url = PUBLIC\n[install]\nindex_url: PRIVATE"},
    "named file": {"PIP_CONFIG_FILE": "a.ini", "a.ini": PRIVATE[CONF]},
    "unrelated index of uv": PRIVATE | {PROJECT: EXPLICIT + "'PUBLIC'"},
    "requirements": {
        "PIP_CONFIG_FILE": "/dev/null",
        REQUIREMENTS: "-i PRIVATE\n--extra-index-url PUBLIC\nacme",
    },
}
FOR_UV = {
    "extra index beside pip's": {"PIP_INDEX_URL": "PUBLIC", "UV_EXTRA_INDEX_URL": "PRIVATE"},
    "main index beside pip's": {"PIP_INDEX_URL": "PUBLIC", "UV_INDEX_URL": "PRIVATE"},
    "project file": {"PIP_INDEX_URL": "PUBLIC", "uv.toml": "[[index]]\nurl = 'PRIVATE'"},
    "user file": MIRROR | {".config/uv/uv.toml": "extra-index-url = ['PRIVATE']"},
    "variable": MIRROR | {"UV_DEFAULT_INDEX": "PRIVATE"},
    "added index": MIRROR | {"UV_INDEX": "PRIVATE"},
    "added index without the package": PRIVATE | {"UV_INDEX": "PUBLIC/none"},
    "machine's extra index": {
        "PIP_INDEX_URL": "PUBLIC",
        ".config/uv/uv.toml": "extra-index-url = ['PRIVATE']",
    },
    "pip's links": {"PIP_FIND_LINKS": "PUBLIC/acme/", "etc/uv/uv.toml": "index-url = 'PRIVATE'"},
    "source": MIRROR
    | {PROJECT: f"{DEPENDS}{EXPLICIT}'PRIVATE'\n[tool.uv.sources]\nacme.index = 'x'"},
}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    root = tmp_path_factory.mktemp("indexes")
    for index, version in VERSIONS.items():
        (folder := root / index / "acme").mkdir(parents=True)
        with zipfile.ZipFile(folder / f"acme-{version}-py3-none-any.whl", "w") as wheel:
            wheel.writestr("acme.py", f"print('has acme-{version}')")
            about = f"acme-{version}.dist-info"
            wheel.writestr(
                f"{about}/METADATA", f"Metadata-Version: 2.1\nName: acme\nVersion: {version}"
            )
            wheel.writestr(f"{about}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true")
            wheel.writestr(f"{about}/RECORD", "")
    handler = functools.partial(SimpleHTTPRequestHandler, directory=str(root))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as http:
        threading.Thread(target=http.serve_forever).start()
        yield f"http://127.0.0.1:{http.server_port}"
        http.shutdown()


def prepare(folder: Path, server: str, settings: dict[str, str]) -> Project:
    """Write `w.json`, whose task imports the package."""
    project = Project(folder)
    project.env["PATH"] += f":{Path(tool('QUORATE_TEST_UV')).parent}"
    # The system's file stands for uv's default, and the proxy keeps both tools from the real one.
    env = {"XDG_CONFIG_DIRS": f"{folder}/etc", "HTTPS_PROXY": server, "HOME": str(folder)}
    files = []
    defaults = {REQUIREMENTS: "acme", "etc/uv/uv.toml": "index-url = 'PUBLIC'"}
    for name, text in (defaults | settings).items():
        text = text.replace("PRIVATE", f"{server}/PRIVATE").replace("PUBLIC", f"{server}/PUBLIC")
        if name.isupper():
            env[name] = text
        else:
            project.add(name, text)
            files.append(name)
    python = {"requirements": PROJECT if DEPENDS in settings.get(PROJECT, "") else REQUIREMENTS}
    keys = {"env": env, "files": files, "python": python, "run": "python -c 'import acme'"}
    project.add("w.json", json.dumps(keys))
    project.env |= env
    return project


@pytest.mark.parametrize("case", FOR_PIP)
def test_a_task_gets_the_package_that_pip_installs(tmp_path: Path, server: str, case: str) -> None:
    project = prepare(tmp_path, server, FOR_PIP[case])
    pip = [sys.executable, "-m", "pip", "--disable-pip-version-check", "install", "-t", "judge"]
    subprocess.run([*pip, "-r", REQUIREMENTS], cwd=tmp_path, env=project.env, check=True)
    [installed] = tmp_path.glob("judge/*.dist-info")
    assert installed.stem == "acme-2.4"
    assert f"has {installed.stem}" in project.cli("run", "w.json")


def test_pip_installs_the_dependencies_of_a_project(tmp_path: Path, server: str) -> None:
    project = prepare(tmp_path, server, BOTH | {PROJECT: DEPENDS})
    assert "has acme-2.4" in project.cli("run", "w.json")


@pytest.mark.parametrize("case", FOR_UV)
def test_a_workflow_keeps_its_settings_of_uv(tmp_path: Path, server: str, case: str) -> None:
    assert "has acme-2.4" in prepare(tmp_path, server, FOR_UV[case]).cli("run", "w.json")


def test_sources_that_neither_tool_has_in_full_fail_the_build(tmp_path: Path, server: str) -> None:
    settings = {CONF: MIRROR[CONF] + "\nextra-index-url = PRIVATE", "UV_INDEX": "PUBLIC"}
    shown = prepare(tmp_path, server, settings).cli("run", "w.json", code=3)
    assert "name all sources for one tool" in shown and "has acme" not in shown


# Both versions are in reach, and each case must get the lower one.
ALL = {REQUIREMENTS: "--find-links PUBLIC/acme/\nacme", "c.txt": "acme<1"}
RESTRICTED = {
    "pip's constraint": ALL | {"UV_INDEX_URL": "PRIVATE", "PIP_CONSTRAINT": "c.txt"},
    "uv's constraint": ALL | {"PIP_INDEX_URL": "PRIVATE", "UV_CONSTRAINT": "c.txt"},
    "uv's resolution": ALL | {"PIP_INDEX_URL": "PRIVATE", "uv.toml": "resolution = 'lowest'"},
    "uv's order": BOTH | {"UV_INDEX_URL": "PRIVATE", "UV_EXTRA_INDEX_URL": "PUBLIC"},
}


@pytest.mark.parametrize("case", RESTRICTED)
def test_no_restriction_of_either_tool_is_dropped(tmp_path: Path, server: str, case: str) -> None:
    assert "has acme-0.1" in prepare(tmp_path, server, RESTRICTED[case]).cli("run", "w.json")
