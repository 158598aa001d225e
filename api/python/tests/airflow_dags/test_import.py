"""Imports the files that Airflow exports, and compares what tasks read with what Airflow had."""

from __future__ import annotations

import itertools
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from cluster import BINARY, Node, started

from quorate._airflow import settings

from .harness import PACKAGE, Airflow, Quorate, write_files

ODD = "hush p@ss:/?#&=%41+'\"\\${{ x }}***é\n"
VARIABLES = {
    "My.key-1": "dots", "my.key-1": "", "2 words/日期": "a\nb ${{ x }}", "zip": "007", "count": "3",
    "list": json.dumps([1, {"a": None}], indent=2), "db_PASSWORD": ODD, "api-key": "ab",
    "config": json.dumps({"token": "hush"}, indent=2),
}  # fmt: skip
CONNECTIONS: dict[str, dict[str, Any]] = {
    "Sales.db-1": {
        "conn_type": "postgres",
        "host": "DB",
        "port": 5432,
        "schema": "a b/c",
        "login": "e@x",
        "password": ODD,
    },
    "cloud": {"conn_type": "google_cloud_platform", "extra": json.dumps({"key": ODD, "n": 5})},
    "chat": {"conn_type": "http", "host": "https://chat.invalid/hush", "extra": '{"n": "5"}'},
    "edge(1)": {"conn_type": "ssh", "host": "edge", "login": "etl", "password": "hush"},
    "file": {"conn_type": "sqlite", "host": "/data/a.db"},
}
EXPORT = """
    import json, os, sys
    from airflow import settings
    from airflow.cli.cli_parser import get_parser
    from airflow.models import Base, Connection, Pool, Variable, import_all_models
    from airflow.utils.session import create_session

    variables, connections = json.loads(sys.argv[2])
    import_all_models()
    Base.metadata.create_all(settings.engine)
    with create_session() as session:
        session.add_all(Variable(key=k, val=v, description=k[3:]) for k, v in variables.items())
        session.add_all(Connection(conn_id=k, **v) for k, v in connections.items())
        session.add(Pool(pool="big pool", slots=-1, include_deferred=False))
    os.chdir(sys.argv[1])
    for command in [
        "variables export v.json", "pools export p.json", "connections export c.json",
        "connections export c.yaml", "connections export uri.env",
        "connections export json.env --serialization-format json",
    ]:
        args = get_parser().parse_args(command.split())
        args.func(args)
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with started(tmp_path_factory.mktemp("server") / "data", "server", "--dev") as node:
        yield node


def read_in_task(quorate: Quorate, file: Path) -> Any:
    script = f"""import json, sys
sys.path.insert(0, {str(PACKAGE)!r})
from quorate._airflow.cluster import Cluster
c = Cluster()
with open({str(file)!r}, "w") as file:
    variables = {{key: c.variable(key) for key in c.variable_keys()}}
    json.dump([variables, [c.connection(it) for it in {list(CONNECTIONS)!r}]], file)
