"""Stands in for a kubelet: runs a pod from the API server as a podman container.

It covers only the fields that the chart uses. A real kubelet is not run, because it changes the
machine's kernel settings.
"""

import base64
import errno
import http.client
import json
import os
import shutil
import ssl
import stat
from pathlib import Path
from typing import Any

from harness import Site, address_of, run

PODMAN_SECCOMP = Path("/usr/share/containers/seccomp.json")
# The CLONE_NEW* flags.
NAMESPACE_FLAGS = 0x7E020000


def get(name: str, namespace: str = "main") -> Any:
    """Reads an object from the API server."""
    return json.loads(run("kubectl", "--namespace", namespace, "get", name, "-o", "json"))


class Kubelet:
    def __init__(self, site: Site, namespace: str) -> None:
        self.root, self.namespace = site.root / "pods" / namespace, namespace
        self.seccomp = site.root / "seccomp.json"
        self.seccomp.write_text(json.dumps(profile_without_namespaces()))
        run("podman", "network", "create", namespace)

    def get(self, name: str) -> Any:
        return get(name, self.namespace)

    def start(self, name: str) -> None:
        pod = self.get(f"pod/{name}")
        spec, (container,) = pod["spec"], pod["spec"]["containers"]
        context = spec["securityContext"] | container["securityContext"]
        domain = f"{spec['subdomain']}.{self.namespace}.svc.cluster.local"
        options = [f"--name={name}", f"--hostname={spec['hostname']}"]
        options += [f"--network={self.namespace}"]
        options += [f"--network-alias={spec['hostname']}.{domain}", "--read-only-tmpfs=false"]
        options += [f"--user={context['runAsUser']}:{context['runAsGroup']}"]
        options += [f"--group-add={context['fsGroup']}", f"--security-opt=seccomp={self.seccomp}"]
        options += [f"--read-only={context['readOnlyRootFilesystem']}"]
        options += [f"--cap-drop={it}" for it in context["capabilities"]["drop"]]
        options += [f"--stop-timeout={spec['terminationGracePeriodSeconds']}"]
        if not context["allowPrivilegeEscalation"]:
            options += ["--security-opt=no-new-privileges"]
        for variable in container.get("env", []):
            value = name if "valueFrom" in variable else variable["value"]
            options += [f"--env={variable['name']}={value.replace('$(POD_NAME)', name)}"]
        volumes = {it["name"]: self.prepare(name, it, context["fsGroup"]) for it in spec["volumes"]}
        for mount in container["volumeMounts"]:
            access = "ro" if mount.get("readOnly") else "rw"
            options += [f"--volume={volumes[mount['name']]}:{mount['mountPath']}:{access}"]
        run("podman", "run", "--detach", *options, container["image"], *container["args"])

    def stop(self, name: str) -> None:
        run("podman", "stop", name)
        run("podman", "rm", name)
        shutil.rmtree(self.root / name)

    def claim(self, name: str) -> Path:
        return self.root / "claims" / name

    def prepare(self, pod: str, volume: Any, group: int) -> Path:
        folder = self.root / pod / str(volume["name"])
        if "persistentVolumeClaim" in volume:
            folder = self.claim(volume["persistentVolumeClaim"]["claimName"])
        folder.mkdir(parents=True, exist_ok=True)
        if source := volume.get("secret"):
            data = self.get(f"secret/{source['secretName']}")["data"]
            project(folder, {key: base64.b64decode(data[key]) for key in data}, source)
        elif source := volume.get("configMap"):
            data = self.get(f"configmap/{source['name']}")["data"]
            project(folder, {key: data[key].encode() for key in data}, source)
        apply_group(folder, group, 0o440 if source else 0o660)
        return folder

    def probe(self, name: str, kind: str) -> int | None:
        """Returns the status that a probe gets, or nothing if it cannot connect."""
        (container,) = self.get(f"pod/{name}")["spec"]["containers"]
        request = container[kind]["httpGet"]
        port = {it["name"]: it["containerPort"] for it in container["ports"]}[request["port"]]
        # A kubelet does not verify the certificate either.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(address_of(name), port, timeout=10, context=tls)
        try:
            connection.request("GET", request["path"])
            return connection.getresponse().status
        except OSError:
            return None
        finally:
            connection.close()


def profile_without_namespaces() -> Any:
    """Returns podman's seccomp profile, changed to forbid new namespaces as containerd's does."""
    profile = json.loads(PODMAN_SECCOMP.read_text())
    denied = {"clone", "clone3", "mount", "setns", "umount", "umount2", "unshare"}
    for rule in profile["syscalls"]:
        rule["names"] = [name for name in rule["names"] if name not in denied]
    plain = {"index": 0, "value": NAMESPACE_FLAGS, "valueTwo": 0, "op": "SCMP_CMP_MASKED_EQ"}
    profile["syscalls"] += [
        {"names": ["clone"], "action": "SCMP_ACT_ALLOW", "args": [plain]},
        {"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": errno.ENOSYS},
    ]
    return profile


def project(folder: Path, files: dict[str, bytes], source: Any) -> None:
    """Writes files as a kubelet does: owned by root, behind two symbolic links."""
    (folder / "..1").mkdir()
    (folder / "..data").symlink_to("..1")
    for name, content in files.items():
        (folder / "..1" / name).write_bytes(content)
        (folder / "..1" / name).chmod(source["defaultMode"])
        (folder / name).symlink_to(f"..data/{name}")


def apply_group(folder: Path, group: int, access: int) -> None:
    """Applies fsGroup to every file, as a storage driver that ignores the change policy does."""
    for path in [folder, *folder.rglob("*")]:
        if not path.is_symlink():
            extra = access | (stat.S_ISGID | 0o110 if path.is_dir() else 0)
            os.chown(path, -1, group)
            path.chmod(path.stat().st_mode | extra)
