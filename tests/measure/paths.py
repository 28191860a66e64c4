#!/usr/bin/env python3
"""Compares transfers and live streams through Pico with those over a direct connection.

    tests/measure/paths.py target/release/pico [transfers browser live]

Run it manually as root on Linux, with `curl`, `openssl`, `chromium` and the programs that `links.py`
needs. The client, the nodes and the agent with its service each have a network namespace. The
direct connection is routed over the same two links.
"""
import argparse
import contextlib
import dataclasses
import http.server
import itertools
import queue
import socket
import statistics
import struct
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from links import Namespace, Wire, connect, sh
from processes import start

ARGS = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
ARGS.add_argument("pico")
ARGS.add_argument("workloads", nargs="*", default=["transfers", "browser", "live"])
ARGS.add_argument("--nodes", type=int, choices=[1, 2], default=2)
ARGS.add_argument("--round-trips", type=int, nargs="+", default=[1, 100], help="in ms, for each link")
ARGUMENTS = ARGS.parse_intermixed_args()

CLIENT, ENTRY, OWNER, HOME = "10.213.8.2", "10.213.8.1", "10.213.9.1", "10.213.9.2"
# The namespaces are new, so these ports are free.
SERVICE, PROXY, FIXED, FORWARD, UPSTREAM = 8000, 8443, 9000, 9001, 8102
BODY_BYTES = 32 << 20
FRAME_BYTES = 50_000
UPLOAD_PAGE = b"""<script>
const body = new Blob([new Uint8Array(%d)]), start = performance.now();
fetch("/", {method: "POST", body}).then(() => fetch(`/result/${(performance.now() - start) / 1000}`));
</script>""" % BODY_BYTES
RESULTS: queue.SimpleQueue[float] = queue.SimpleQueue()


def film(peer: socket.socket) -> None:
    """Sends 8 Mbit/s of timestamped frames, and skips frames while the small send buffer is full."""
    peer.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65536)
    with contextlib.suppress(OSError):
        while True:
            peer.sendall(struct.pack("d", time.monotonic()).ljust(FRAME_BYTES, b"\0"))
            time.sleep(0.05)


def watch(read: Callable[[int], bytes]) -> float:
    """Returns the median age of the frames that arrive between the 15th and the 25th second."""
    began = time.monotonic()
    ages = []
    while time.monotonic() < began + 25:
        [taken] = struct.unpack_from("d", read(FRAME_BYTES))
        if time.monotonic() > began + 15:
            ages.append(time.monotonic() - taken)
    return float(statistics.median(ages))


class Service(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self) -> None:
        if self.path == "/camera":
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
            self.close_connection = True
            return film(self.connection)
        if self.path.startswith("/result/"):
            RESULTS.put(float(self.path.removeprefix("/result/")))
        bodies = {"/page": UPLOAD_PAGE, "/body": bytes(BODY_BYTES)}
        self.respond(bodies.get(self.path, b""))

    def do_POST(self) -> None:
        if self.path == "/camera":
            self.close_connection = True
            return RESULTS.put(watch(self.rfile.read))
        self.rfile.read(int(self.headers["content-length"]))
        self.respond(b"")

    def respond(self, body: bytes) -> None:
        head = b"HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: %d\r\n\r\n" % len(body)
        self.wfile.write(head + body)

    def log_message(self, format: str, *args: object) -> None:
        pass


@dataclasses.dataclass
class Network:
    client: Namespace
    folder: Path

    def curl(self, way: str, path: str, *flags: str) -> list[str]:
        secure = [f"https://app.test:{PROXY}{path}", "--insecure", "--resolve", f"app.test:{PROXY}:{ENTRY}"]
        targets = {
            "direct": [f"http://{HOME}:{SERVICE}{path}"],
            "HTTP/1.1": [*secure, "--http1.1"],
            "HTTP/2": [*secure, "--http2"],
            "TCP": [f"http://{ENTRY}:{FIXED}{path}"],
            "forward": [f"http://127.0.0.1:{FORWARD}{path}"],
        }
        return ["curl", "--silent", "--fail", "--noproxy", "*", "-HExpect:", *targets[way], *flags]

    def time_transfer(self, way: str, is_upload: bool) -> float:
        """Returns the seconds of one transfer, without those of a TLS handshake."""
        flags = ["--data-binary", f"@{self.folder}/body"] if is_upload else []
        times = "%{time_connect} %{time_appconnect} %{time_total}"
        with self.client:
            output = subprocess.check_output(self.curl(way, "/body", *flags, "-o/dev/null", "-w", times))
        connected, secured, total = map(float, output.split())
        return total - max(0, secured - connected)

    def time_browser_upload(self, url: str) -> float:
        with contextlib.ExitStack() as stack, self.client:
            profile = stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
            start(stack, "chromium", "--headless", "--no-sandbox", "--disable-gpu", "--no-first-run",
                  "--disable-background-networking", "--no-proxy-server", "--ignore-certificate-errors",
                  f"--host-resolver-rules=MAP app.test {ENTRY}", f"--user-data-dir={profile}",
                  "--remote-debugging-port=0", url, stderr=subprocess.DEVNULL)
            return RESULTS.get(timeout=120)

    def age_at_viewer(self, way: str) -> float:
        with self.client:
            viewer = subprocess.Popen(self.curl(way, "/camera", "--no-buffer"), stdout=subprocess.PIPE)
        with viewer:
            assert viewer.stdout
            age = watch(viewer.stdout.read)
            viewer.kill()
        return age

    def age_at_service(self, address: tuple[str, int]) -> float:
        with self.client:
            camera = socket.create_connection(address)
        with camera:
            camera.sendall(b"POST /camera HTTP/1.1\r\n\r\n")
            threading.Thread(target=film, args=(camera,), daemon=True).start()
            age = RESULTS.get(timeout=120)
            with contextlib.suppress(OSError):
                camera.shutdown(socket.SHUT_RDWR)
        return age


