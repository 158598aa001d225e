"""A run fails, something changes, and the run is retried. The ledger shows what ran again."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from random import Random

from case import FOLDER, LEDGER, NAME, Case, Command, Json, without_one, workflow_file

# Tasks that succeed in the first run, except for one item of `loop`.
UPSTREAM: dict[str, Json] = {
    "plain": {},
    "reads-parameter": {"env": {"V": "${{ params.region }}"}},
    "reads-variable": {"env": {"V": f"${{{{ vars.{NAME} }}}}"}},
    "own-environment": {"environment": NAME},
    "at-most-once": {"on_lost": "fail"},
    "loop": {"for_each": ["a", "flaky"], "env": {"V": "${{ item }}"}},
}

# The command between the runs, and the upstream task that the change concerns.
CHANGES: dict[str, tuple[Command, str]] = {
    "environment-added": (("environment", "set", NAME, "ZONE=a", "MODE=cold"), "own-environment"),
    "environment-changed": (("environment", "set", NAME, "ZONE=b"), "own-environment"),
    "environment-same": (("environment", "set", NAME, "ZONE=a"), "own-environment"),
    "variable-added": (("variable", "set", f"{NAME}_other", "new"), "reads-variable"),
    "variable-changed": (("variable", "set", NAME, "new"), "reads-variable"),
    "parameter-changed": ((), "reads-parameter"),
    "other-parameter-changed": ((), "reads-parameter"),
    "applied-again": (("apply", "-f", Case.file_name), "plain"),
    "unchanged": ((), "loop"),
}
OVERRIDES = {"parameter-changed": ("-p", "region=us"), "other-parameter-changed": ("-p", "size=2")}

RETRY = ("retry", "@last", "--wait")
MODES: dict[str, Command] = {
    "failed": RETRY,
    "yes": (*RETRY, "--yes"),
    "all": (*RETRY, "--all"),
    "from": (*RETRY, "--from", "flaky"),
    "only": (*RETRY, "--only", "flaky"),
    "bulk": ("bulk", "retry", "--yes", "--workflow", NAME, "--state", "failed"),
}


@dataclass(frozen=True)
class Retry(Case):
    family = "retries"

    edition: int
    upstream: tuple[str, ...]
    change: str
    mode: str
    shares_environment: bool

    def source(self) -> str:
        tasks = [task(name, UPSTREAM[name]) for name in self.upstream]
        needs = [name for name in self.upstream if name != "loop"]
        values = {"V": "flaky", "SIZE": "${{ params.size }}"}
        tasks += [task("flaky", {"needs": needs, "env": values}), task("last", {"needs": "flaky"})]
        keys: Json = {"params": {"region": "eu", "size": 1}}
        if self.shares_environment:
            keys["environment"] = NAME
        return workflow_file(self.edition, keys, tasks)

    def commands(self) -> list[Command]:
        commands = [
            ("environment", "set", NAME, "ZONE=a"),
            ("variable", "set", NAME, "old"),
            *super().commands(),
            CHANGES[self.change][0],
            (*MODES[self.mode], *OVERRIDES.get(self.change, ())),
        ]
        return [command for command in commands if command]

    def oldest_release(self) -> str:
        return "0.3.0" if self.edition == 2 else "0.2.0" if self.mode == "bulk" else "0.1.0"

    def traits(self) -> frozenset[str]:
        return frozenset([*self.upstream, self.change, self.mode])

    def smaller(self) -> Iterator[Case]:
        yield from (replace(self, upstream=it) for it in without_one(self.upstream))
        if self.change != "unchanged":
            yield replace(self, change="unchanged")


def task(name: str, keys: Json) -> Json:
    record = f"echo {name} ${{V-}} ${{SIZE-}} ${{ZONE-}} ${{MODE-}} >>{LEDGER}"
    fail_once = f'if [ "${{V-}}" = flaky ] && mkdir {FOLDER}/{name}; then exit 3; fi'
    return {"id": name, **keys, "run": f"{record}; {fail_once}"}


def generate(random: Random, count: int) -> Iterator[Case]:
    """Yields each change with a plain `retry`, and then with the other modes."""
    others = [
        (change, mode)
        for change in CHANGES
        for mode in MODES
        if mode != "failed" and not (mode == "bulk" and change in OVERRIDES)
    ]
    pairs = [(change, "failed") for change in CHANGES] + random.sample(others, len(others))
    for index in range(count):
        change, mode = pairs[index % len(pairs)]
        upstream = [it for it in UPSTREAM if it == CHANGES[change][1] or random.random() < 0.25]
        edition = random.choice([1, 1, 2])
        yield Retry(edition, tuple(upstream), change, mode, random.random() < 0.5)
