"""Follows docs/operate/production.md with a real OpenLDAP, MinIO and Prometheus on loopback.

Each host is a terminal with its own folders. The test replaces only the page's host names, ports
and folders, so placeholders such as BIND_PASSWORD are the real passwords here.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from urllib.parse import urlencode

import pytest
from cluster import until
from project import ROOT
from reader import Page, Terminal, is_listening, program, reserve_address

PASSWORD = "the password of every person"
GROUPS = {"ann": "platform", "bob": "sales-data", "eve": "finance"}
SERVERS = [f"node-{number}.example.com:8780" for number in (1, 2, 3)]
FOLDERS = ["/etc/quorate", "/etc/prometheus", "/var/lib/quorate"]

SLAPD_SETTINGS = """\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
TLSCertificateFile tls.crt
TLSCertificateKeyFile tls.key
database ldif
suffix dc=example,dc=com
directory .
access to * by dn=cn=quorate,ou=services,dc=example,dc=com read by * auth
"""


def directory_entries() -> str:
    base = "dc=example,dc=com"
    entries = [f"dn: {base}\nobjectClass: domain\ndc: example"]
    for unit in ("services", "people", "groups"):
        entries.append(f"dn: ou={unit},{base}\nobjectClass: organizationalUnit\nou: {unit}")
    entries.append(
        f"dn: cn=quorate,ou=services,{base}\nobjectClass: person\ncn: quorate\nsn: quorate\n"
        "userPassword: BIND_PASSWORD"
    )
    for name, group in GROUPS.items():
        person = f"uid={name},ou=people,{base}"
        entries.append(
            f"dn: {person}\nobjectClass: inetOrgPerson\nuid: {name}\ncn: {name}\nsn: {name}\n"
            f"userPassword: {PASSWORD}"
        )
        entries.append(
            f"dn: cn={group},ou=groups,{base}\nobjectClass: groupOfNames\ncn: {group}\n"
            f"member: {person}"
        )
    return "\n\n".join(entries) + "\n"


class Site:
    """The hosts and services that the page expects the reader to have."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.stack = folder, stack
        self.programs = [program(name) for name in ("openssl", "curl", "slapd")]
        self.programs += [program("minio", "minio/bin"), program("prometheus"), program("promtool")]
        names = [*SERVERS, "ldap.example.com", "s3.example.com", "prometheus.example.com"]
        self.addresses = {name: reserve_address(stack) for name in names}
        self.services = self.host("services")
        self.issue_certificate()
        self.start_directory()
        self.start_bucket()

    def host(self, name: str) -> Terminal:
        terminal = Terminal(self.folder / name, self.stack, *self.programs)
        terminal.places = self.addresses | {it: f"{terminal.home}{it}" for it in FOLDERS}
        terminal.env["SSL_CERT_FILE"] = str(self.folder / "services/ca.crt")
        return terminal

    def issue_certificate(self) -> None:
        request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -days 90"
        self.services.run(f"{request} -subj /CN=ca -keyout ca.key -out ca.crt")
        self.services.run(
            f"{request} -subj /CN=host -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key "
            "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        )

    def start_directory(self) -> None:
        (self.services.home / "slapd.conf").write_text(SLAPD_SETTINGS)
        self.services.run("slapd -Ta -f slapd.conf", typed=directory_entries())
        self.services.start("slapd -d0 -f slapd.conf -h ldaps://ldap.example.com")
        until(lambda: is_listening(self.addresses["ldap.example.com"]))

    def start_bucket(self) -> None:
        self.services.run("mkdir certs; cp tls.crt certs/public.crt; cp tls.key certs/private.key")
        self.services.start(
            "env MINIO_UPDATE=off MINIO_BROWSER=off MINIO_ROOT_USER=KEY_ID "
            "MINIO_ROOT_PASSWORD=SECRET_KEY minio server objects --certs-dir certs "
            "--address s3.example.com"
        )
        create = (
            "curl -sf --cacert ca.crt --aws-sigv4 aws:amz:us-east-1:s3 --user KEY_ID:SECRET_KEY "
            "-H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -X PUT https://s3.example.com/quorate"
        )
        until(lambda: self.services.succeeds(create))

    def query(self, expression: str, label: str) -> set[str]:
        """Return a label's values in the result of a Prometheus query."""
        url = f"http://prometheus.example.com/api/v1/query?{urlencode({'query': expression})}"
        done = self.services.execute(f"curl -sf '{url}'")
        series = json.loads(done.stdout)["data"]["result"] if done.returncode == 0 else []
        return {it["metric"][label] for it in series}


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


def copy(source: Path, target: Path, *names: str) -> None:
    target.mkdir(parents=True, exist_ok=True)
    for name in names or [file.name for file in source.iterdir() if file.is_file()]:
        shutil.copy(source / name, target)


def test_three_servers_serve_a_team_and_survive_a_failure(site: Site) -> None:
    page, ann, bob = Page("operate/production.md"), site.host("ann"), site.host("bob")
    copy(site.services.home, ann.home, "tls.crt", "tls.key")
    for heading in ("Create the keys", "Configure sign-in", "Configure the bucket"):
        ann.follow(*page.take(heading))

    # The page's file is the same everywhere, but here each server has its own port and folders.
    [settings] = page.take("Configure the servers")
    prepare, start = page.take("Start the servers")
    unit = (ROOT / "deploy/systemd/quorate.service").read_text()
    assert f"ExecStart=/usr/bin/{start.text}" in unit
    nodes = {site.addresses[name]: site.host(name.split(".")[0]) for name in SERVERS}
    for address, node in nodes.items():
        node.places["0.0.0.0:8780"] = node.env["QUORATE_ADDR"] = address
        copy(ann.home, node.home)
        node.follow(settings, prepare)
    servers = {address: node.start(*start.commands()) for address, node in nodes.items()}
    for name in SERVERS:
        ready = f"curl -sf --cacert ca.crt https://{name}/readyz"
        until(partial(site.services.succeeds, ready))

    ann.follow(*page.take("Sign in"), typed=PASSWORD)
    ann.run("quorate token ls --token @admin.token")

    credential, worker, check = page.take("Add workers")
    ann.follow(credential)
    install, work = worker.commands()
    for host in map(site.host, ["worker-1", "worker-2"]):
        copy(ann.home, host.home, "worker.credential")
        host.run(install)
        host.start(work)
    until(lambda: len(ann.rows("quorate ls workers")) >= 2)
    ann.follow(check)
    assert len(ann.rows("quorate ls workers")) == 2, "a server runs tasks"

    create, attempt = page.take("Create the first namespace")
    ann.follow(create)
    bob.follow(attempt, typed=PASSWORD)
    [run] = ann.rows("quorate ls --namespace sales --token @ci.token")
    assert (run["workflow"], run["state"]) == ("sales::hello", "succeeded")
    assert "no role" in bob.execute("quorate ls --namespace default").stderr
    outsider = site.host("eve").execute(attempt.commands()[0].replace("bob", "eve"), PASSWORD)
    assert outsider.returncode != 0 and "finance" in outsider.stderr

    ann.run("quorate init hello; quorate apply hello.quorate.yaml")
    token, *configuration = page.take("Monitor the cluster")
    ann.follow(token)
    monitor = site.host("prometheus")
    copy(ann.home, monitor.home / "etc/prometheus", "quorate.token")
    copy(ROOT / "examples/monitoring", monitor.home / "etc/prometheus", "alerts.yml")
    assert "rules found" in monitor.follow(*configuration)
    monitor.start(
        "prometheus --config.file /etc/prometheus/prometheus.yml --storage.tsdb.path series "
        "--web.listen-address prometheus.example.com"
    )
    until(lambda: site.query('up{job="quorate"} == 1', "instance") == set(nodes))
    everything = {"hello", "sales::hello"}
    until(lambda: site.query("quorate_workflow_runs_ended_total", "workflow") == everything)

    bucket = site.services.home / "objects/quorate/prod"
    until(lambda: any(bucket.glob(f"*/runs/{run['id']}/logs/*")))
    until(lambda: any(bucket.glob("*/backups/*")))
    assert "verified" in ann.follow(*page.take("Check the backup"))

    outage, recovery = page.take("Try a failure")
    [leader] = [it["address"] for it in ann.rows("quorate cluster members") if it["leader"]]
    servers[leader].kill()
    assert leader in ann.follow(outage)
    assert [it["state"] for it in bob.rows("quorate ls")] == ["succeeded"] * 2
    nodes[leader].start(*start.commands())
    ann.follow(recovery)
    assert page.unread == []
