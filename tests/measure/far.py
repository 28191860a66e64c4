#!/usr/bin/env python3
"""Measures throughput and latency over a high-latency link, through Pico and over plain HTTP.

    tests/measure/far.py target/release/pico [--round-trips 20 100 250] [--losses 0 0.1 1]

Run it manually as root on Linux, with Debian's `vde-switch`, `vde-wirefilter` and `nftables`. The
clients and a node run in one network namespace, and the agent and its service in another. The link
between them has the given bandwidth, round-trip time and packet loss. No traffic leaves the
namespaces, and they are removed when this process exits.

The workload is a download, an upload and small requests, all at once. Plain HTTP uses one TCP
connection for each, while Pico multiplexes them on the tunnel. By default, both transfers start on
connections that have carried no large body, because a warmed-up connection takes bandwidth from a
new one. `--apart` and `--warm` show that effect.

Each table cell has the median over the rounds through Pico, followed by the median for plain HTTP.
"""

import argparse
import contextlib
import itertools
import json
import os
import signal
import socket
import statistics
import subprocess
import sys
import threading
import time

from links import Namespace, Wire, connect, sh

ARGS = argparse.ArgumentParser(description=__doc__.splitlines()[0])
ARGS.add_argument("pico")
ARGS.add_argument("--round-trips", type=int, nargs="+", default=[20, 100, 250], help="RTT in ms")
ARGS.add_argument("--losses", type=float, nargs="+", default=[0, 0.1, 1], help="percent per direction")
ARGS.add_argument("--rate", type=float, default=50, help="link bandwidth in Mbit/s")
ARGS.add_argument("--queue", type=float, default=0.05, help="link queue size, in seconds of traffic")
ARGS.add_argument("--congestion", help="force this TCP congestion control, also on tunnels")
ARGS.add_argument("--apart", type=float, default=0, help="start the upload this many seconds later")
ARGS.add_argument("--warm", action="store_true", help="warm up the tunnel with downloads first")
ARGS.add_argument("--settle", type=float, default=8, help="seconds to wait before measuring")
ARGS.add_argument("--seconds", type=float, default=16, help="seconds to measure for")
ARGS.add_argument("--rounds", type=int, default=5)
ARGS = ARGS.parse_args()

NEAR, FAR, SERVICE = "10.213.8.1", "10.213.8.2", 8000
PIECE, MEGABYTE, PATIENCE = 65536, 1_000_000, 60
COLUMNS = {
    "download, Mbit/s": ".1f",
    "upload, Mbit/s": ".1f",
    "idle latency, ms": ".0f",
    "loaded latency, ms": ".0f",
    "max latency, ms": ".0f",
    "1 MB, s": ".2f",
}


class Link:
    """Two network namespaces, connected by an emulated link."""

    def __init__(self, stack, round_trip, loss):
        self.stack = stack
        self.near, self.far = Namespace(), Namespace()
        connect(stack, "way", {NEAR: self.near, FAR: self.far}, Wire(round_trip, ARGS.rate, ARGS.queue))
        for side, address in ((self.near, NEAR), (self.far, FAR)):
            with side:
                if ARGS.congestion:
                    # The lock prevents Pico from switching to BBR.
                    peer = FAR if address == NEAR else NEAR
                    sh(f"ip route add {peer} dev way congctl lock {ARGS.congestion}")
                if loss:
                    sh("nft add table ip way")
                    sh("nft add chain ip way lossy { type filter hook input priority 0 ; }")
                    drop = f"numgen random mod 100000 < {round(loss * 1000)} drop"
                    sh(f"nft add rule ip way lossy iifname way {drop}")

    def start(self, *line, **pipes):
        process = subprocess.Popen(line, **{"stdout": subprocess.DEVNULL, "text": True} | pipes)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def pico(self):
        """Starts a node on the near side and an agent on the far side. Returns the proxy port."""
        ports = {"proxy": "127.0.0.1", "upstream": NEAR, "admin": "127.0.0.1", "gossip": "127.0.0.1"}
        flags = [f"--{port}.bind-addr={address}:0" for port, address in ports.items()]
        flags.append("--proxy.public-url=http://*.pico.test")
        with self.near:
            line = [ARGS.pico, "server", "--log.format", "json", *flags]
            server = self.start(*line, stderr=subprocess.PIPE)
        found = {}
        while len(found) < 4:
            event = json.loads(server.stderr.readline())
            if event.get("message") == "listening":
                found[event["port"]] = int(event["address"].rsplit(":", 1)[1])
        threading.Thread(target=lambda: list(server.stderr), daemon=True).start()
        url = f"http://{NEAR}:{found['upstream']}"
        with self.far:
            line = [ARGS.pico, "agent", "http", "far", str(SERVICE), "--public", "--connect.url", url]
            agent = self.start(*line, stdout=subprocess.PIPE)
        while "online" not in agent.stdout.readline():
            pass
        return found["proxy"]


