"""An imported package reaches the workers without its keys and its untracked files."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from project import FILE, Project

SOURCE = """
    import pathlib, shop
    @task
    def look():
        folder = pathlib.Path(shop.__path__[0])
        for it in folder.rglob("*"):
            if it.is_file() and "cpython" not in it.name: note(str(it.relative_to(folder)))
    @workflow(files=%r)
    def flow(): look()
"""


@pytest.fixture
def project(tmp_path: Path) -> Project:
    project = Project(tmp_path / "work")
    project.add("shop/__init__.py", "")
    project.env["HOME"] = str(tmp_path)
    return project


def git(project: Project, line: str, codes: tuple[int, ...] = (0,)) -> int:
    command = ["git", "-c", "user.name=a", "-c", "user.email=a@example.com", *line.split()]
    code = subprocess.run(command, cwd=project.folder, env=project.env, check=False).returncode
    assert code in codes, line
    return code


def shipped(project: Project, *listed: str) -> set[str]:
    project.run(SOURCE % list(listed))
    return {it.strip("'") for it in project.notes()} - {"__init__.py"}


@pytest.mark.parametrize("layout", ["plain", "worktree", "submodule"])
def test_untracked_files_are_not_uploaded(project: Project, layout: str) -> None:
    main = "shop" if layout == "submodule" else "."
    for line in ("init -q", "add .", "commit -qm first"):
        git(project, f"-C {main} {line}")
    if layout == "worktree":
        git(project, "worktree add -q ../other")
        project.folder = project.folder.with_name("other")
    elif layout == "submodule":
        for line in ("init -q", "submodule add ./shop shop", "submodule absorbgitdirs"):
            git(project, line)
    names = {"added.json", "forced.csv", "profiles.yml", "draft.py"}
    for name in [*names, "ignored.csv"]:
        project.add(f"shop/{name}", "")
    project.add("shop/.gitignore", "*.csv\n.gitignore\n")
    git(project, "-C shop add -f added.json forced.csv")
    assert shipped(project) == names
    [note] = project.json("validate", "--strict", FILE)["items"][0]["diagnostics"]
    assert {it for it in names if f'"shop/{it}"' in note["message"]} == {"profiles.yml", "draft.py"}
    assert FILE not in note["message"]

    project.add("bin/git", "#!/bin/sh\nexit 128")
    (project.folder / "bin/git").chmod(0o755)
    project.env["PATH"] = f"{project.folder}/bin:{project.env['PATH']}"
    assert "install git" in project.cli("validate", FILE, code=1)
    assert shipped(project) == names - {"forced.csv"}


def test_keys_are_shipped_only_if_they_are_listed(project: Project) -> None:
    keys = {
        ".env": "A=1",
        "conf/.env.prod": "A=1",
        "account.json": '{"private_key": "made-up"}',
        "server.pem": "-----BEGIN PRIVATE KEY-----\nmade-up",
        "id_rsa": "made-up",
        "oauth.json": '{"client_secret": "made-up-4711"}',
        "client.json": '{"client_id": "app", "client_secret": "made-up"}',
        ".env-prod": "A=1",
        ".env_prod": "A=1",
        "master.key": "0123456789abcdef",
        "client.pk8": "0.\x02\x01\x000\x05\x06\x03+ep\x04\x22\x04 " + "k" * 32,
    }
    others = {
        ".env.example": "A=",
        ".env-example": "A=",
        "pub.key": "-----BEGIN PUBLIC KEY-----\nmade-up\n-----END PUBLIC KEY-----",
        "sort.key": "1",
        "columns.json": '{"id": "int", "client_secret": "varchar(255)"}',
        "en.json": '{"client_secret": "Client secret"}',
        "de.json": '{"client_secret": "Clientgeheimnis"}',
        "settings.json": '{"client_id": "app", "client_secret": "", "private_key": ""}',
        "README.md": "The key is:\n-----BEGIN PRIVATE KEY-----\n...\n-----END PRIVATE KEY-----",
        "ca.pem": "-----BEGIN CERTIFICATE-----",
        "a.json": '{"key": ""}',
    }
    for name, text in (keys | others).items():
        project.add(f"shop/{name}", text)
    assert shipped(project) == {*others}
    shown = project.cli("validate", "--strict", FILE)
    assert all(f"shop/{name}" in shown for name in keys), shown
    project.add(".quorateignore", "!id_rsa")
    assert shipped(project, "shop/account.json") == {*others, "account.json", "id_rsa"}
    assert shipped(project, "./shop/") == {*keys, *others}


def test_import_of_an_untracked_module_stops_a_deploy_but_no_local_run(project: Project) -> None:
    project.add("shop/__init__.py", "from .gen import early\ndef load(): import shop.gen.late")
    git(project, "init -q")
    git(project, "add shop")
    for name in ("early.py", "late.py", "unused.py"):
        project.add(f"shop/gen/{name}", "")
    assert shipped(project) == {"gen/early.py", "gen/late.py", "gen/unused.py"}
    refusal = project.cli("validate", FILE, code=1)
    assert "git add shop/gen/early.py" in refusal and "git add shop/gen/late.py" in refusal
    assert "git add shop/gen/unused.py" not in refusal
    project.add(".quorateignore", "!gen/")
    project.cli("validate", FILE)


def test_unusable_links_and_bytecode_are_left_out(project: Project) -> None:
    project.add("../outside.csv", "")
    project.add("shop/__pycache__/private.pyc", "")
    for name, target in {"far": "../../outside.csv", "broken": "gone", "loop": "."}.items():
        (project.folder / "shop" / name).symlink_to(target)
    assert shipped(project) == set()
