#!/usr/bin/env python3
"""Measures the memory of a node and an agent under stalled transfers and idle WebSockets.

Run it manually on Linux, with a hard limit of at least 11,000 file descriptors and, for `--tls`,
with `openssl`:

    tests/measure/memory.py target/release/pico [--tls] [--http2] [downloads uploads lone websockets]

All processes have `memory-limit` set to 256 MiB. The links of the agents are TCP relays on
loopback that delay and pace their data. They model flow control, but not packet loss.
"""
import argparse
import concurrent.futures
import contextlib
import dataclasses
import multiprocessing
import pathlib
import queue
import resource
import socket
import ssl
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable

import http2_stream
from processes import Process, start, start_node

ARGS = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
ARGS.add_argument("pico")
ARGS.add_argument("workloads", nargs="*", default=["downloads", "uploads", "lone", "websockets"])
ARGS.add_argument("--transfers", type=int, default=1_000)
ARGS.add_argument("--endpoints", type=int, default=1, help="endpoints that share the transfers")
ARGS.add_argument("--websockets", type=int, default=10_000)
ARGS.add_argument("--tls", action="store_true", help="clients use TLS")
ARGS.add_argument("--http2", action="store_true", help="stalled transfers use HTTP/2, without TLS")
ARGUMENTS = ARGS.parse_intermixed_args()

LIMIT = "256MiB"
ENDLESS = 10**12
BLOCK = bytes(1 << 16)
UPGRADE = "Connection: upgrade\r\nUpgrade: websocket\r\n"


def background(run: Callable[..., object], *arguments: object) -> None:
    def quietly() -> None:
        with contextlib.suppress(OSError):
            run(*arguments)

    threading.Thread(target=quietly, daemon=True).start()


def serve(stack: contextlib.ExitStack, handle: Callable[[socket.socket], None]) -> int:
    """Handles connections in a process of their own, and returns the port."""
    listener = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=4096))

    def accept() -> None:
        while True:
            background(handle, listener.accept()[0])

    process = multiprocessing.get_context("fork").Process(target=accept, daemon=True)
    process.start()
    stack.callback(process.kill)
    return int(listener.getsockname()[1])


def receive(peer: socket.socket, count: int) -> None:
    buffer = bytearray(1 << 18)
    while count > 0:
        if not (received := peer.recv_into(buffer, min(count, len(buffer)))):
            raise ConnectionResetError
        count -= received


HELD: list[socket.socket] = []


def service(peer: socket.socket) -> None:
    """Sends N bytes for `GET /N`, and stops reading after N bytes of `PUT /N`."""
    # Small kernel buffers keep a thousand stalled connections from exhausting those of the machine.
    peer.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 17)
    peer.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 17)
    peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    HELD.append(peer)
    while head := peer.recv(4096):
        method, path = head.split()[:2]
        if path == b"/websocket":
            return peer.sendall(f"HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}\r\n".encode())
        count = int(path[1:])
        if method == b"PUT":
            return receive(peer, count)
        peer.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % count + BLOCK[:count])
        for offset in range(len(BLOCK), count, len(BLOCK)):
            peer.sendall(BLOCK[:count - offset])


def link(stack: contextlib.ExitStack, target: str, round_trip: float, bits: float) -> int:
    """Starts a relay with this round-trip time in seconds and bandwidth in bits per second."""

    def deliver(in_flight: queue.SimpleQueue[tuple[float, bytes]], sink: socket.socket) -> None:
        while True:
            due, data = in_flight.get()
            time.sleep(max(0, due - time.monotonic()))
            sink.sendall(data)

    def carry(source: socket.socket, sink: socket.socket) -> None:
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        in_flight: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
        background(deliver, in_flight, sink)
        free_at = 0.0
        while data := source.recv(1 << 18):
            free_at = max(free_at, time.monotonic()) + len(data) * 8 / bits
            in_flight.put((free_at + round_trip / 2, data))
            # The link queues 10 ms of data.
            time.sleep(max(0, free_at - time.monotonic() - 0.01))

    def handle(peer: socket.socket) -> None:
        other = connect(target)
        background(carry, other, peer)
        carry(peer, other)

    return serve(stack, handle)


