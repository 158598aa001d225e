"""Runs cases on a private server of one binary, and collects their effects."""

import contextlib
import http.client
import itertools
import json
import os
import re
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from case import FOLDER, NAME, Case, HarnessError, Json, Outcome, T, version_key
from expressions import Batch, ExpressionCase

# The limit for every wait, in seconds. Only a failing test waits this long.
DEADLINE = 600
EXPRESSIONS_PER_RUN = 40
FILES_PER_VALIDATION = 200


def wait_for(what: str, probe: Callable[[], T | None]) -> T:
    end = time.monotonic() + DEADLINE
    while not (found := probe()):
        if time.monotonic() > end:
            raise HarnessError(f"timed out waiting for {what}")
        time.sleep(0.05)
    return found


def chunks(items: Sequence[T], size: int) -> Iterator[Sequence[T]]:
    return (items[start : start + size] for start in range(0, len(items), size))


class Node:
    def __init__(self, binary: Path, root: Path) -> None:
        self.binary = binary
        self.root = root
        self.numbers = itertools.count()
        (root / "home").mkdir(parents=True)
        # Nothing else is inherited, so no setting can point to a real cluster.
        self.environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.defpath}",
            "HOME": str(root / "home"),
            "LANG": "C.UTF-8",
            "TZ": "UTC",
        }
        self.version = self.cli(root, "--version").stdout.split()[1]
        self.port = 0

    @contextlib.contextmanager
    def serving(self) -> Iterator["Node"]:
        log = self.root / "server.log"
        arguments = ["server", "--dev", "--no-tokens", "--listen", "127.0.0.1:0"]
        # A busy machine must not lose a lease, which would repeat tasks.
        arguments += ["--lease", "120s", "--slots", "4"]
        with log.open("wb") as output:
            server = subprocess.Popen(
                [self.binary, *arguments],
                cwd=self.root,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )

        def address() -> re.Match[str] | None:
            if server.poll() is not None:
                raise HarnessError(f"the server of {self.version} exited; see {log}")
            return re.search(r"listening on (http://127\.0\.0\.1:(\d+))\s", log.read_text())

        try:
            found = wait_for(f"the server of {self.version}", address)
            self.environment["QUORATE_ADDR"], self.port = found[1], int(found[2])
            yield self
        finally:
            server.terminate()
            try:
                server.wait(30)
            except subprocess.TimeoutExpired:
                server.kill()
                server.wait()

    def cli(self, folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self.binary, f"--timeout={DEADLINE}s", *arguments],
            cwd=folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=DEADLINE,
            check=False,
        )

    def items(self, path: str) -> list[Json]:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=DEADLINE)
        with contextlib.closing(connection):
            connection.request("GET", path)
            response = connection.getresponse()
            if response.status != 200:
                raise HarnessError(f"{self.version} answered {response.status} to GET {path}")
            return list(json.load(response)["items"])

    def is_at_least(self, version: str) -> bool:
        return version_key(self.version) >= version_key(version)

    def observe(self, cases: Sequence[Case]) -> dict[Case, Outcome]:
        """Validates and runs the cases. Leaves out those that are too new for this binary."""
        outcomes: dict[Case, Outcome] = {}
        supported = [case for case in cases if self.is_at_least(case.oldest_release())]
        for some in chunks(supported, FILES_PER_VALIDATION):
            outcomes.update(self.validate(some))
        by_edition: dict[int, list[ExpressionCase]] = {}
        results: dict[Case, Outcome] = {}
        for case, outcome in outcomes.items():
            if outcome.effects is None:
                continue
            if isinstance(case, ExpressionCase):
                by_edition.setdefault(case.edition, []).append(case)
            else:
                results[case] = self.execute(case)
        for expressions in by_edition.values():
            for batch in chunks(expressions, EXPRESSIONS_PER_RUN):
                results.update(self.evaluate(Batch(tuple(batch))))
        for case, result in results.items():
            message = "; ".join(filter(None, [result.message, outcomes[case].message]))
            outcomes[case] = replace(outcomes[case], effects=result.effects, message=message)
        return outcomes

    def prepare(self, case: Case) -> Path:
        """Writes the files of a case to a new folder, which has the name of its workflow."""
        folder = self.root / "cases" / f"case{next(self.numbers)}"
        folder.mkdir(parents=True)
        for name, text in case.files().items():
            filled = text.replace(FOLDER, str(folder)).replace(NAME, folder.name)
            (folder / name).write_text(filled, encoding="utf-8")
        return folder

    def validate(self, cases: Sequence[Case]) -> Iterator[tuple[Case, Outcome]]:
        files = {str(self.prepare(case) / case.file_name): case for case in cases}
        strict = self.reports(list(files), "--strict") if self.is_at_least("0.2.0") else {}
        passed = {file for file, report in strict.items() if report["valid"]}
        reports = strict | self.reports([file for file in files if file not in passed])
        for file, case in files.items():
            found = reports[file].get("diagnostics", [])
            yield (
                case,
                Outcome(
                    effects=() if reports[file]["valid"] else None,
                    passes_strict=file in passed if strict else None,
                    remarks=frozenset(it["name"] for it in found if "name" in it),
                    message="; ".join(it["message"] for it in found if it["severity"] != "note"),
                ),
            )

    def reports(self, files: list[str], *flags: str) -> dict[str, Json]:
        if not files:
            return {}
        result = self.cli(self.root, "validate", "-o", "json", *flags, *files)
        if result.returncode not in (0, 1) or not result.stdout:
            raise HarnessError(f"`validate` of {self.version} failed: {result.stderr}")
        return {report["file"]: report for report in json.loads(result.stdout)["items"]}

    def finished_runs(self, folder: Path) -> list[Json]:
        """Waits for the runs of a case to end, and returns them, newest first."""
        runs: list[Json] = []

        def have_ended() -> bool:
            runs[:] = self.items(f"/v1/runs?workflow={folder.name}")
            return all("ended_at" in run for run in runs)

        wait_for(f"the runs of {folder}", have_ended)
        return sorted(runs, key=lambda run: -run["created_index"])

    def tasks(self, run: Json) -> list[Json]:
        return self.items(f"/v1/runs/{run['id']}/tasks?limit=1000")

    def execute(self, case: Case) -> Outcome:
        folder = self.prepare(case)
        create_database(folder)
        effects, problems, last = [], [], "no-run"
        for command in case.commands():
            words = [last if it == "@last" else it.replace(NAME, folder.name) for it in command]
            result = self.cli(folder, *words)
            found = [f"exit code {result.returncode}"]
            runs = self.finished_runs(folder)
            if runs and runs[0]["id"] != last:
                last = runs[0]["id"]
                found.append(f"run {runs[0]['state']} {json.dumps(runs[0].get('outputs', {}))}")
                for task in sorted(self.tasks(runs[0]), key=lambda task: task["id"]):
                    if task["state"] == "failed" and not task["attempts_begun"]:
                        # An expression could not be evaluated.
                        return Outcome(None, message=task.get("note", ""))
                    codes = [attempt.get("exit_code") for attempt in task["attempts"]]
                    found.append(f"task {task['id']} {task['state']}")
                    found += [f"task {task['id']} exit code {code}" for code in codes if code]
                    problems += [it["reason"] for it in task["attempts"] if "reason" in it]
            elif result.returncode != 0:
                problems.append(result.stderr.strip())
            found += [f"ledger {line}" for line in take_ledger(folder)]
            effects += [f"{command[0]}: {effect}" for effect in found]
        effects += read_rows(folder)
        return Outcome(None if last == "no-run" else tuple(effects), message="; ".join(problems))

    def evaluate(self, batch: Batch) -> Iterator[tuple[Case, Outcome]]:
        folder = self.prepare(batch)
        result = self.cli(folder, *batch.commands()[0])
        runs = self.finished_runs(folder)
        if not runs:
            raise HarnessError(f"{self.version} refused the valid file {folder}: {result.stderr}")
        yield from batch.outcomes(self.tasks(runs[0]), take_ledger(folder))


def take_ledger(folder: Path) -> list[str]:
    """Empties the ledger. Its lines are sorted, because parallel tasks write in any order."""
    ledger = folder / "ledger"
    if not ledger.exists():
        return []
    lines = ledger.read_text(encoding="utf-8").splitlines()
    ledger.unlink()
    return sorted(lines)


def create_database(folder: Path) -> None:
    if (setup := folder / "setup.sql").exists():
        with contextlib.closing(sqlite3.connect(folder / "case.db")) as database:
            database.executescript(f"pragma synchronous = off; {setup.read_text()}")


def read_rows(folder: Path) -> list[str]:
    if not (folder / "case.db").exists():
        return []
    with contextlib.closing(sqlite3.connect(folder / "case.db")) as database:
        query = "select name from sqlite_master where type = 'table' and name not like 'quorate%'"
        return sorted(
            f"row {table} {row!r}"
            for (table,) in database.execute(query).fetchall()
            for row in database.execute(f'select * from "{table}"')
        )