class Service:
    """A test service that responds to `/N` with N bytes, and counts the uploaded bytes."""

    def __init__(self, link):
        self.taken = 0
        with link.far:
            self.door = socket.create_server(("", SERVICE))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                conn, _ = self.door.accept()
                conn.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=self.serve, args=(conn,), daemon=True).start()

    def serve(self, conn):
        with conn, contextlib.suppress(OSError):
            while head := read_head(conn):
                if head.startswith(b"POST"):
                    while piece := conn.recv(PIECE):
                        self.taken += len(piece)
                    return
                length = int(head.split()[1][1:])
                conn.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % length)
                while length:
                    length -= conn.send(bytes(min(length, PIECE)))


def read_head(conn):
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        byte = conn.recv(1)
        if not byte:
            return b""
        head += byte
    return head


class Client:
    """Sends requests to the service, directly or through Pico."""

    def __init__(self, link, at):
        self.link, self.at = link, at

    def connect(self):
        with self.link.near:
            conn = socket.create_connection(self.at, timeout=PATIENCE)
        conn.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return conn

    def ask(self, conn, length, method="GET", more=""):
        head = f"{method} /{length} HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: far\r\n{more}\r\n"
        conn.sendall(head.encode())

    def get(self, conn, length):
        """Downloads `length` bytes, and returns the elapsed seconds."""
        begun = time.monotonic()
        self.ask(conn, length)
        if not read_head(conn).startswith(b"HTTP/1.1 200"):
            raise RuntimeError("the request did not return 200")
        while length:
            length -= len(conn.recv(min(length, PIECE))) or sys.exit("the response was truncated")
        return time.monotonic() - begun

    def fresh(self):
        """Returns the seconds needed to connect and download 1 MB on an idle link."""
        begun = time.monotonic()
        with self.connect() as conn:
            self.get(conn, MEGABYTE)
            return time.monotonic() - begun

    def small(self, seconds):
        """Sends small requests for `seconds`, and returns their latencies in milliseconds."""
        times, end = [], time.monotonic() + seconds
        with self.connect() as conn:
            self.get(conn, 10)
            while time.monotonic() < end:
                times.append(self.get(conn, 10) * 1000)
                time.sleep(0.05)
        return times


class Bodies:
    """A download and an upload that run until they are stopped."""

    def __init__(self, client, service):
        self.service, self.got = service, 0
        self.conns = [client.connect()]
        client.ask(self.conns[0], 1 << 40)
        threading.Thread(target=self.download, daemon=True).start()
        time.sleep(ARGS.apart)
        self.conns.append(client.connect())
        client.ask(self.conns[1], 0, "POST", f"content-length: {1 << 40}\r\n")
        threading.Thread(target=self.upload, daemon=True).start()

    def download(self):
        with contextlib.suppress(OSError):
            while piece := self.conns[0].recv(PIECE):
                self.got += len(piece)

    def upload(self):
        with contextlib.suppress(OSError):
            while True:
                self.conns[1].sendall(bytes(PIECE))

    def moved(self):
        return self.got, self.service.taken

    def end(self):
        for conn in self.conns:
            conn.shutdown(socket.SHUT_RDWR)
            conn.close()


def megabyte(client):
    """Returns the median time of three 1 MB downloads, in seconds."""
    times = []
    for _ in range(3):
        time.sleep(1)
        times.append(client.fresh())
    return statistics.median(times)


def measure(client, service):
    """Returns the download and upload rates, the median latency of small requests when idle and
    under load, and their maximum latency under load."""
    alone = client.small(1)
    bodies = Bodies(client, service)
    time.sleep(ARGS.settle)
    begun, before = time.monotonic(), bodies.moved()
    beside = client.small(ARGS.seconds)
    spent = time.monotonic() - begun
    rates = [(now - then) * 8 / 1e6 / spent for now, then in zip(bodies.moved(), before)]
    bodies.end()
    return [*rates, statistics.median(alone), statistics.median(beside), max(beside)]


def one_round(round_trip, loss, through_pico):
    """Measures all columns once on a new link, either through Pico or directly."""
    # Abort the script if the round hangs.
    signal.alarm(int(ARGS.apart + ARGS.settle + ARGS.seconds + 2 * PATIENCE))
    with contextlib.ExitStack() as stack:
        link = Link(stack, round_trip, loss)
        service = Service(link)
        stack.callback(service.door.close)

        def client():
            return Client(link, ("127.0.0.1", link.pico()) if through_pico else (FAR, SERVICE))

        used = client()
        seconds = megabyte(used)
        return [*measure(used if ARGS.warm else client(), service), seconds]


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    # Raise the scheduling priority, so that other processes do not distort the results.
    os.nice(-15)
    print("| RTT, loss |", " | ".join(COLUMNS), "|")
    print("|" + " --- |" * (1 + len(COLUMNS)))
    for round_trip, loss in itertools.product(ARGS.round_trips, ARGS.losses):
        rounds = [[one_round(round_trip, loss, way) for way in (True, False)] for _ in range(ARGS.rounds)]
        pico, direct = (map(statistics.median, zip(*way)) for way in zip(*rounds))
        cells = (f"{a:{form}} / {b:{form}}" for a, b, form in zip(pico, direct, COLUMNS.values()))
        print(f"| {round_trip} ms, {loss:g} % |", " | ".join(cells), "|", flush=True)


if __name__ == "__main__":
    main()
