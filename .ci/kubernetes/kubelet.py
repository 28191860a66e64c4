"""Runs the pods of the API server without a container engine.

Each pod is a Pico process with its own network, a read-only root, and the pod's user and volumes.
Mounted files do not change while a pod runs, and a process that exits is not restarted.
"""

import base64
import itertools
import os
import pathlib
import re
import shlex
import shutil
import threading
import time
import urllib.error
from collections.abc import Iterator

import apiserver
from apiserver import Object
from host import NODE, Argument, Network, is_ok, run, start


class Pod:
    """A running pod with one container."""

    def __init__(self, pod: Object, binary: pathlib.Path, address: str) -> None:
        self.name, self.namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
        self.api = f"/api/v1/namespaces/{self.namespace}"
        self.uid, self.spec = pod["metadata"]["uid"], pod["spec"]
        [self.container] = self.spec["containers"]
        self.directory = pathlib.Path("pods", self.uid).absolute()
        self.is_ready: bool | None = None
        self.kill_at: float | None = None

        script = self.prepare_root(binary)
        self.network = Network(address)
        # Some container runtimes allow low ports by default. A pod must not rely on that.
        for sysctl in self.spec["securityContext"].get("sysctls", []):
            run(*self.network.enter, "sysctl", f"{sysctl['name']}={sysctl['value']}")
        # The chart's only variable without a value refers to the pod's name.
        variables = [
            f"{variable['name']}={variable.get('value', self.name)}"
            for variable in self.container.get("env", [])
        ]
        self.pico = [
            *self.network.enter,
            "env",
            "-i",
            f"PATH={os.environ['PATH']}",
            "HOME=/",
            *variables,
            "unshare",
            "--mount",
            "sh",
            "-ec",
            script,
            "sh",
        ]
        self.process = start(
            f"pod-{self.namespace}-{self.name}", *self.pico, *self.container["args"]
        )

    def execute(self, *arguments: str) -> str:
        """Does what `kubectl exec POD -- pico ARGUMENTS` does."""
        return run(*self.pico, *arguments)

    def report_status(self) -> None:
        probe = self.container["readinessProbe"]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        is_ready = is_ok(self.network.address, ports[probe["port"]], probe["path"])
        if is_ready == self.is_ready:
            return
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        apiserver.request(
            "PATCH",
            f"{self.api}/pods/{self.name}/status",
            {
                "status": {
                    "phase": "Running",
                    "podIP": self.network.address,
                    "podIPs": [{"ip": self.network.address}],
                    "conditions": [condition],
                }
            },
        )
        self.is_ready = is_ready

    def stop(self) -> bool:
        """Advances the pod's termination, and returns whether the process has exited."""
        if self.kill_at is None:
            self.kill_at = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
            self.process.terminate()
        elif time.monotonic() > self.kill_at:
            self.process.kill()
        return self.process.poll() is not None

    def prepare_root(self, binary: pathlib.Path) -> str:
        """Creates the root directory. Returns a script that mounts it and runs Pico there."""
        root = self.directory / "root"
        write(
            root / "etc/resolv.conf", f"nameserver {NODE}\nsearch {self.namespace}.svc\n".encode()
        )
        write(root / "etc/hosts", b"127.0.0.1 localhost\n")
        write(root / "etc/ssl/certs/ca-certificates.crt", pathlib.Path("trusted.pem").read_bytes())
        libraries = re.findall(r"(/\S+) \(", run("sh", "-c", 'ldd "$0" || true', binary))
        files = {path: path for path in ["/dev/null", "/dev/urandom", *libraries]}
        mounts: list[list[Argument]] = [
            ["--bind", "-o", "ro", root, root],
            ["-t", "proc", "proc", root / "proc"],
        ]
        (root / "proc").mkdir(exist_ok=True)
        for path, source in (files | {"/usr/bin/pico": str(binary)}).items():
            write(root / path[1:], b"")
            mounts.append(["--bind", source, root / path[1:]])
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        for mount in self.container["volumeMounts"]:
            target = root / mount["mountPath"][1:]
            target.mkdir(parents=True, exist_ok=True)
            mode = "ro" if mount.get("readOnly") else "rw"
            mounts.append(
                ["--bind", "-o", mode, self.prepare_volume(volumes[mount["name"]]), target]
            )
        user = self.spec["securityContext"]
        lines = ["mount " + shlex.join(map(str, mount)) for mount in mounts]
        lines.append(
            f"exec unshare --root {root} --wd / --setgid {user['runAsGroup']} "
            f'--setuid {user["runAsUser"]} /usr/bin/pico "$@"'
        )
        return "\n".join(lines)

    def prepare_volume(self, volume: Object) -> pathlib.Path:
        """Returns a directory with the volume's files. Only a claimed volume outlasts the pod."""
        if claim := volume.get("persistentVolumeClaim"):
            directory = pathlib.Path("claims", self.namespace, claim["claimName"]).absolute()
            directory.mkdir(parents=True, exist_ok=True)
            run("chmod", "-R", "g+rwX", directory)
        else:
            directory = self.directory / str(volume["name"])
            for source in volume["projected"]["sources"]:
                for name, content in self.project(source):
                    write(directory / name, content)
                    (directory / name).chmod(volume["projected"]["defaultMode"])
        run("chgrp", "-R", str(self.spec["securityContext"]["fsGroup"]), directory)
        return directory

    def project(self, source: Object) -> Iterator[tuple[str, bytes]]:
        """Yields the files of one source of a projected volume."""
        if secret := source.get("secret"):
            data = apiserver.get(f"{self.api}/secrets/{secret['name']}")["data"]
            for item in secret["items"]:
                yield item["path"], base64.b64decode(data[item["key"]])
        elif config := source.get("configMap"):
            for name, text in apiserver.get(f"{self.api}/configmaps/{config['name']}")[
                "data"
            ].items():
                yield name, text.encode()
        elif token := source.get("serviceAccountToken"):
            audiences = [token["audience"]] if "audience" in token else []
            path = f"{self.api}/serviceaccounts/{self.spec['serviceAccountName']}/token"
            issued = apiserver.create(path, {"spec": {"audiences": audiences}})
            yield token["path"], issued["status"]["token"].encode()


