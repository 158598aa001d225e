"""Lists the interfaces of a release: commands, settings, routes, workflow keys and metrics."""

import re
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

from released import BINARY, WORK, Release, apply, cargo, env, git, quorate, server, submit

Facts = dict[str, set[str]]

# Hidden commands and flags that a script or an older agent may use.
HIDDEN = ["backfill --max-parallel=1", "events --follow", "events -f", "keeper"]


def render(facts: Facts) -> list[str]:
    return [f"{subject}: {' '.join(sorted(facts[subject]))}" for subject in sorted(facts)]


def read_help(line: str) -> str:
    """Returns the short help of a command line, or nothing if the parser rejects the line."""
    # At the top level, only the long help lists all commands.
    args = [str(BINARY), *line.split(), "-h" if line else "--help"]
    done = subprocess.run(args, env=env, cwd=WORK, text=True, capture_output=True, check=False)
    return done.stdout if done.returncode == 0 else ""


def list_subcommands(text: str) -> list[str]:
    sections = re.findall(r"^[\w ]*[cC]ommands:\n((?:  .*\n)+)", text, re.MULTILINE)
    return [it for it in re.findall(r"^  (\S+)", "".join(sections), re.MULTILINE) if it != "help"]


def walk_commands(line: str = "") -> Iterator[tuple[str, str]]:
    """Yields every command with its help."""
    text = read_help(line)
    yield line, text
    for name in list_subcommands(text):
        yield from walk_commands(f"{line} {name}".strip())


def list_flags(helps: dict[str, str]) -> Facts:
    facts: Facts = defaultdict(set)
    for line, text in helps.items():
        command = f"quorate {line}".strip()
        facts[command].add("command")
        flags = re.findall(r"^  (?:(-\w), |    )(--[\w-]+)((?: \[?|\[=)<)?", text, re.MULTILINE)
        for short, long, value in flags:
            facts[command].add(f"{long}=" if value else long)
            if short:
                facts[command].add(f"{short}/{long}")
        for number in range(text.split("Usage: ")[1].splitlines()[0].count(" <")):
            facts[f"{command} #{number + 1}"].add("required")
    return facts


def list_arguments(release: Release, helps: dict[str, str]) -> list[str]:
    """Lists the aliases and the values of flags that the binary accepts."""
    # The help omits most aliases, so the candidates come from the source.
    pattern = r'alias|^    \("[a-z]+", "[a-z]+"\),$'
    source = git("grep", "-hE", pattern, release.commit, "src")
    aliases = set(re.findall(r'"([a-z][a-z-]*)"', source))
    lines = set(HIDDEN)
    first_use: dict[tuple[str, ...], str] = {}
    for line, text in helps.items():
        words = set(aliases) if list_subcommands(text) else set()
        for entry in re.split(r"\n(?=  [-<\[]|      --)", text):
            if found := re.search(r"\[possible\s+values:([^\]]+)\]", entry):
                values = {value.strip() for value in found[1].split(",")}
                if flag := re.match(r" +(?:-\w, )?(--[\w-]+)", entry):
                    # One command stands for all that share a flag and its values.
                    command = first_use.setdefault((flag[1], *sorted(values)), line)
                    lines |= {f"{command} {flag[1]}={value}" for value in values}
                else:
                    words |= values | aliases
        # A command that takes any word proves nothing about these words.
        if not read_help(f"{line} no-such-word"):
            lines |= {f"{line} {word}" for word in words}
    return sorted(line for line in {it.strip() for it in lines} - set(helps) if read_help(line))


def list_metrics() -> Facts:
    apply("good", "run: 'true'")
    submit("good", "--wait")
    # Some series appear shortly after the run has ended.
    time.sleep(2)
    facts: Facts = defaultdict(set)
    family = ""
    for line in quorate("api", "/metrics").splitlines():
        if line.startswith("# TYPE "):
            family, kind = line.split()[2:]
            facts[family].add(kind)
        elif not line.startswith("#"):
            facts[family].update(re.findall(r'[{,](\w+=)"', line))
    return facts


def list_error_codes(release: Release) -> Facts:
    rows = git("grep", "-hE", '= "[a-z-]+" [0-9]{3} (true|false) ', release.commit, "api")
    return {
        code: {status, "retryable" if is_retryable == "true" else "final"}
        for code, status, is_retryable in re.findall(r'= "([a-z-]+)" (\d+) (\w+)', rows)
    }


def list_variables(release: Release) -> list[str]:
    """Lists the environment variables in the help, and those that both code and docs name."""
    pattern = "QUORATE_[A-Z_]+"
    code = git("grep", "-hoE", f'"{pattern}"', release.commit, "--", "src", "api", ":!*tests*")
    docs = git("grep", "-hoE", pattern, release.commit, "docs")
    named = set(re.findall(pattern, code)) & set(re.findall(pattern, docs))
    # The variable of a server setting is derived from its key, so the code does not spell it.
    listed = re.findall(r"^ *(QUORATE_[A-Z_]*[A-Z])\b", quorate("help", "env"), re.MULTILINE)
    return sorted(named.union(listed))


def list_schema_facts(document: str) -> list[str]:
    example = ("--package", "quorate-pinned", "--example", "schema-facts")
    return cargo("run", "--quiet", *example, stdin=document).splitlines()


def write_interfaces(release: Release, out: Path) -> None:
    def write(name: str, lines: Iterable[str]) -> None:
        (out / "interfaces" / name).write_text("".join(f"{line}\n" for line in lines))

    def find_in_help(topic: str, pattern: str) -> list[str]:
        return re.findall(pattern, quorate("help", topic), re.MULTILINE)

    (out / "interfaces").mkdir(exist_ok=True)
    helps = dict(walk_commands())
    write("commands.txt", render(list_flags(helps)))
    write("arguments.txt", list_arguments(release, helps))
    write("config.toml", find_in_help("config", r"^(?:# )?(\w+ = .*?)(?: +#|$)"))
    write("environment.txt", list_variables(release))
    write("exit-codes.txt", find_in_help("exit-codes", r"^ *(\d+) "))
    write("error-codes.txt", render(list_error_codes(release)))
    write("examples.txt", git("ls-tree", "-r", "--name-only", release.commit, "examples").split())
    write("workflow.txt", list_schema_facts(quorate("schema")))
    with server("--dev --data interfaces-data --listen 127.0.0.1:0"):
        document = quorate("api", "/v1/openapi.json")
        write("metrics.txt", render(list_metrics()))
    write("api.txt", list_schema_facts(document))
