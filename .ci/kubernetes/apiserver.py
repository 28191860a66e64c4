"""A real Kubernetes control plane and kube-proxy, with a client for its API."""

import json
import pathlib
import ssl
import urllib.request
from typing import Any

from host import NODE, PICO, run, start, until

Object = dict[str, Any]

CONTROLLERS = (
    "deployment,replicaset,statefulset,endpointslice,garbagecollector,serviceaccount,"
    "root-ca-cert-publisher"
)


def start_control_plane() -> None:
    """Starts the programs in the working directory, and writes `kubeconfig` and `ca.pem` there."""
    run(PICO, "cert", "server", "kubernetes.default.svc", NODE)
    run("openssl", "genrsa", "-out", "accounts.key", "2048")
    pathlib.Path("users.csv").write_text("admin,admin,admin,system:masters\n")
    server = {"server": f"https://{NODE}:6443", "certificate-authority": "ca.pem"}
    pathlib.Path("kubeconfig").write_text(
        json.dumps(
            {
                "current-context": "test",
                "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
                "clusters": [{"name": "test", "cluster": server}],
                "users": [{"name": "admin", "user": {"token": "admin"}}],
            }
        )
    )
    start("etcd", "etcd", "--unsafe-no-fsync")
    start(
        "apiserver",
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        f"--advertise-address={NODE}",
        "--service-cluster-ip-range=10.96.0.0/24",
        "--tls-cert-file=kubernetes.default.svc.pem",
        "--tls-private-key-file=kubernetes.default.svc.key",
        "--token-auth-file=users.csv",
        "--authorization-mode=RBAC",
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
        "--service-account-key-file=accounts.key",
        "--service-account-signing-key-file=accounts.key",
    )
    until("the API server", lambda: request("GET", "/readyz") == b"ok")
    create(
        "/api/v1/nodes",
        {
            "metadata": {"name": "node"},
            "status": {"addresses": [{"type": "InternalIP", "address": NODE}]},
        },
    )
    start(
        "controllers",
        "kube-controller-manager",
        "--kubeconfig=kubeconfig",
        "--secure-port=0",
        "--leader-elect=false",
        "--root-ca-file=ca.pem",
        f"--controllers={CONTROLLERS}",
    )
    # The zeros keep kube-proxy from changing conntrack settings, some of which are global.
    start(
        "kube-proxy",
        "kube-proxy",
        "--kubeconfig=kubeconfig",
        "--proxy-mode=nftables",
        "--hostname-override=node",
        "--cluster-cidr=10.244.0.0/16",
        "--oom-score-adj=0",
        "--conntrack-max-per-core=0",
        "--conntrack-tcp-timeout-established=0",
        "--conntrack-tcp-timeout-close-wait=0",
    )


def request(method: str, path: str, body: Object | None = None) -> bytes:
    """Sends a request as the administrator. An error status raises an OSError."""
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    message = urllib.request.Request(
        f"https://{NODE}:6443{path}",
        json.dumps(body).encode() if body else None,
        {"authorization": "Bearer admin", "content-type": kind},
        method=method,
    )
    context = ssl.create_default_context(cafile="ca.pem")
    with urllib.request.urlopen(message, context=context, timeout=30) as response:
        return bytes(response.read())


def get(path: str) -> Object:
    return dict(json.loads(request("GET", path)))


def create(path: str, body: Object) -> Object:
    return dict(json.loads(request("POST", path, body)))
