"""Random graphs with failures, trigger rules, conditions, switches, loops and hooks.

No effect may depend on timing. So there is no `on_failure: stop` or `fail_fast`, and a task reads
an upstream task only under a rule that waits for it.
"""

import json
from collections.abc import Iterator
from dataclasses import dataclass, replace
from random import Random

from case import FOLDER, LEDGER, Case, Json, without_one, workflow_file

WAITING_RULES = ["all_success", "all_done", "all_failed", "none_failed"]
WAITING_RULES += ["none_failed_min_one_success"]
EAGER_RULES = ["one_success", "one_failed", "always"]
RULES_SINCE_0_3 = ["one_done", "none_skipped", "all_skipped", "all_done_min_one_success"]
CONDITIONS = [
    "failure()",
    "always()",
    "success()",
    "params.size > 5",
    "tasks.UP.state == 'failed'",
    "tasks['UP'].state != 'succeeded'",
    "tasks.UP.state in ['succeeded', 'skipped']",
]
FAIL_ONCE = f"if mkdir {FOLDER}/$QUORATE_TASK; then exit 75; fi"
ENDINGS = ["exit 0"] * 7 + ["exit 3", "false | cat", FAIL_ONCE, FAIL_ONCE]
RETRIES = [{"limit": 1, "delay": "10ms"}, {"limit": 2, "delay": "10ms", "on": ["exit:75"]}]
LOOPS = [["a", "b"], ["a", "bad"], "${{ params.regions }}", "${{ params.regions[2:] }}"]


@dataclass(frozen=True)
class Graph(Case):
    family = "graphs"

    edition: int
    # JSON, which can be hashed.
    tasks: tuple[str, ...]
    hooks: tuple[str, ...]
    is_sequential: bool

    def source(self) -> str:
        keys: Json = {"params": {"size": 3, "regions": ["eu", "us"]}}
        if self.hooks:
            keys["hooks"] = {hook: {"run": f"echo hook {hook} >>{LEDGER}"} for hook in self.hooks}
        if self.is_sequential:
            keys["order"] = "sequential"
        return workflow_file(self.edition, keys, [json.loads(task) for task in self.tasks])

    def oldest_release(self) -> str:
        return "0.1.0" if self.edition == 1 else "0.3.0"

    def traits(self) -> frozenset[str]:
        return frozenset(key for task in self.tasks for key in json.loads(task))

    def smaller(self) -> Iterator[Case]:
        for tasks in without_one(self.tasks):
            yield replace(self, tasks=tasks)
        for hooks in without_one(self.hooks):
            yield replace(self, hooks=hooks)
        for index, task in enumerate(self.tasks):
            keys = json.loads(task)
            for key in sorted(keys.keys() - {"id", "run", "switch"}):
                rest = json.dumps({name: keys[name] for name in keys if name != key})
                yield replace(self, tasks=(*self.tasks[:index], rest, *self.tasks[index + 1 :]))


def script_task(random: Random, name: str, earlier: list[str], has_new_keys: bool) -> Json:
    task: Json = {"id": name}
    ending, seen = random.choice(ENDINGS), ""
    if needs := random.sample(earlier, min(len(earlier), random.choice([0, 1, 1, 2, 3]))):
        task["needs"] = needs
        if random.random() < 0.5:
            rules = WAITING_RULES + EAGER_RULES + (RULES_SINCE_0_3 if has_new_keys else [])
            task["trigger_rule"] = random.choice(rules)
        elif has_new_keys and random.random() < 0.2:
            task["teardown_of"] = needs[0]
        if task.get("trigger_rule", "all_success") in WAITING_RULES:
            seen = "${{ tasks.UP.state }} ${{ tasks.UP.outputs | default('none') }}"
            seen = seen.replace("UP", needs[0])
            if random.random() < 0.3:
                task["when"] = random.choice(CONDITIONS).replace("UP", needs[0])
    if random.random() < 0.2:
        task["for_each"] = {"items": random.choice(LOOPS), "max_parallel": random.choice([1, 2])}
        ending, seen = 'test "${SEEN-}" != "1 bad"', "${{ index }} ${{ item }}"
    elif has_new_keys and random.random() < 0.15:
        task["exit_codes"], ending = {"skip": 99}, "exit 99"
    for key, value, chance in [
        ("retry", random.choice(RETRIES), 0.3),
        ("continue_on_failure", True, 0.15),
        ("disabled", True, 0.05),
    ]:
        if random.random() < chance:
            task[key] = value
    record = f'echo {name} "$QUORATE_ATTEMPT" "${{SEEN-}}" >>{LEDGER}'
    script = f'{record}; echo by={name} >>"$QUORATE_OUTPUT"; {ending}'
    return task | {"env": {"SEEN": seen}, "run": script}


def generate(random: Random, count: int) -> Iterator[Case]:
    for index in range(count):
        edition = 1 + index % 2
        has_new_keys = edition == 2 or index % 10 == 8
        names = [f"t{number}" for number in range(random.randint(4, 9))]
        tasks = [script_task(random, it, names[:at], has_new_keys) for at, it in enumerate(names)]
        targets = [task["id"] for task in tasks[1:] if task.get("trigger_rule") != "always"]
        if len(targets) > 1 and random.random() < 0.3:
            chosen, other = random.sample(targets, 2)
            condition = random.choice(CONDITIONS[3:]).replace("UP", "t0")
            arms = [{"when": condition, "then": chosen}, {"else": other}]
            tasks.insert(1, {"id": "route", "needs": "t0", "switch": arms})
        hooks = random.sample(["start", "success", "failure", "finally"], random.randint(0, 2))
        yield Graph(edition, tuple(map(json.dumps, tasks)), tuple(hooks), random.random() < 0.15)
