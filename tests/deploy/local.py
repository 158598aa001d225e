"""Checks the manual's two ways to run workflows in a container, with the commands as written."""

import os
import re
import shlex
import shutil
from pathlib import Path

from harness import DEPLOY, IMAGE, Site, attempt, expect, run

WORKFLOW = """
params: {word: hello, folder: /work}
tasks:
  write:
    env: {WORD: "${{ params.word }}", FOLDER: "${{ params.folder }}"}
    run: echo "$WORD" >> "$FOLDER/words.txt"
"""
FLOW = """
from pathlib import Path

from quorate import flow, task


@task
def double(number: int) -> int:
    return 2 * number


@flow
def answer() -> None:
    Path("/work/answer.txt").write_text(str(double(21)))
"""


def check(site: Site) -> None:
    run("podman", "tag", IMAGE, "quorate-dev")
    project = site.root / "project"
    project.mkdir(mode=0o700)
    (project / "etl.yaml").write_text(WORKFLOW)
    (project / "answer.quorate.py").write_text(FLOW)
    (project / "fails.yaml").write_text("run: exit 7")
    before = Path.cwd()
    os.chdir(project)
    try:
        check_recipe(project)
        check_dev_container(project)
    finally:
        os.chdir(before)


def check_recipe(project: Path) -> None:
    manual = (DEPLOY.parent / "docs/start/installing.md").read_text()
    (line,) = re.findall(r"^podman run .*", manual, re.MULTILINE)
    recipe = shlex.split(line)
    run(*recipe)
    expect("the recipe writes to the project", (project / "words.txt").read_text(), "hello\n")
    run(*recipe[:-1], "answer.quorate.py")
    expect("the recipe runs Python", (project / "answer.txt").read_text(), "42")
    expect("the recipe reports a failure", attempt(*recipe[:-1], "fails.yaml").returncode, 3)


def check_dev_container(project: Path) -> None:
    shutil.copy(DEPLOY / "devcontainer.json", project / ".devcontainer.json")
    options: list[str | Path] = ["--docker-path", "podman", "--workspace-folder", project]
    run("devcontainer", "up", *options)
    params = ["-p", "word=again", "-p", "folder=/workspaces/project"]
    run("devcontainer", "exec", *options, "quorate", "run", "etl.yaml", *params)
    words = (project / "words.txt").read_text()
    expect("the dev container writes to the project", words, "hello\nagain\n")
