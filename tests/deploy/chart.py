"""Installs the Helm chart on a real API server, and runs the pods that the controllers create."""

import base64
import os
import secrets
import shutil

from harness import DEPLOY, IMAGE, Client, Site, address_of, attempt, expect, run, until
from kubelet import Kubelet, get

CHART = DEPLOY / "helm" / "quorate"
REPOSITORY, TAG = IMAGE.split(":")
WITH_IMAGE = f"--set=image.repository={REPOSITORY},image.tag={TAG}"
SERVERS = ["quorate-0", "quorate-1", "quorate-2"]

# The namespace, the values and the number of pods.
VARIANTS = [
    ("single", "server.replicas=1,existingSecret=own,disruptionBudget=false", 1),
    (
        "large",
        (
            "server.replicas=5,server.runTasks=false,server.antiAffinity=preferred,"
            "server.persistence.storageClass=fast,server.nodeSelector.disk=ssd,"
            "server.tolerations[0].operator=Exists,server.podAnnotations.team=data,"
            "workers.replicas=2,workers.persistence.enabled=true,workers.extraArgs={--slots=4},"
            "ingress.enabled=true,ingress.host=quorate.example.com,ingress.tlsSecret=site,"
            "service.type=NodePort,imagePullSecrets[0].name=registry"
        ),
        7,
    ),
]

# Invalid values, and a part of the error.
REFUSED = [
    ("server.replicas=2", "replicas"),
    ("server.replica=3", "replica"),
    ("server.config.listen=x", "remove server.config.listen"),
    ("ingress.enabled=true", "set ingress.host"),
    ("image.repository=", "set image.repository"),
    ("workers.autoscaling.max=0", "max"),
    ("jobs.namespaces={default}", "remove the release's own namespace"),
]


def check(site: Site) -> None:
    start_control_plane(site)
    for values, error in REFUSED:
        done = attempt("helm", "template", CHART, WITH_IMAGE, f"--set={values}")
        expect(f"the chart refuses {values}", done.returncode != 0 and error in done.stderr)
    for namespace, values, pods in VARIANTS:
        install(namespace, values, pods)
    privileged = attempt("kubectl", "-n", "single", "run", "unrestricted", f"--image={IMAGE}")
    expect("the namespace refuses an unrestricted pod", "PodSecurity" in privileged.stderr)
    check_job_access()
    check_single_server(site)

    values = "workers.replicas=1,workers.labels.pool=extra,server.config.snapshot_after=2000000"
    install("main", f"{values},server.config.labels.pool=servers", 4)
    keys = get("secret/quorate-keys")["data"]
    check_pods(site)
    expect("an upgrade keeps the keys", get("secret/quorate-keys")["data"] == keys)
    helm("main", "uninstall", "quorate")
    helm("main", "install", "quorate", str(CHART), WITH_IMAGE)
    expect("a reinstall keeps the keys", get("secret/quorate-keys")["data"] == keys)
    run("kubectl", "-n", "main", "delete", "secret/quorate-keys")
    done = attempt("helm", "-n", "main", "upgrade", "quorate", CHART, WITH_IMAGE)
    expect("the chart makes no new keys for old volumes", "is missing" in done.stderr)


def start_control_plane(site: Site) -> None:
    """Starts the servers on their default ports, which are free in this network namespace."""
    key, tokens, certificates = (site.root / name for name in ["sa.key", "tokens", "certificates"])
    token, server = secrets.token_hex(), "https://127.0.0.1:6443"
    tokens.write_text(f"{token},admin,admin,system:masters\n")
    run("openssl", "genrsa", "-out", key, "2048")
    site.start("etcd", "etcd", f"--data-dir={site.root}/etcd")
    flags = ["--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={certificates}"]
    flags += ["--bind-address=127.0.0.1", "--advertise-address=127.0.0.1"]
    flags += ["--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24"]
    flags += [f"--token-auth-file={tokens}", "--authorization-mode=RBAC"]
    flags += [f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}"]
    site.start("kube-apiserver", "kube-apiserver", *flags, f"--service-account-issuer={server}")

    config = os.environ["KUBECONFIG"] = str(site.root / "kubeconfig")
    authority = f"--certificate-authority={certificates}/apiserver.crt"
    run("kubectl", "config", "set-cluster", "check", f"--server={server}", authority)
    run("kubectl", "config", "set-credentials", "admin", f"--token={token}")
    run("kubectl", "config", "set-context", "check", "--cluster=check", "--user=admin")
    run("kubectl", "config", "use-context", "check")
    until("the API server is ready", lambda: run("kubectl", "get", "--raw=/readyz"))
    flags = [f"--kubeconfig={config}", "--leader-elect=false", "--secure-port=0"]
    flags += ["--controllers=statefulset,serviceaccount,disruption"]
    site.start("kube-controller-manager", "kube-controller-manager", *flags)


def helm(namespace: str, *arguments: str) -> str:
    return run("helm", "--namespace", namespace, *arguments)


def install(namespace: str, values: str, pods: int) -> None:
    run("helm", "lint", "--strict", CHART, WITH_IMAGE, f"--set={values}")
    run("kubectl", "create", "namespace", namespace)
    run("kubectl", "label", "ns", namespace, "pod-security.kubernetes.io/enforce=restricted")
    until("the namespace has an account", lambda: get("serviceaccount/default", namespace))
    manifests = helm(namespace, "template", "quorate", str(CHART), WITH_IMAGE, f"--set={values}")
    run("kubectl", "apply", "--dry-run=server", "--validate=strict", "-f", "-", stdin=manifests)
    helm(namespace, "install", "quorate", str(CHART), WITH_IMAGE, f"--set={values}")
    until("the pods are admitted", lambda: len(get("pods", namespace)["items"]) == pods)
    print(f"ok  the values of `{namespace}` pass lint, and their restricted pods are admitted")


