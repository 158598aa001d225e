"""Stores the features that format 3 added. `tests/compat/format_3.rs` uses them."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from released import (
    WORK,
    apply,
    env,
    get,
    pack,
    quorate,
    server,
    submit,
    until,
    until_task,
    worker,
    write_json,
)

SERVER_FLAGS = ""
WORKER_FLAGS = ""

DATES = "from=2026-01-01&to=2026-01-03"

PATHS = [
    "/v1/namespaces",
    "/v1/namespaces/sales",
    "/v1/shares",
    "/v1/connections",
    "/v1/workflows/rules",
    "/v1/workflows/sums",
    "/v1/workflows/edited/versions",
    "/v1/workflows/edited/versions/1",
    f"/v1/workflows/sales::orders/dates?{DATES}",
    f"/v1/workflows/finance::revenue/dates?{DATES}",
    *(f"/v1/{it}?namespace=sales" for it in ("workflows", "runs", "backfills", "tokens")),
    "/v1/runs?namespace=finance",
]

# The setup script installs a module with the name of a shipped one.
INSTALL = """
python3 -m venv --without-pip venv
PATH=$PWD/venv/bin:$PATH
for folder in venv/lib/*/site-packages; do echo "BY = 'installed'" > "$folder/clash.py"; done
"""

IMPORTS = """
files: [clash.py, own.py]
environment: installs
tasks:
  - id: show
    shell: python
    run: import clash, own; print(clash.BY, own.BY)
"""

FILES = {
    "clash.py": "BY = 'shipped'\n",
    "own.py": "BY = 'shipped'\n",
    "prices.csv": "id,price\n1,2.50\n2,4.25\n",
    "team/quorate.project.yaml": "",
    "team/lib/words.py": "GREETING = 'hello from above'\n",
    "team/flows/shared.quorate.yaml": """\
edition: 2
files: [../lib]
tasks:
  - {id: show, shell: python, preload: lib.words, run: import lib.words; print(lib.words.GREETING)}
""",
    "python/rates.py": "RATE = 3\n",
    "python/sums.quorate.py": """\
from dataclasses import dataclass
from decimal import Decimal

import rates
from quorate import context, step, task, workflow

@dataclass
class Order:
    shop: str
    amount: Decimal

@task
def orders(count: int) -> list[Order]:
    return [Order(f"shop {number}", Decimal("1.25") * number) for number in range(1, count + 1)]

@task
def convert(order: Order) -> Decimal:
    return order.amount * rates.RATE

@task(secrets=["API_TOKEN"])
def report(amounts: list[Decimal], found: list[Order]) -> None:
    print(context.date(), sum(amounts), found[-1].shop, len(context.secret("API_TOKEN")))

@workflow
def sums(count: int = 2) -> None:
    found = orders(count)
    amounts = convert.map(found)
    asked = step("ask", needs=amounts, approval={"message": "Report?"})
    report.options(needs=asked)(amounts, found)
""",
    "dags/cities.py": """\
from airflow.providers.standard.operators.bash import BashOperator
from airflow.sdk import Variable, dag, task

@dag(schedule=None, params={"factor": 2})
def cities():
    @task
    def names():
        return ["Berlin", "Lyon"]

    @task
    def length(name, params):
        return len(name) * params["factor"]

    @task
    def total(lengths):
        return f"{sum(lengths)} in {Variable.get('region')}"

    command = "echo total {{ ti.xcom_pull(task_ids='total') }} on {{ ds }}"
    total(length.expand(name=names())) >> BashOperator(task_id="show", bash_command=command)

cities()
""",
}

WORKFLOWS = {
    # Release 0.2.0 would have stored the same definition.
    "imports-plain": IMPORTS,
    "imports-format-3": IMPORTS + "    exit_codes: {skip: 99}\n",
    "imports-edition-2": "edition: 2" + IMPORTS,
    "copy": """
edition: 2
files: [prices.csv]
order: sequential
tasks:
  - id: create
    sql: {connection: shop, query: "create table if not exists prices (id integer, price text)"}
  - id: load
    copy: {from: {csv: prices.csv}, to: {connection: shop, table: prices, replace: true}}
  - id: export
    copy:
      from: {connection: shop, query: "select * from prices where id > :least"}
      to: {csv: dear.csv}
      params: {least: "${{ 1 }}"}
  - id: show
    inputs: [export]
    connections: [warehouse]
    run: cat dear.csv; echo "$WAREHOUSE_USER@$WAREHOUSE_HOST ${#WAREHOUSE_PASSWORD}"
""",
    "rules": """
edition: 2
max_active_tasks: 3
result_from: [report]
origin: {project: shop, project_code: 5, name: Rules, code: 7}
tasks:
  - {id: db.create, max_active: 1, may_skip: [unused], run: echo skip=unused >> "$QUORATE_OUTPUT"}
  - {id: unused, needs: db.create, run: echo unused}
  - {id: empty, exit_codes: {skip: 99}, run: exit 99}
  - id: fetch
    needs: db.create
    for_each: [eu, us]
    env: {AREA: "${{ item }}"}
    run: test "$AREA" = eu || { echo "no data for $AREA" >&2; exit 1; }
  - {id: load, needs: fetch, for_each: {items: [eu, us], paired_with: fetch}, run: echo load}
  - id: report
    needs: load
    trigger_rule: one_success
    count_items: true
    api_access: true
    disconnect_grace: 1m
    env: {LOADED: "${{ tasks.load.item_counts.succeeded }}"}
    run: echo "loaded $LOADED"
  - {id: db.drop, needs: report, teardown_of: db.create, run: echo drop}
""",
    # The script saves a state, and its run is paused before it starts again.
    "rescheduled": """
tasks:
  - id: poll
    exit_codes: {reschedule: 98}
    run: |
      test -z "${QUORATE_STATE-}" || { echo "resumed $QUORATE_STATE"; exit 0; }
      printf 'after=5s\\nstate=job-7\\n' > "$QUORATE_OUTPUT"
      exit 98
""",
    "both": "edition: 2\ntriggers: [{all: [rules, copy]}]\nrun: echo both",
    "paced": """
edition: 2
schedule: "0 0 3 1 1 * 2099"
concurrency: 1
catchup: {mode: last, paced: true}
tasks: [{id: step, depends_on_past: true, run: echo paced}]
""",
}

# The second date fails until its variable changes.
ORDERS = """
edition: 2
name: orders
schedule: "0 0 3 1-3 1 * 2026,2099"
tasks:
  - {id: extract, run: echo "extract in $QUORATE_NAMESPACE"}
  - id: load
    needs: extract
    env: {DAY: "${{ ds }}", BROKEN: "${{ vars.broken }}", REGION: "${{ vars.region }}"}
    run: test "$DAY" != "$BROKEN"; echo "load $DAY in $REGION"
"""

REVENUE = """
edition: 2
name: revenue
schedule: "0 0 3 1-3 1 * 2026,2099"
tasks: [{id: orders, wait: {workflow: "sales::orders"}}, {id: sum, needs: orders, run: echo sum}]
"""

LATE = """
tasks:
  - id: pay
    on_lost: fail
    run: |
      touch /tmp/quorate-fixture/paying
      until test -e /tmp/quorate-fixture/paid; do sleep 0.1; done
      echo receipt=7 >> "$QUORATE_OUTPUT"
"""


def run(line: str, code: int = 0) -> str:
    return quorate(*line.split(), code=code)


def apply_in(namespace: str, text: str) -> None:
    (WORK / "team.yaml").write_text(text.lstrip())
    run(f"apply -f team.yaml --namespace {namespace}")


def prologue(server_flags: str, worker_flags: str, runs: dict[str, str]) -> None:
    """Stores a late result, which needs a lease that ends soon."""
    with server(server_flags, lease="6s"), worker(worker_flags) as agent:
        apply("late", LATE)
        late = runs["late"] = submit("late")
        until("the payment", (WORK / "paying").exists)
        os.kill(agent, signal.SIGSTOP)
        (WORK / "paid").touch()
        until_task(late, "pay", "lost")
        os.kill(agent, signal.SIGCONT)
        until_task(late, "pay", "succeeded")
        time.sleep(2)


def set_up(out: Path) -> None:
    for name, text in FILES.items():
        (WORK / name).parent.mkdir(parents=True, exist_ok=True)
        (WORK / name).write_text(text)
    quorate("environment", "set", "installs", "--setup", INSTALL.strip())
    url = "postgres://etl@db.invalid/sales"
    quorate("connection", "set", "warehouse", url, "--password-stdin", stdin="throwaway-password")
    for line in (
        f"connection set shop sqlite:{WORK}/shop.db",
        "connection set hive jdbc:hive2://hive.invalid:10000/dw --user etl --jar drivers/hive.jar",
        "namespace create sales",
        "namespace create finance",
        "namespace create gone",
        "namespace rm gone --yes",
        "namespace set sales --weight 2 --max-slots 6 --max-live-runs 50 --max-stored-bytes 1Gi",
        "namespace set finance --schedules off",
        "namespace member set sales group:sales --role author",
        "namespace grant sales wait --to finance --workflow orders",
        "namespace share variable region --with sales",
        "variable set broken 2026-01-02 --namespace sales",
        "worker credential create reserved --namespace sales",
        "apply -f team/flows/shared.quorate.yaml",
        "apply -f python/sums.quorate.py",
    ):
        run(line)
    (out / "sales.token").write_text(run("token create ci --role author --namespace sales") + "\n")
    for name, text in WORKFLOWS.items():
        apply(name, text)
    # Old versions are packed, and each has a git commit.
    (WORK / "repository").mkdir()
    git = ["git", "-c", "user.name=fixture", "-c", "user.email=fixture@example.com"]
    for version in range(1, 4):
        (WORK / "repository/edited.yaml").write_text(f"run: echo version {version}")
        for line in ("init -q", "add edited.yaml", "commit -qm edit"):
            subprocess.run([*git, *line.split()], cwd=WORK / "repository", env=env, check=True)
        run("apply -f repository/edited.yaml")
    apply_in("sales", ORDERS)
    apply_in("finance", REVENUE)


def finish_runs(runs: dict[str, str]) -> None:
    for name in ("copy", "rules", "shared", *(it for it in WORKFLOWS if it.startswith("imports"))):
        runs[name] = submit(name, "--wait")
    run("backfill sales::orders --from 2026-01-01 --to 2026-01-02 --wait", code=3)
    run("backfill finance::revenue --from 2026-01-01 --to 2026-01-01 --wait")
    # This makes the date of `revenue` stale.
    run("repair sales::orders --from 2026-01-01 --to 2026-01-01 --task load --wait --yes")


def start_live_runs(runs: dict[str, str]) -> None:
    runs["rescheduled"] = submit("rescheduled")
    poll = f"/v1/runs/{runs['rescheduled']}/tasks/poll"
    until("the saved state", lambda: "started again" in str(get(poll)))
    quorate("pause", runs["rescheduled"])
    runs["sums"] = submit("sums", "--logical-time", "2026-01-05")
    until("the approval", lambda: get(f"/v1/runs/{runs['sums']}")["tasks"].get("asking"))


def save(out: Path) -> None:
    """Writes an object store, with a backup of another cluster that has an Airflow workflow."""
    if not (python := os.environ.get("QUORATE_TEST_AIRFLOW")):
        sys.exit("set QUORATE_TEST_AIRFLOW to a Python that has Airflow; see .ci/env.sh")
    flags = "--data store-data --secret-keys secret.keys --listen 127.0.0.1:0 --isolation none"
    flags += f" --kinds none --min-free-disk 64Mi --object-store file://{WORK}/store"
    with server(flags):
        run("variable set region eu")
        run("environment set airflow --setup :")
        run(f"airflow apply dags --environment airflow --python {python}")
        apply("kept", "tasks: [{id: write, run: echo kept; echo a > a.txt, artifacts: a.txt}]")
        kept = submit("kept", "--wait")
        until("the upload", lambda: list(WORK.glob(f"store/*/runs/{kept}/artifacts/*/*")))
        until("the upload", lambda: list(WORK.glob(f"store/*/runs/{kept}/logs/*/*")))

    def backups() -> set[Path]:
        return set(WORK.glob("store/*/backups/*"))

    earlier = backups()
    with server(f"{flags} --no-worker --backup-every 1m --backup-keep 1"):
        until("a new backup", lambda: backups() and not backups() & earlier, seconds=120)
        time.sleep(2)
    write_json(out / "store.json", {"run": kept, "token": env["QUORATE_TOKEN"]})
    pack("store", out)
