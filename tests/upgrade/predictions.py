"""Checks that `cluster upgrade check` names exactly the workflows that an upgrade changes.

Each case runs before and after a real upgrade. Its effects are the requests that a local HTTP
server gets, the lines that its scripts write, and whether it succeeds.
"""

import hmac
import http.client
import json
import os
import threading
import uuid
import venv
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

from cluster import Binary, Cluster, expect, require

SECRET = "a-made-up-signing-secret"

# The cases that must change, each with the formats of the releases from which it does.
CHANGED = {
    "workflow/host-from-event": {1, 2, 3},
    "workflow/approval-from-event": {1, 2, 3},
    "workflow/retry-on-signal": {1, 2, 3},
    "workflow/plus-in-url": {1, 2, 3},
    "workflow/text-false": {1, 2, 3},
    "channel/failure": {1, 2, 3},
    "workflow/sql-list": {2},
    "workflow/json-number": {1},
    "workflow/leading-zero": {1},
    "workflow/hidden-module": {3},
    "workflow/team::calls-old-version": {3},
    "workflow/team::chooses-connection": {3},
    "workflow/follows-called": {3},
    "namespace/full": {3},
    "workflow/inbox": {4},
}


def serve(ledger: Path) -> HTTPServer:
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            ledger.write_text(f"{self.path} {body.decode()}")
            self.send_response_only(204)
            self.end_headers()

    server = HTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


