"""Checks the import order of an edition 1 script under each mix of leader and worker."""

import json
import venv

from cluster import Binary, Cluster, Process, require


class Imports:
    """A workflow with one task for each worker, whose module is both shipped and installed."""

    def __init__(self, cluster: Cluster, old: Binary, workers: list[Process]) -> None:
        self.cluster = cluster
        self.workers = workers
        project = cluster.root / "imports"
        venv.create(project / "venv", symlinks=True)
        (packages,) = project.glob("venv/lib/*/site-packages")
        (packages / "clash.py").write_text("print('installed')")
        (project / "clash.py").write_text("print('shipped')")
        script = {"shell": str(project / "venv/bin/python3"), "run": "import clash"}
        tasks = [{"id": it.name, "runs_on": {"name": it.name}, **script} for it in workers]
        (project / "imports.json").write_text(json.dumps({"files": "clash.py", "tasks": tasks}))
        cluster.cli(old, "apply", "-f", str(project / "imports.json"))

    def check(self, cli: Binary) -> None:
        run = self.cluster.cli(cli, "submit", "imports", "-q").strip()
        self.cluster.cli(cli, "wait", run)
        for worker in self.workers:
            log = self.cluster.cli(cli, "logs", run, worker.name).splitlines()
            found = "\n".join(it for it in log if not it.startswith("quorate: warning: `import "))
            require(found == "installed", f"{worker} imported the {found} module")
