"""The console shows the source and the commit of a Python workflow."""

import subprocess
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from cluster import BINARY, started

from quorate.client import Client

SOURCE = """from quorate import task, workflow

@task
def greet() -> None:
    print("<b>")

@workflow(files=["../etl.quorate.py"])
def etl() -> None:
    greet()
"""


def test_python_source_takes_the_place_of_the_editor(tmp_path: Path) -> None:
    repo = tmp_path / "repo"
    (repo / "flows").mkdir(parents=True)
    (repo / "flows/etl.quorate.py").write_text(SOURCE)
    (repo / "etl.quorate.py").write_text("# another file of the same name")
    (repo / "quorate.project.yaml").write_text("pools: {one: 1}")
    git = ["git", "-c", "user.name=ann", "-c", "user.email=ann@example.com"]
    for words in ("init", "add .", "commit -m first", "rev-parse HEAD"):
        commit = subprocess.check_output([*git, *words.split()], cwd=repo, text=True).strip()

    with started(tmp_path / "node", "server", "--no-tokens", "--no-worker") as node:

        def page(tab: str) -> str:
            url = f"http://{node.address}/workflows/etl/{tab}"
            with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
                return str(response.read(), "utf-8")

        subprocess.run([BINARY, "apply", f"--address={node.address}", repo / "flows"], check=True)
        for shown in (page("edit"), page("versions")):
            assert "print(&#34;&#60;b&#62;&#34;)" in shown and f'"{commit}"' in shown
            assert 'name="source"' not in shown

        copy = "# Generated from etl.quorate.py. Do not edit.\nfiles: [a]\nrun: cat a"
        Client(node.address).put_workflow("etl", copy, {"a": ""})
        assert 'name="source"' in page("edit")