def start_nodes(stack: contextlib.ExitStack, folder: Path) -> None:
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=app.test",
                    "-addext", "subjectAltName=DNS:app.test", "-addext", "basicConstraints=CA:FALSE",
                    "-keyout", "key", "-out", "cert"], cwd=folder, check=True, capture_output=True)
    for index in range(ARGUMENTS.nodes):
        ports = {"proxy": f"127.0.0.1:{8001 + index}", "upstream": f"127.0.0.1:{8011 + index}",
                 "admin": f"127.0.0.1:{8021 + index}", "gossip": f"127.0.0.1:{8031 + index}"}
        flags = ["--cluster.join=127.0.0.1:8031"]
        if index == 0:
            ports["proxy"] = f"{ENTRY}:{PROXY}"
            flags = [f"--proxy.tls.cert={folder}/cert", f"--proxy.tls.key={folder}/key",
                     f"--proxy.tcp=bind-addr={ENTRY}:{FIXED},endpoint=raw"]
        if index == ARGUMENTS.nodes - 1:
            ports["upstream"] = f"{OWNER}:{UPSTREAM}"
        flags += [f"--{port}.bind-addr={address}" for port, address in ports.items()]
        flags.append(f"--proxy.endpoints-file={folder}/endpoints.yaml")
        start(stack, ARGUMENTS.pico, "server", "--workers=1", "--log.level=error", *flags)


@contextlib.contextmanager
def deploy(client_wire: Wire, agent_wire: Wire) -> Iterator[Network]:
    with contextlib.ExitStack() as stack:
        client, cloud, home = Namespace(), Namespace(), Namespace()
        connect(stack, "front", {ENTRY: cloud, CLIENT: client}, client_wire)
        connect(stack, "back", {OWNER: cloud, HOME: home}, agent_wire)
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "body").write_bytes(bytes(BODY_BYTES))
        (folder / "endpoints.yaml").write_text("- { endpoint: raw, access: public }\n")
        with cloud:
            Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
            start_nodes(stack, folder)
        with home:
            sh(f"ip route add default via {OWNER}")
            service = stack.enter_context(http.server.ThreadingHTTPServer(("", SERVICE), Service))
            threading.Thread(target=service.serve_forever, daemon=True).start()
            stack.callback(service.shutdown)
            for listener in (("http", "app", "--public"), ("tcp", "raw")):
                start(stack, ARGUMENTS.pico, "agent", *listener, str(SERVICE), "--json",
                      f"--connect.url=http://{OWNER}:{UPSTREAM}", "--connect.tunnels=1",
                      "--log.level=error", stdout=subprocess.DEVNULL)
        network = Network(client, folder)
        with client:
            sh(f"ip route add default via {ENTRY}")
            start(stack, ARGUMENTS.pico, "forward", "raw", str(FORWARD), "--log.level=error",
                  f"--url=https://{ENTRY}:{PROXY}", "--tls.server-name=app.test",
                  f"--tls.root-cas={folder}/cert", stdout=subprocess.DEVNULL)
            for way in ("HTTP/1.1", "forward"):
                retries = ["--retry", "30", "--retry-delay", "1", "--retry-all-errors"]
                subprocess.run(network.curl(way, "/", *retries), check=True)
        yield network


def corners() -> Iterator[tuple[str, Network]]:
    for client_ms, agent_ms in itertools.product(ARGUMENTS.round_trips, repeat=2):
        with deploy(Wire(client_ms, 50), Wire(agent_ms, 50)) as network:
            yield f"client {client_ms} ms, agent {agent_ms} ms", network


def transfers() -> None:
    for name, network in corners():
        for is_upload in (True, False):
            direct = network.time_transfer("direct", is_upload)
            shares = [f"{way} {direct / network.time_transfer(way, is_upload):.0%}"
                      for way in ("HTTP/1.1", "HTTP/2", "TCP", "forward")]
            print(f"{name}, {'up' if is_upload else 'down'}: direct {direct:.1f} s,", ", ".join(shares),
                  flush=True)


def browser() -> None:
    for name, network in corners():
        direct = network.time_browser_upload(f"http://{HOME}:{SERVICE}/page")
        tunneled = network.time_browser_upload(f"https://app.test:{PROXY}/page")
        print(f"{name}, up: direct {direct:.1f} s, Chromium {direct / tunneled:.0%}", flush=True)


def live() -> None:
    slow, fast = Wire(40, 2, queue_seconds=0.1), Wire(40, 50)
    for name, wires in (("slow client", (slow, fast)), ("slow agent", (fast, slow))):
        with deploy(*wires) as network:
            ages = [f"{way} {network.age_at_viewer(way):.1f} s"
                    for way in ("direct", "HTTP/1.1", "HTTP/2", "forward")]
            print(f"{name}, down:", ", ".join(ages), flush=True)
            direct, tunneled = map(network.age_at_service, [(HOME, SERVICE), (ENTRY, FIXED)])
            print(f"{name}, up: direct {direct:.1f} s, TCP {tunneled:.1f} s", flush=True)


if __name__ == "__main__":
    for workload in ARGUMENTS.workloads:
        {"transfers": transfers, "browser": browser, "live": live}[workload]()
