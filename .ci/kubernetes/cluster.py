"""The Kubernetes cluster that the tests share, and a Helm release in a namespace of its own."""

import functools
import http.server
import json
import os
import pathlib
import ssl
import threading
import urllib.request

import apiserver
from apiserver import Object
from host import CHART, NODE, PICO, Argument, Network, run, start, until
from kubelet import Kubelet, Pod
from nameserver import NameServer

# The kubelet runs only these images. Pods with the chart's default image stay pending.
IMAGE, RELEASED_IMAGE = "pico:current", "pico:released"
ACME_DIRECTORY = f"https://{NODE}:14000/dir"
APP = f"{NODE}:3000"
SHOP = {"endpoint": "shop", "addr": APP, "access": {"public": True}}


class App(http.server.BaseHTTPRequestHandler):
    """The service behind the agents. It responds with the request's headers, as JSON."""

    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self) -> None:
        body = json.dumps({name.lower(): value for name, value in self.headers.items()}).encode()
        self.send_response_only(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Visitor:
    """A client on the internet."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.enter = Network(address).enter

    def get(self, url: str, *flags: str) -> tuple[int, str]:
        """Returns the status and the body of a response."""
        output = run(
            *self.enter,
            "curl",
            "--silent",
            "--show-error",
            "--max-time",
            "10",
            "--cacert",
            "trusted.pem",
            "--write-out",
            "%{http_code}",
            *flags,
            url,
        )
        return int(output[-3:]), output[:-3]

    def wait_for(self, url: str, status: int = 200) -> None:
        until(f"the status {status} from {url}", lambda: self.get(url)[0] == status)


class Cluster:
    def __init__(self) -> None:
        assert os.getpid() == 1, "start these tests with .ci/kubernetes/run"
        run(
            "ip",
            "-batch",
            "-",
            stdin=f"""link set lo up
            link add uplink up type veth peer name void
            link set void up
            address add {NODE} dev uplink
            route add default dev uplink\n""",
        )
        run("sysctl", "net.ipv4.ip_forward=1")
        pathlib.Path("resolv.conf").write_text(f"nameserver {NODE}\n")
        run("mount", "--bind", "resolv.conf", "/etc/resolv.conf")
        apiserver.start_control_plane()
        start_acme_server()
        self.dns = NameServer()
        self.kubelet = Kubelet(
            {IMAGE: PICO, RELEASED_IMAGE: pathlib.Path(os.environ["RELEASED_BIN"])}
        )
        self.visitor, self.other_visitor = Visitor("203.0.113.5"), Visitor("203.0.113.6")
        app = http.server.ThreadingHTTPServer((NODE, 3000), App)
        threading.Thread(target=app.serve_forever, daemon=True).start()


@functools.cache
def cluster() -> Cluster:
    return Cluster()


def start_acme_server() -> None:
    """Starts Pebble, which accepts every challenge. Writes all CAs to `trusted.pem`."""
    pathlib.Path("pebble.json").write_text(
        json.dumps(
            {
                "pebble": {
                    "listenAddress": f"{NODE}:14000",
                    "managementListenAddress": f"{NODE}:15000",
                    "certificate": "kubernetes.default.svc.pem",
                    "privateKey": "kubernetes.default.svc.key",
                }
            }
        )
    )
    start(
        "pebble",
        "env",
        "PEBBLE_VA_ALWAYS_VALID=1",
        "PEBBLE_VA_NOSLEEP=1",
        "PEBBLE_WFE_NONCEREJECT=0",
        "pebble",
        "-config",
        "pebble.json",
    )
    context = ssl.create_default_context(cafile="ca.pem")
    root = until(
        "Pebble",
        lambda: urllib.request.urlopen(f"https://{NODE}:15000/roots/0", context=context).read(),
    )
    pathlib.Path("trusted.pem").write_bytes(pathlib.Path("ca.pem").read_bytes() + root)


class Release:
    """The release `pico` in a new namespace that enforces restricted Pod Security."""

    def __init__(self, namespace: str, helm: str = "helm") -> None:
        self.kubelet = cluster().kubelet
        self.namespace, self.helm = namespace, helm
        self.api = f"/api/v1/namespaces/{namespace}"
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        apiserver.create("/api/v1/namespaces", {"metadata": {"name": namespace, "labels": labels}})
        for name in ("pico-cluster", "pico-tokens"):
            self.add_secret(name, {"keys": run(PICO, "keygen")})

    def add_secret(self, name: str, data: dict[str, str]) -> None:
        apiserver.create(f"{self.api}/secrets", {"metadata": {"name": name}, "stringData": data})

    def deploy(
        self, *flags: Argument, values: Object | None = None, chart: Argument = CHART
    ) -> str:
        """Installs or upgrades the release, and returns Helm's output."""
        return run(
            self.helm,
            "upgrade",
            "--install",
            "--namespace",
            self.namespace,
            "pico",
            chart,
            *flags,
            "--values",
            "-",
            stdin=json.dumps(values or {}),
        )

    def uninstall(self) -> None:
        run(self.helm, "uninstall", "--namespace", self.namespace, "pico")
        until("the pods to exit", lambda: not self.kubelet.running(self.namespace))

    def service(self) -> Object:
        return dict(apiserver.get(f"{self.api}/services/pico")["spec"])

    def publish(self, address: str, domain: str) -> None:
        """Gives the Service a passthrough load balancer, and creates DNS records."""
        status = {"loadBalancer": {"ingress": [{"ip": address}]}}
        apiserver.request("PATCH", f"{self.api}/services/pico/status", {"status": status})
        cluster().dns.records |= {domain: address, f"*.{domain}": address}

    def wait_for_pods(self, count: int, image: str = IMAGE) -> list[Pod]:
        """Waits until there are exactly `count` pods, all ready and with the image."""

        def settled() -> list[Pod] | None:
            pods = self.kubelet.running(self.namespace)
            are_ready = all(
                pod.is_ready and pod.kill_at is None and pod.container["image"] == image
                for pod in pods
            )
            return (
                sorted(pods, key=lambda pod: pod.name) if are_ready and len(pods) == count else None
            )

        return until(f"{count} ready pods in {self.namespace}", settled, 300)