class Predictions:
    """One server with pairs of cases: one that a release changed, and a similar one."""

    def __init__(self, root: Path, old: Binary) -> None:
        self.project = root / "project"
        self.project.mkdir(parents=True)
        self.ledger = self.project / "ledger"
        self.receiver = serve(self.ledger)
        self.url = f"http://127.0.0.1:{self.receiver.server_port}"
        self.cluster = Cluster(root)
        keys = str(root / "secret.keys")
        self.cluster.cli(old, "secret", "new-key", keys)
        options = ["--secret-keys", keys, "--http-allow", "127.0.0.1"]
        self.server = self.cluster.add_server("server", old, *options)
        self.cases: dict[str, Callable[[], object]] = {}

    def cli(self, *args: str) -> str:
        return self.cluster.cli(self.server.binary, *args)

    def succeeds(self, *args: str) -> bool:
        return self.cluster.try_cli(self.server.binary, *args).returncode == 0

    def write(self, name: str, source: dict[str, Any] | str) -> list[str]:
        """Writes a workflow file, and returns the command that applies it."""
        namespace, _, local = name.rpartition("::")
        file = self.project / f"{local}.yaml"
        file.write_text(source if isinstance(source, str) else json.dumps(source))
        return ["apply", "-f", str(file), *(["--namespace", namespace] if namespace else [])]

    def add(
        self, name: str, source: dict[str, Any] | str, start: Callable[[str], object] | None = None
    ) -> None:
        self.cli(*self.write(name, source))
        self.cases[f"workflow/{name}"] = lambda: (start or self.submit)(name)

    def add_task(self, name: str, task: dict[str, Any], **keys: Any) -> None:
        self.add(name, {"tasks": [{"id": "work", **task}], **keys})

    def submit(self, name: str) -> object:
        self.ledger.write_text("")
        return self.succeeds("submit", name, "--wait"), self.ledger.read_text()

    def post_event(self, name: str) -> bool:
        body = json.dumps({"id": str(uuid.uuid4()), "value": "b"}).encode()
        signature = "sha256=" + hmac.new(SECRET.encode(), body, "sha256").hexdigest()
        headers = {"Content-Type": "application/json", "X-Hub-Signature-256": signature}
        connection = http.client.HTTPConnection(self.server.address, timeout=30)
        connection.request("POST", f"/v1/workflows/{name}/triggers/main", body, headers)
        with connection.getresponse() as response:
            return response.status < 300

    def add_triggers(self) -> None:
        self.cluster.request(self.server, "PUT", "/v1/secrets/HOOK", {"value": SECRET})
        trigger = {"webhook": "HOOK", "params": {"p": "${{ event.body.value }}"}}
        keys = {"params": {"p": "a"}, "triggers": [trigger]}
        for name, variable in [("host-from-event", "API_HOST"), ("label-from-event", "LABEL")]:
            env = {variable: "${{ params.p }}", "KEY": "${{ secrets.HOOK }}"}
            self.add(name, {**keys, "env": env, "run": "true"}, self.post_event)
        for name, value in [("approval-from-event", "a"), ("event-adds-approval", "b")]:
            approval = {"message": "Go?", "approvers": ["ann"]}
            ask = {"id": "ask", "when": f"params.p == '{value}'", "approval": approval}
            go = {"id": "go", "needs": ["ask"], "trigger_rule": "none_failed", "run": "true"}
            self.add(name, {**keys, "tasks": [ask, go]}, self.post_event)

    def add_tasks(self) -> None:
        record = f"echo \"got $V\" >> '{self.ledger}'"
        for name, cause in [("retry-on-signal", "signal"), ("retry-on-exit", "exit")]:
            retry = {"limit": 1, "delay": "1s", "on": [cause]}
            self.add_task(name, {"run": f"V=; {record}; exit 137", "retry": retry})
        for name, value in [("plus-in-url", "a+b"), ("space-in-url", "a b")]:
            request = {"method": "POST", "url": self.url + "/?q=${{ params.q }}"}
            self.add_task(name, {"http": request}, params={"q": value})
        for name, field in [("json-number", "${{ 1 + 1 }}"), ("json-text", "${{ ds[:2] }}")]:
            self.add_task(name, {"http": {"method": "POST", "url": self.url, "json": {"n": field}}})
        for value in ("false", "no-way"):
            variable = value.replace("-", "_") + "_text"
            self.cluster.request(self.server, "PUT", f"/v1/variables/{variable}", {"value": value})
            env = {"V": "${{ 'on' if vars." + variable + " else 'off' }}"}
            self.add(f"text-{value}", {"env": env, "run": record})

        def apply_and_submit(name: str) -> object:
            self.cli("apply", "-f", str(self.project / f"{name}.yaml"))
            return self.submit(name)

        for name, value in [("leading-zero", "007"), ("plain-number", "7")]:
            source = f"vars: {{n: {value}}}\nrun: {record}\n" + "env: {V: '${{ vars.n }}'}"
            self.add(name, source, apply_and_submit)

    def add_channel(self, event: str) -> None:
        def alerts_of_a_failed_hook() -> int:
            run = self.cli("submit", "hooked", "-q").strip()
            self.cli("wait", run)
            alerts = self.cluster.get(f"/v1/runs/{run}").get("alerts", [])
            return sum(alert["channel"] == event for alert in alerts)

        self.cli(*self.write("hooked", {"hooks": {"finally": {"run": "false"}}, "run": "true"}))
        self.cli("channel", "set", event, "log", "--when", event)
        self.cases[f"channel/{event}"] = alerts_of_a_failed_hook

    def add_sql(self) -> None:
        for name, ids in [("sql-list", [1, 2]), ("sql-number", 1)]:
            query = {"query": "select 1 where 1 in (:ids)", "params": {"ids": ids}}
            sql = {"connection": "sqlite::memory:", "expect": "response.count == 1", **query}
            self.add_task(name, {"sql": sql})

    def add_imports(self) -> None:
        venv.create(self.project / "venv", symlinks=True)
        (packages,) = self.project.glob("venv/lib/*/site-packages")
        (packages / "clash.py").write_text("raise SystemExit(1)")
        (self.project / "clash.py").write_text("")
        task = {"shell": str(self.project / "venv/bin/python3"), "run": "import clash"}
        self.add_task("hidden-module", task, files="clash.py")
        if self.server.binary.has_namespaces:
            self.add_task("preferred-module", task, files="clash.py", edition=2)

    def add_calls(self) -> None:
        self.cli("namespace", "create", "team")
        self.cli("namespace", "grant", "default", "call", "--to", "team")
        work = {"id": "work", "run": "true"}
        gated = [{"id": "ask", "approval": {"message": "Go?"}}, {**work, "needs": ["ask"]}]
        for name, tasks in [("old-version", gated), ("safe-version", [{**work, "run": ":"}])]:
            self.cli(*self.write(name, {"tasks": [work]}))
            self.cli(*self.write(name, {"tasks": tasks}))
            pinned = {"name": f"default::{name}", "version": 1}
            self.add_task(f"team::calls-{name}", {"workflow": pinned})
        query = {"id": "work", "sql": {"connection": "${{ params.db }}", "query": "select 1"}}
        self.cli(*self.write("query", {"params": {"db": "one"}, "tasks": [query]}))
        for name, database in [("keeps-connection", "one"), ("chooses-connection", "two")]:
            url = {"url": "sqlite::memory:"}
            self.cluster.request(self.server, "PUT", f"/v1/connections/{database}", url)
            call = {"name": "default::query", "params": {"db": database}}
            self.add_task(f"team::{name}", {"workflow": call})

        def wait_after_call(name: str) -> bool:
            day = self.server.binary.supported_version
            date = ["--logical-time", f"2026-01-{day:02}T00:00:00Z"]
            self.cli("submit", "team::calls-safe-version", "--wait", *date)
            return self.succeeds("submit", name, "--wait", *date)

        wait = {"id": "wait", "wait": {"workflow": "safe-version", "timeout": "3s"}}
        self.add("follows-called", {"tasks": [wait]}, wait_after_call)

    def add_inbox(self) -> None:
        def loads_a_file(name: str) -> bool:
            def refusal() -> object:
                return self.cluster.get(f"/v1/workflows/{name}")["triggers"][0].get("refused_at")

            def is_loaded() -> bool:
                is_done = Path(f"{file}.done").exists()
                expect(is_done or refusal() not in (None, earlier), "it is waiting")
                return is_done

            earlier, file = refusal(), self.project / f"{uuid.uuid4()}.csv"
            file.write_text("row")
            return self.cluster.wait("the file to be loaded or refused", is_loaded)

        pattern = {"path": f"{self.project}/*.csv", "unchanged_for": "0s"}
        trigger = {"file": pattern, "poll": "1s", "params": {"p": "${{ event.path }}"}}
        keys = {"params": {"p": "a"}, "triggers": [trigger], "secrets": ["HOOK"]}
        script = {"env": {"INPUT_URI": "${{ params.p }}"}, "run": 'touch "$INPUT_URI.done"'}
        self.add("inbox", {**keys, **script}, loads_a_file)

    def add_quota(self, namespace: str, quota: str) -> None:
        def deploy() -> bool:
            (self.project / "job.sh").write_text(str(uuid.uuid4()))
            source = {"files": [namespace, "job.sh"], "run": "true"}
            return self.succeeds(*self.write(f"{namespace}::seeded", source))

        (self.project / namespace).write_bytes(os.urandom(1_200_000))
        self.cli("namespace", "create", namespace, "--max-stored-bytes", quota)
        self.cases[f"namespace/{namespace}"] = deploy

    def observe(self) -> dict[str, object]:
        return {name: case() for name, case in self.cases.items()}

    def named(self, new: Binary) -> set[str]:
        done = self.cluster.try_cli(new, "cluster", "upgrade", "check", "-o", "json")
        require(done.stdout, f"the check failed: {done.stderr}")
        report = json.loads(done.stdout)
        expect(report["complete"], f"the check could not read {report['unread']}")
        names = {f"{it['kind']}/{it['name']}" for it in report["findings"]}
        require(done.returncode == bool(names), f"exit code {done.returncode} for {names}")
        return names

    def run(self, new: Binary) -> None:
        cluster, server, old = self.cluster, self.server, self.server.binary
        self.add_triggers()
        self.add_tasks()
        self.add_channel("failure")
        self.add_channel("deadline")
        if old.has_projects:
            self.add_sql()
            self.add_imports()
        if old.has_namespaces:
            self.add_calls()
            self.add_inbox()
            self.add_quota("full", "1Mi")
            self.add_quota("roomy", "4Mi")
        before = self.observe()
        named = cluster.wait("a complete check", lambda: self.named(new))

        server.stop()
        server.start(new)
        cluster.wait("the upgrade", lambda: self.cli("cluster", "upgrade", "finalize"))
        after = self.observe()
        changed = {name for name in before if before[name] != after[name]}
        expected = {name for name in before if old.supported_version in CHANGED.get(name, ())}
        for wrong, problem in [
            (changed ^ expected, "these cases did not behave as listed"),
            (changed - named, "the check missed"),
            (named - changed, "the check named these, which did not change"),
        ]:
            effects = [(name, before.get(name), after.get(name)) for name in wrong]
            require(not wrong, f"{problem}: {effects}")
        left = cluster.wait("a complete check", lambda: self.named(new))
        require(not left, f"the check names {left} after the upgrade")
        server.stop()
        self.receiver.shutdown()