def check_job_access() -> None:
    run("kubectl", "create", "namespace", "batch")
    install("launcher", "server.replicas=1,jobs.namespaces={batch}", 1)
    run("kubectl", "-n", "batch", "apply", "-f", DEPLOY / "kubernetes-role.yaml")
    roles = ["quorate-jobs", "launcher-quorate-jobs"]
    documented, installed = (get(f"role/{name}", "batch")["rules"] for name in roles)
    expect("the chart's role is the documented one", installed, documented)
    account = get("pod/quorate-0", "launcher")["spec"]["serviceAccountName"]
    user = f"system:serviceaccount:launcher:{account}"
    may_create = ["auth", "can-i", "create", "jobs", f"--as={user}"]
    until("the account may create Jobs", lambda: run("kubectl", "-n", "batch", *may_create))
    answer = attempt("kubectl", "-n", "launcher", *may_create).stdout.strip()
    expect("the account may not create Jobs beside the keys", answer, "no")


def check_single_server(site: Site) -> None:
    keys = site.root / "own-keys"
    keys.mkdir()
    run(site.binary, "cluster", "key", "new", keys / "cluster.key")
    run(site.binary, "secret", "new-key", keys / "secret.keys")
    (keys / "admin.token").write_text(token := run(site.binary, "token", "generate"))
    run("kubectl", "-n", "single", "create", "secret", "generic", "own", f"--from-file={keys}")
    kubelet = Kubelet(site, "single")
    kubelet.start(SERVERS[0])
    until("the server is ready", lambda: kubelet.probe(SERVERS[0], "readinessProbe") == 200)
    ca_pem = run(site.binary, "cluster", "ca", "--cluster-key", keys / "cluster.key")
    client = Client(site, route_service(site, "single", SERVERS[0]), token.strip(), ca_pem)
    until("the worker is live", client.live_workers)
    result = client.result(client.submit("echo alone"))
    expect("a single server with an existing Secret runs a task", result, (True, ["alone"]))
    kubelet.stop(SERVERS[0])


def check_pods(site: Site) -> None:
    until("the budget has three pods", lambda: get("pdb/quorate")["status"]["expectedPods"] == 3)
    kubelet = Kubelet(site, "main")
    kubelet.start(SERVERS[0])
    alive = until("the server listens", lambda: kubelet.probe(SERVERS[0], "startupProbe"))
    ready = kubelet.probe(SERVERS[0], "readinessProbe")
    expect("a server that waits for its peers is alive and not ready", (alive, ready), (200, 503))
    for name in SERVERS[1:]:
        kubelet.start(name)
    client = connect(site, kubelet)
    voters = client.voters()
    expect("the pods form one cluster", len(voters), 3)

    credential = client.run("worker", "credential", "create", "quorate")
    create = ["create", "secret", "generic", "quorate-worker", "--from-file=credential=/dev/stdin"]
    run("kubectl", "-n", "main", *create, stdin=credential)
    kubelet.start("quorate-worker-0")
    script = "cat /etc/quorate/keys/* /etc/quorate/keys/..data/* 2>/dev/null || echo hidden"
    for pool in ["servers", "extra"]:
        result = client.result(client.submit(script, runs_on={"pool": pool}))
        expect(f"a task in pool {pool} runs and cannot read the keys", result, (True, ["hidden"]))
    client.print_modes()
    run_id = client.start("sleep 5; echo finished", runs_on={"pool": "extra"})
    kubelet.stop("quorate-worker-0")
    result = client.result(run_id)
    expect("a deleted worker's task and log are complete", result, (True, ["started", "finished"]))

    for name in SERVERS:
        kubelet.stop(name)
    for name in SERVERS:
        kubelet.start(name)
    client = connect(site, kubelet)
    expect("the pods restart with new IP addresses and fsGroup", client.voters(), voters)

    kubelet.stop(SERVERS[0])
    shutil.rmtree(kubelet.claim(f"data-{SERVERS[0]}"))
    kubelet.start(SERVERS[0])
    client = connect(site, kubelet)
    until("the server is replaced", lambda: len(now := client.voters()) == 3 and now != voters)
    print("ok  a server that lost its volume rejoins")

    helm("main", "upgrade", "quorate", str(CHART), "--reuse-values", "--set=server.replicas=5")
    until("the new pods exist", lambda: get("pod/quorate-3") and get("pod/quorate-4"))
    for name in ["quorate-3", "quorate-4"]:
        kubelet.start(name)
    until("the new servers vote", lambda: len(client.voters()) == 5)
    print("ok  an upgrade to five servers adds two voters")
    site.remove_containers()


def connect(site: Site, kubelet: Kubelet) -> Client:
    """Waits until all servers are ready, and connects to one."""
    until("all are ready", lambda: {kubelet.probe(it, "readinessProbe") for it in SERVERS} == {200})
    token = base64.b64decode(get("secret/quorate-keys")["data"]["admin.token"]).decode()
    ca_pem = run("podman", "exec", SERVERS[1], "cat", "/var/lib/quorate/data/ca.pem")
    return Client(site, route_service(site, "main", SERVERS[1]), token, ca_pem)


def route_service(site: Site, namespace: str, pod: str) -> str:
    """Points the name of the service at a pod, in this mount namespace. Returns its URL."""
    hosts, name = site.root / "hosts", f"quorate.{namespace}.svc"
    is_mounted = hosts.exists()
    hosts.write_text(f"127.0.0.1 localhost\n{address_of(pod)} {name}\n")
    if not is_mounted:
        run("mount", "--bind", hosts, "/etc/hosts")
    return f"https://{name}:8780"
