"""Runs generated workflows on the releases and on a candidate, and compares their effects."""

import argparse
import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import textwrap
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import expressions
import graphs
import python_files
import retries
import sql
from case import Case, HarnessError, Outcome
from judge import Difference, Entry, Results
from node import Node, chunks
from reviewed import REVIEWED

ROOT = Path(__file__).resolve().parents[2]

# The generator, the counts of the short and the long form, and the cases in one unit of work.
FAMILIES = {
    "expressions": (expressions.generate, 300, 1800, 200),
    "graphs": (graphs.generate, 14, 70, 5),
    "sql": (sql.generate, 30, 150, 10),
    "python": (python_files.generate, 6, 20, 2),
    "retries": (retries.generate, 10, 52, 3),
}
# Shrinking runs a case dozens of times, and one cause often shows in many cases.
MOST_SHRUNK_PER_FAMILY = 5


class Comparison:
    """The servers of the releases, oldest first, and then that of the candidate."""

    def __init__(self, nodes: list[Node], next_version: str) -> None:
        self.nodes = nodes
        self.outcomes: list[dict[Case, Outcome]] = [{} for _ in nodes]
        releases = {node.version: self.outcomes[index] for index, node in enumerate(nodes[:-1])}
        self.results = Results(releases, self.outcomes[-1], next_version)
        self.accepted: Counter[Entry] = Counter()

    def observe(self, cases: Sequence[Case], size: int) -> None:
        new = [case for case in cases if case not in self.results.candidate]
        pool = ThreadPoolExecutor(2 * len(os.sched_getaffinity(0)))
        try:
            jobs = [
                (outcomes, pool.submit(node.observe, some))
                for some in chunks(new, size)
                for node, outcomes in zip(self.nodes, self.outcomes, strict=True)
            ]
            for outcomes, job in jobs:
                outcomes.update(job.result())
        finally:
            pool.shutdown(cancel_futures=True)

    def shrink(self, found: Difference) -> Difference:
        for case in found.case.smaller():
            self.observe([case], 1)
            for smaller in self.results.differences(found.release, case):
                if smaller.kind is found.kind and not entry_for(smaller):
                    return self.shrink(smaller)
        return found

    def judge(self, family: str, cases: Sequence[Case]) -> bool:
        """Prints the counts and each unlisted difference. Returns whether the family passes."""
        failures: dict[object, Difference] = {}
        is_vacuous = False
        for release in self.results.releases:
            counts = self.results.counts(release, family)
            found = [it for case in cases for it in self.results.differences(release, case)]
            unlisted = [it for it in found if not entry_for(it)]
            self.accepted.update(filter(None, map(entry_for, found)))
            failures |= {(it.case, it.kind): it for it in unlisted}
            print(
                f"{family:<11} {release}: {counts.generated} cases, {counts.compared} compared,"
                f" {counts.written} with a ledger; {len(found) - len(unlisted)} listed and"
                f" {len(unlisted)} unlisted differences"
            )
            if counts.is_vacuous() or (release == self.nodes[-2].version and not counts.written):
                print(f"error: too few cases of {family} did any work on {release}")
                is_vacuous = True
        by_size = sorted(failures.values(), key=lambda it: len(it.case.source()))
        for index, failure in enumerate(by_size):
            print(describe(self.shrink(failure) if index < MOST_SHRUNK_PER_FAMILY else failure))
        return not failures and not is_vacuous


def entry_for(found: Difference) -> Entry | None:
    return next((entry for entry in REVIEWED if entry.covers(found)), None)


def describe(found: Difference) -> str:
    before, after = Counter(found.before.effects or ()), Counter(found.after.effects or ())
    lines = [f"{found.release}: {effect}" for effect in (before - after).elements()]
    lines += [f"candidate: {effect}" for effect in (after - before).elements()]
    if found.after.message:
        lines.append(f"the candidate says: {found.after.message}")
    details = textwrap.indent("\n".join(lines), "#   ")
    title = f"# Unlike in {found.release}, this case {found.kind.value} (since {found.since}):"
    return f"\n{title}\n{details}\n{found.case.reproducer()}\n"


def parse_arguments(releases: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/compare-releases", description=__doc__)
    parser.add_argument(
        "oldest",
        nargs="?",
        choices=[*releases, "newest"],
        default=releases[0],
        help="compare with this release and all later ones (default: %(default)s)",
    )
    parser.add_argument("--short", action="store_true", help="generate fewer cases")
    parser.add_argument("--seed", type=int, default=1, help="default: %(default)s")
    parser.add_argument("--only", action="append", choices=FAMILIES, help="repeatable")
    return parser.parse_args()


def released_binary(version: str) -> Path:
    path = subprocess.check_output([ROOT / "scripts/released-binary", version], text=True)
    return Path(path.strip())


def candidate_binary() -> Path:
    if path := os.environ.get("QUORATE_NEW_BINARY"):
        return Path(path).resolve()
    subprocess.run(["cargo", "build", "--locked", "--quiet"], cwd=ROOT, check=True)
    return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/quorate"


def compare(comparison: Comparison, arguments: argparse.Namespace) -> bool:
    has_passed = True
    for family in arguments.only or FAMILIES:
        generate, short, long, size = FAMILIES[family]
        random = Random(f"{arguments.seed} {family}")
        cases = list(dict.fromkeys(generate(random, short if arguments.short else long)))
        comparison.observe(cases, size)
        has_passed &= comparison.judge(family, cases)
    for entry in REVIEWED:
        if count := comparison.accepted[entry]:
            print(f"{count:>5} {entry.verdict.value} in {entry.since}: {entry.name}")
    return has_passed


def main() -> int:
    releases = re.findall(r"(?m)^\d+ (\S+)", (ROOT / "tests/pinned/releases.txt").read_text())
    arguments = parse_arguments(releases)
    changelog = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    if problems := [it for entry in REVIEWED for it in entry.problems(changelog, releases)]:
        raise HarnessError("\n  ".join(["tests/differential/reviewed.py is invalid", *problems]))
    sections = re.findall(r"(?m)^## (\S+)", changelog)
    next_version = "unreleased" if sections[0] in releases else sections[0]

    start = -1 if arguments.oldest == "newest" else releases.index(arguments.oldest)
    binaries = {version: released_binary(version) for version in releases[start:]}
    binaries["candidate"] = candidate_binary()
    scratch = Path(tempfile.mkdtemp(prefix="quorate-compare-")).resolve()
    print(f"seed {arguments.seed}; a failure keeps the cases and logs in {scratch}")
    with contextlib.ExitStack() as servers:
        nodes = [Node(path, scratch / name) for name, path in binaries.items()]
        for node in nodes:
            servers.enter_context(node.serving())
        has_passed = compare(Comparison(nodes, next_version), arguments)
    if not has_passed:
        print("FAILED: restore the old behaviour, or see tests/differential/reviewed.py")
        return 1
    shutil.rmtree(scratch, ignore_errors=True)
    print("passed")
    return 0


if __name__ == "__main__":
    # An exception stops the servers, which the default action would leave running.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except (HarnessError, OSError, subprocess.SubprocessError) as error:
        print(f"error: {error}", file=sys.stderr)
        sys.exit(2)