def connect(address: str) -> socket.socket:
    host, port = address.split(":")
    return socket.create_connection((host, int(port)))


def peak_memory(process: Process) -> float:
    """Returns the highest resident memory that a process has had, in MiB."""
    lines = pathlib.Path(f"/proc/{process.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM")) / 1024


@dataclasses.dataclass
class Deployment:
    stack: contextlib.ExitStack
    limit: str

    def __post_init__(self) -> None:
        flags = [f"--memory-limit={self.limit}"]
        self.tls = None
        if ARGUMENTS.tls:
            folder = self.stack.enter_context(tempfile.TemporaryDirectory())
            subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj",
                            "/CN=localhost", "-addext", "subjectAltName=DNS:localhost", "-keyout",
                            "key", "-out", "cert"], cwd=folder, check=True, capture_output=True)
            flags += [f"--proxy.tls.cert={folder}/cert", f"--proxy.tls.key={folder}/key"]
            self.tls = ssl.create_default_context(cafile=f"{folder}/cert")
        self.service = serve(self.stack, service)
        self.node, self.ports = start_node(self.stack, ARGUMENTS.pico, *flags)
        background(list, self.node.stderr)

    def agent(self, endpoint: str, round_trip: float = 0, bits: float = 1e10) -> Process:
        address = self.ports["upstream"]
        if round_trip:
            address = f"127.0.0.1:{link(self.stack, address, round_trip, bits)}"
        agent = start(self.stack, ARGUMENTS.pico, "agent", "http", endpoint, str(self.service),
                      "--public", "--json", f"--connect.url=http://{address}", "--connect.tunnels=1",
                      f"--memory-limit={self.limit}", "--log.level=error", stdout=subprocess.PIPE)
        assert agent.stdout and any("online" in line for line in agent.stdout)
        background(list, agent.stdout)
        return agent

    def request(self, endpoint: str, line: str, headers: str = "") -> socket.socket:
        client = connect(self.ports["proxy"])
        client.settimeout(60)
        if self.tls:
            client = self.tls.wrap_socket(client, server_hostname="localhost")
        self.stack.callback(client.close)
        head = f"{line} HTTP/1.1\r\nHost: localhost\r\nx-pico-endpoint: {endpoint}\r\n{headers}\r\n"
        client.sendall(head.encode())
        return client

    def open_stream(self, endpoint: str, method: str, count: int) -> http2_stream.Stream:
        client = self.stack.enter_context(connect(self.ports["proxy"]))
        client.settimeout(60)
        fields = {":method": method, ":scheme": "http", ":authority": "localhost", ":path": f"/{count}",
                  "x-pico-endpoint": endpoint}
        return http2_stream.Stream(client, fields, has_body=method == "PUT")

    def link_utilization(self) -> float:
        """Returns the percentage of 100 Mbit/s at 100 ms that another endpoint's download uses."""
        self.agent("other", 0.1, 100e6)
        client = self.request("other", f"GET /{ENDLESS}")
        receive(client, 10_000_000)
        began = time.monotonic()
        receive(client, 50_000_000)
        return 50_000_000 * 8 / (time.monotonic() - began) / 1e6


def pause_download(deployment: Deployment, endpoint: str, count: int) -> socket.socket | None:
    client = deployment.request(endpoint, f"GET /{ENDLESS}")
    if b" 200 " not in client.recv(100):
        return None
    receive(client, count)
    return client


def stall_upload(deployment: Deployment, endpoint: str, count: int) -> socket.socket | None:
    client = deployment.request(endpoint, f"PUT /{count}", f"content-length: {ENDLESS}\r\n")
    client.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 17)
    client.settimeout(1)
    try:
        while True:
            client.sendall(BLOCK)
    except TimeoutError:
        return client
    except OSError:
        return None