"""
    task = {"id": "read", "api_access": True, "shell": "python", "run": script}
    quorate.client.request("PUT", "/v1/workflows/read", {"tasks": [task]})
    quorate.client.wait(quorate.client.submit("read"))
    return json.loads(file.read_text())


def test_real_exports_round_trip(airflow: Airflow, quorate: Quorate, tmp_path: Path) -> None:
    airflow.script(EXPORT, quorate.home, json.dumps([VARIABLES, CONNECTIONS]))
    command = ["airflow", "import", f"--python={airflow.python}"]
    assert "zip created" in quorate.cli(*command, "--variables=v.json", "--dry-run")
    assert not list(quorate.items("/v1/variables"))
    quorate.cli("variable", "set", "zip", "newer")
    quorate.cli(*command, "--variables=v.json", "--pools=p.json")
    assert quorate.cli("variable", "get", "zip").strip() == "newer"
    quorate.cli(*command, "--variables=v.json", "--overwrite")
    assert quorate.client.request("GET", "/v1/pools/big_x20_pool")["slots"] == 1_000_000
    empty = dict.fromkeys(settings.FIELDS)
    expected = [VARIABLES, [{**empty, **it, "conn_id": key} for key, it in CONNECTIONS.items()]]
    for file in ("c.json", "c.yaml", "uri.env", "json.env"):
        quorate.cli(*command, f"--connections={file}")
        assert read_in_task(quorate, tmp_path / file) == expected, file
        for kind in ("variables", "secrets", "connections"):
            assert "hush" not in str(list(quorate.items(f"/v1/{kind}")))
        quorate.cli("connection", "rm", *map(settings.stored_name, CONNECTIONS))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{"a": {"conn_type": "x", "password": "hush', "invalid JSON in line 1"),
        ('{"a": "x://u:hush#1@h"}', "percent-encoded"),
        ('{"a": "x://u:hush/1@h"}', "is invalid"),
        ('{"a": "x://h", "a": "x://u:hush@h"}', "occurs twice"),
        (json.dumps({"a": {"conn_type": "x", "extra": "hush" * 5000}}), "16384 bytes"),
    ],
    ids=range(5),
)
def test_bad_file_changes_nothing(quorate: Quorate, text: str, message: str) -> None:
    write_files(quorate.home, {"v.json": '{"good": 1}', "c.json": text})
    with pytest.raises(AssertionError, match=message) as failed:
        quorate.cli(
            "airflow",
            "import",
            "--variables=v.json",
            "--connections=c.json",
            f"--python={sys.executable}",
        )
    assert "hush" not in str(failed.value)
    assert not list(quorate.items("/v1/variables"))


def test_edited_env_file_is_read_and_an_empty_one_is_refused(quorate: Quorate) -> None:
    edited = """a="redis://h:1"\r\nb='{"conn_type": "redis", "host": "h", "port": "1"}'"""
    write_files(quorate.home, {"edited.env": edited, "empty.env": ""})
    quorate.cli("airflow", "import", "--connections=edited.env")
    assert [it["url"] for it in quorate.items("/v1/connections")] == ["airflow+redis://h:1"] * 2
    with pytest.raises(AssertionError, match="has no connections"):
        quorate.cli("airflow", "import", "--connections=empty.env")


def test_different_keys_get_different_names() -> None:
    keys = ["".join(it) for it in itertools.product(["_", "x", "2E", ".", "é", "x5F"], repeat=5)]
    assert settings.variable_keys(map(settings.variable_name, keys), []) == sorted(keys)


DAG = """
    from airflow.sdk import DAG, Variable, task
    from airflow.providers.sqlite.hooks.sqlite import SqliteHook

    with DAG("reads", schedule=None):
        @task(task_id=Variable.get("task.name", "fallback"))
        def copy():
            row = SqliteHook("db").get_first("select file from pragma_database_list")
            with open(row[0] + ".txt", "w") as file:
                file.write(Variable.get("api_token") + Variable.get("suffix", ""))

        copy()
"""


@pytest.mark.long
def test_dag_reads_settings_while_parsed_and_in_a_hook(airflow: Airflow, quorate: Quorate) -> None:
    home = quorate.home
    files = {
        "dags/reads.py": DAG,
        "v.json": '{"task.name": "chosen", "api_token": "hush"}',
        "c.json": json.dumps({"db": {"conn_type": "sqlite", "host": f"{home}/local"}}),
    }
    write_files(home, files)
    flags = ["--variables=v.json", "--connections=c.json", "--var=suffix=!"]
    command = [os.fspath(BINARY), "airflow", "run", "dags", "reads", *flags]
    subprocess.run(command, cwd=home, env=airflow.env(), check=True)
    assert (home / "local.txt").read_text() == "hush!"

    quorate.cli("airflow", "import", flags[0])
    quorate.cli("connection", "set", "db", f"sqlite:{home}/native")
    quorate.apply(airflow, home / "dags")
    assert quorate.run_all(["reads"])["reads"].tasks == {("chosen", -1): "success"}
    assert (home / "native.txt").read_text() == "hush"

    write_files(home, {"dags/reads.py": DAG.replace("task.name", "api_token")})
    with pytest.raises(AssertionError, match="only tasks may read it"):
        quorate.apply(airflow, home / "dags")
