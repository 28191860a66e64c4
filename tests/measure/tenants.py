#!/usr/bin/env python3
"""Measures the time of one change, and the memory of a node, with few and with many tenants.

Run it manually on Linux, as root, with `unshare` and `ip` installed:

    tests/measure/tenants.py target/release/pico --tenants 100000

Each tenant has a credential and a rule. One node creates them, and two more nodes then join it. A
second cluster has 100 tenants, and the timed changes alternate between the two clusters.
"""
import argparse
import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time

ARGS = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
ARGS.add_argument("pico")
ARGS.add_argument("--tenants", type=int, default=100_000)
ARGUMENTS = ARGS.parse_args()

PORTS = {"proxy": 8000, "upstream": 8001, "admin": 8002, "gossip": 8003}
CLIENTS = 16
CHANGES = 300


def pico(*arguments: str) -> str:
    return subprocess.check_output([ARGUMENTS.pico, *arguments], text=True).strip()


class Cluster:
    """Three nodes with a state directory each, and their tenants."""

    def __init__(self, network: str, tenants: int, stack: contextlib.ExitStack) -> None:
        self.tenants, self.stack, self.first = tenants, stack, f"{network}.1"
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        for name in ("cluster", "admin"):
            (self.folder / name).write_text(pico("keygen"))
        self.token = pico("token", "create", "--port=admin", f"--keys-file={self.folder}/admin")
        self.nodes = [self.start(self.first)]
        with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(self.onboard, range(CLIENTS)))
        began = time.monotonic()
        self.nodes += [self.start(f"{network}.{node}") for node in (2, 3)]
        self.join_seconds = (time.monotonic() - began) / 2
        self.times: list[float] = []

    def start(self, host: str) -> subprocess.Popen[bytes]:
        flags = [f"--{name}.bind-addr={host}:{port}" for name, port in PORTS.items()]
        flags += [f"--cluster.join={self.first}:{PORTS['gossip']}"] * (host != self.first)
        process = self.stack.enter_context(subprocess.Popen([
            ARGUMENTS.pico, "server", *flags, f"--state-dir={self.folder / host}",
            f"--cluster.keys-file={self.folder}/cluster",
            f"--admin.auth.keys-file={self.folder}/admin", "--log.level=error"]))
        self.stack.callback(process.kill)
        for _ in range(3_000):
            with contextlib.suppress(OSError), self.connect(host) as client:
                self.call(client, "GET", "/ready")
                return process
            time.sleep(0.1)
        raise SystemExit(f"{host} did not become ready")

    def connect(self, host: str) -> contextlib.closing[http.client.HTTPConnection]:
        return contextlib.closing(http.client.HTTPConnection(host, PORTS["admin"], timeout=30))

    def call(self, client: http.client.HTTPConnection, method: str, path: str,
             body: object = None) -> None:
        headers = {"authorization": f"Bearer {self.token}"}
        client.request(method, path, json.dumps(body) if body else None, headers)
        response = client.getresponse()
        text = response.read().decode()
        if response.status not in (200, 201):
            raise OSError(f"{method} {path}: {response.status} {text}")

    def onboard(self, first: int) -> None:
        with self.connect(self.first) as client:
            for number in range(first, self.tenants, CLIENTS):
                self.call(client, "PUT", f"/tenants/customer{number}")
                self.call(client, "POST", f"/tenants/customer{number}/credentials")
                self.call(client, "PUT", f"/rules/customer{number}-api", {"networks": "10.0.0.0/8"})

    def time_change(self, number: int) -> None:
        name = f"customer{number // 3}"
        method, path, body = [("PATCH", f"/rules/{name}-api", {"paths": "/"}),
                              ("POST", f"/tenants/{name}/credentials", None),
                              ("DELETE", f"/tenants/{name}", None)][number % 3]
        with self.connect(self.first) as client:
            began = time.monotonic()
            self.call(client, method, path, body)
            self.times.append(time.monotonic() - began)

    def report(self) -> None:
        files = [pathlib.Path(f"/proc/{node.pid}/statm") for node in self.nodes]
        memory = [int(it.read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") >> 20 for it in files]
        disk = (self.folder / self.first / "records").stat().st_size >> 20
        print(f"{self.tenants} tenants: median change {statistics.median(self.times) * 1e3:.1f} ms, "
              f"slowest {max(self.times) * 1e3:.0f} ms, memory {memory} MiB, disk {disk} MiB, "
              f"join {self.join_seconds:.1f} s")


def main() -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with contextlib.ExitStack() as stack:
        clusters = [Cluster("127.0.1", 100, stack), Cluster("127.0.2", ARGUMENTS.tenants, stack)]
        for number in range(CHANGES):
            for cluster in clusters:
                cluster.time_change(number)
        for cluster in clusters:
            cluster.report()


if __name__ == "__main__":
    if os.environ.get("PICO_IN_NAMESPACE"):
        main()
    else:
        command = ["unshare", "--net", sys.executable, *sys.argv]
        os.execvpe(command[0], command, {**os.environ, "PICO_IN_NAMESPACE": "1"})