def write(path: pathlib.Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)


class Kubelet:
    """Schedules, starts, probes and stops every pod whose image is a key of `images`."""

    def __init__(self, images: dict[str, pathlib.Path]) -> None:
        self.images = images
        self.pods: dict[str, Pod] = {}
        self.addresses = (f"10.244.1.{number}" for number in itertools.count(1))
        threading.Thread(target=self.serve, daemon=True).start()

    def running(self, namespace: str) -> list[Pod]:
        return [pod for pod in list(self.pods.values()) if pod.namespace == namespace]

    def serve(self) -> None:
        while True:
            for pod in apiserver.get("/api/v1/pods")["items"]:
                try:
                    self.reconcile(pod)
                except urllib.error.HTTPError as error:
                    # An object may be missing or may have changed. The next round retries.
                    if error.code not in (404, 409):
                        raise
            time.sleep(0.5)

    def reconcile(self, pod: Object) -> None:
        metadata = pod["metadata"]
        path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
        binary = self.images.get(pod["spec"]["containers"][0]["image"])
        running = self.pods.get(metadata["uid"])
        if "deletionTimestamp" in metadata:
            if running and not running.stop():
                running.report_status()
                return
            if running:
                del self.pods[running.uid]
                running.network.delete()
                shutil.rmtree(running.directory)
            apiserver.request(
                "DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
            )
        elif running:
            running.report_status()
        elif binary and "nodeName" in pod["spec"]:
            self.pods[metadata["uid"]] = Pod(pod, binary, next(self.addresses))
        elif binary:
            binding = {"metadata": {"name": metadata["name"]}, "target": {"name": "node"}}
            apiserver.create(f"{path}/binding", binding)