def pause_http2_download(deployment: Deployment, endpoint: str, count: int) -> socket.socket | None:
    stream = deployment.open_stream(endpoint, "GET", ENDLESS)
    if not stream.is_accepted():
        return None
    receive(stream.peer, count)
    return stream.peer


def stall_http2_upload(deployment: Deployment, endpoint: str, count: int) -> socket.socket | None:
    stream = deployment.open_stream(endpoint, "PUT", count)
    stream.peer.settimeout(1)
    with contextlib.suppress(TimeoutError):
        stream.send(ENDLESS)
    return stream.peer


def is_open(client: socket.socket) -> bool:
    established = 1
    return client.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == established


def stalled_transfers(stack: contextlib.ExitStack, name: str) -> str:
    deployment = Deployment(stack, LIMIT)
    agents = [deployment.agent(f"video{index}", 0.04) for index in range(ARGUMENTS.endpoints)]
    stall = pause_download if name == "downloads" else stall_upload
    if ARGUMENTS.http2:
        stall = pause_http2_download if name == "downloads" else stall_http2_upload

    def transfer(index: int) -> socket.socket | None:
        # The first transfers run long enough to reach the largest window.
        count = 8_000_000 if index < 60 else 300_000
        with contextlib.suppress(OSError):
            return stall(deployment, f"video{index % len(agents)}", count)
        return None

    clients = [transfer(index) for index in range(4)]
    with concurrent.futures.ThreadPoolExecutor(64) as pool:
        clients += pool.map(transfer, range(4, ARGUMENTS.transfers))
    time.sleep(6)
    utilization = deployment.link_utilization()
    still_open = sum(is_open(client) for client in clients if client)
    return (f"{still_open} of {len(clients)} still open, node {peak_memory(deployment.node):.0f} MiB, "
            f"agent {max(map(peak_memory, agents)):.0f} MiB, another endpoint fills "
            f"{utilization:.0f}% of its link")


def lone_download(stack: contextlib.ExitStack, _: str) -> str:
    seconds = []
    for limit in (LIMIT, "64GiB"):
        with contextlib.ExitStack() as own:
            deployment = Deployment(own, limit)
            deployment.agent("video", 0.1, 1e9)
            time.sleep(1)
            began = time.monotonic()
            receive(deployment.request("video", "GET /1000000000"), 1_000_000_000)
            seconds.append(time.monotonic() - began)
    return f"1 GB at 1 Gbit/s and 100 ms takes {seconds[0]:.2f} s, or {seconds[1]:.2f} s with 64GiB"


def time_page(deployment: Deployment) -> float:
    began = time.monotonic()
    with deployment.request("chat", "GET /1000") as client:
        assert b" 200 " in client.recv(4096)
    return time.monotonic() - began


def idle_websockets(stack: contextlib.ExitStack, _: str) -> str:
    idle, busy = Deployment(stack, LIMIT), Deployment(stack, LIMIT)
    idle.agent("chat")
    agent = busy.agent("chat")
    for _index in range(ARGUMENTS.websockets):
        assert b" 101 " in busy.request("chat", "GET /websocket", UPGRADE).recv(4096)
    # Alternating between the two deployments cancels out other load on the machine.
    times = [(time_page(idle), time_page(busy)) for _index in range(3_000)]
    without, beside = (statistics.quantiles(column, n=100) for column in zip(*times))
    return (f"pages take {beside[49] / without[49]:.2f} times as long at the median and "
            f"{beside[98] / without[98]:.2f} at p99, node {peak_memory(busy.node):.0f} MiB, "
            f"agent {peak_memory(agent):.0f} MiB")


WORKLOADS = {
    "downloads": stalled_transfers,
    "uploads": stalled_transfers,
    "lone": lone_download,
    "websockets": idle_websockets,
}

if __name__ == "__main__":
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    threading.stack_size(1 << 18)
    for workload in ARGUMENTS.workloads:
        with contextlib.ExitStack() as resources:
            print(f"{workload}: {WORKLOADS[workload](resources, workload)}", flush=True)
