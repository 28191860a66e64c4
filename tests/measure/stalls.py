#!/usr/bin/env python3
"""Measures how long a TCP connection through Pico stalls on a bad link.

    tests/measure/stalls.py PICO [--rounds R] [--only outage|congestion]

Run it manually as root on Linux. The agent and an echo service run in one network namespace, and the
node and the client in another. All rounds run at the same time, each with its own namespaces.

  outage      The link fails for some seconds, while a connection through a fixed port is idle. The
              result is the time of an echo that starts when the link returns.
  congestion  Four uploads fill the agent's uplink of 0.5 Mbit/s, whose queue holds 9 s. A client of
              `pico forward` sends a message twice per second. The result is the longest pause between
              two echoes in 150 s, with and without resumption.
"""
import argparse
import contextlib
import ctypes
import fcntl
import math
import multiprocessing
import os
import queue
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from processes import start

LIBC = ctypes.CDLL(None)
CLONE_NEWNET, TUNSETIFF, IFF_TUN_NO_PI = 0x40000000, 0x400454CA, 0x1001
CLOUD, HOME = "10.213.9.1", "10.213.9.2"
ECHO_PORT, SINK_PORT, CLIENT_PORT = 7000, 7001, 7002
ONE_WAY_DELAY = 0.03
# A stall of this many seconds counts as a lost connection.
PATIENCE = 120


def spawn(function: Callable[..., object], *arguments: object) -> None:
    """Runs a function on a thread, in the current namespace, until a socket fails."""
    def run() -> None:
        with contextlib.suppress(OSError):
            function(*arguments)

    threading.Thread(target=run, daemon=True).start()


class Link:
    """Two new network namespaces, connected by TUN devices. The caller stays in the cloud's."""

    def __init__(self, uplink_mbit: float, queue_seconds: float) -> None:
        self.is_up = True
        self.queue_seconds = queue_seconds
        self.home_namespace, home_device = self.create_side(HOME, CLOUD)
        self.cloud_namespace, cloud_device = self.create_side(CLOUD, HOME)
        spawn(self.relay, home_device, cloud_device, uplink_mbit)
        spawn(self.relay, cloud_device, home_device, 20)

    @staticmethod
    def create_side(address: str, peer: str) -> tuple[int, int]:
        if LIBC.unshare(CLONE_NEWNET):
            raise PermissionError("network namespaces require root")
        device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", b"wan", IFF_TUN_NO_PI))
        for command in ("link set lo up", "link set wan up", f"address add {address} dev wan",
                        f"route add {peer} dev wan congctl cubic"):
            subprocess.run(["ip", *command.split()], check=True)
        return os.open("/proc/thread-self/ns/net", os.O_RDONLY), device

    @contextlib.contextmanager
    def home(self) -> Iterator[None]:
        LIBC.setns(self.home_namespace, CLONE_NEWNET)
        yield
        LIBC.setns(self.cloud_namespace, CLONE_NEWNET)

    def relay(self, source: int, target: int, mbit: float) -> None:
        """Passes packets through a drop-tail queue."""
        packets: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

        def deliver() -> None:
            while True:
                due, packet = packets.get()
                time.sleep(max(0, due - time.monotonic()))
                os.write(target, packet)

        spawn(deliver)
        busy_until = 0.0
        while packet := os.read(source, 2048):
            now = time.monotonic()
            if self.is_up and busy_until - now <= self.queue_seconds:
                busy_until = max(busy_until, now) + len(packet) * 8 / mbit / 1e6
                packets.put((busy_until + ONE_WAY_DELAY, packet))


def serve(port: int, echoes: bool) -> None:
    listener = socket.create_server(("", port))

    def handle(peer: socket.socket) -> None:
        peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := peer.recv(1 << 16):
            peer.sendall(data if echoes else b"")

    def accept() -> None:
        while True:
            spawn(handle, listener.accept()[0])

    spawn(accept)


def start_tunnel(stack: contextlib.ExitStack, pico: str, link: Link, node_flags: list[str],
                 agent_flags: list[str]) -> None:
    rules = Path(stack.enter_context(tempfile.TemporaryDirectory()), "endpoints.yaml")
    rules.write_text("- { endpoint: echo, access: public }\n")
    start(stack, pico, "server", "--log.level=off", "--upstream.bind-addr=:8002",
          f"--proxy.endpoints-file={rules}", *node_flags)
    with link.home():
        serve(ECHO_PORT, echoes=True)
        start(stack, pico, "agent", "tcp", "echo", f"127.0.0.1:{ECHO_PORT}", "--log.level=off",
              f"--connect.url=http://{CLOUD}:8002", *agent_flags, stdout=subprocess.DEVNULL)


def connect() -> socket.socket:
    """Returns a connection to the echo service, once the tunnel works."""
    for _ in range(PATIENCE * 5):
        with contextlib.suppress(OSError):
            client = socket.create_connection(("127.0.0.1", CLIENT_PORT), PATIENCE)
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            client.sendall(b"x")
            if client.recv(1):
                return client
        time.sleep(0.2)
    raise TimeoutError("the tunnel does not work")


def wait_for_echo(client: socket.socket) -> float:
    """Returns the seconds until data arrives, which are infinite if the connection is lost."""
    started = time.monotonic()
    with contextlib.suppress(OSError):
        if client.recv(1 << 16):
            return time.monotonic() - started
    return math.inf


def outage(pico: str, seconds: int, phase: float) -> float:
    link = Link(20, 0.2)
    with contextlib.ExitStack() as stack:
        start_tunnel(stack, pico, link, [f"--proxy.tcp=bind-addr=127.0.0.1:{CLIENT_PORT},endpoint=echo"], [])
        client = connect()
        # The rounds cover the interval between two heartbeats.
        time.sleep(1 + 10 * phase)
        link.is_up = False
        time.sleep(seconds)
        link.is_up = True
        client.sendall(b"x")
        return wait_for_echo(client)


def repeat_send(peer: socket.socket, data: bytes, interval: float) -> None:
    while True:
        peer.sendall(data)
        time.sleep(interval)


def congestion(pico: str, resumes: bool, phase: float) -> float:
    link = Link(0.5, 9)
    with contextlib.ExitStack() as stack:
        start_tunnel(stack, pico, link, [], [] if resumes else ["--service.resume-for=0s"])
        start(stack, pico, "forward", "echo", str(CLIENT_PORT), "--url=http://127.0.0.1:8001",
              "--log.level=off", stdout=subprocess.DEVNULL)
        serve(SINK_PORT, echoes=False)
        client = connect()
        spawn(repeat_send, client, bytes(40), 0.5)
        time.sleep(1 + 10 * phase)
        with link.home():
            uploads = [socket.create_connection((CLOUD, SINK_PORT)) for _ in range(4)]
        for upload in uploads:
            spawn(repeat_send, upload, bytes(1 << 16), 0)
        end = time.monotonic() + 150
        longest = 0.0
        while time.monotonic() < end and longest < math.inf:
            longest = max(longest, wait_for_echo(client))
        return longest


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pico", type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=8)
    parser.add_argument("--only", choices=["outage", "congestion"])
    arguments = parser.parse_args()
    if os.geteuid():
        sys.exit("stalls.py: network namespaces require root")
    cases: dict[str, tuple[Callable[..., float], int]] = {}
    if arguments.only != "congestion":
        cases |= {f"outage of {seconds} s": (outage, seconds) for seconds in (10, 20, 60)}
    if arguments.only != "outage":
        cases |= {"congestion, resumable": (congestion, True), "congestion, not resumable": (congestion, False)}
    phases = [index / arguments.rounds for index in range(arguments.rounds)]
    with multiprocessing.Pool(len(cases) * len(phases), maxtasksperchild=1) as pool:
        pending = {name: [pool.apply_async(function, (arguments.pico, setting, phase)) for phase in phases]
                   for name, (function, setting) in cases.items()}
        for name, rounds in pending.items():
            results = sorted(result.get() for result in rounds)
            print(f"{name:26} median {statistics.median(results):4.1f} s   all:",
                  *(f"{result:.1f}" for result in results), flush=True)


if __name__ == "__main__":
    main()
