#!/usr/bin/env python3
"""Measures a cluster with a large fleet of agents, idle and during a rolling restart.

Run it manually on Linux, as root, with `unshare` and `ip` installed:

    tests/measure/fleet.py target/release/pico --endpoints 20000

Everything runs in a network namespace, where one DNS name leads to all nodes. Each endpoint has two
tunnels, and a node needs a file descriptor (`ulimit -Hn`) for each tunnel that it holds.
Arguments after `--` are passed to the nodes.
"""
import argparse
import collections
import contextlib
import http.client
import http.server
import json
import os
import pathlib
import random
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable

ARGS = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
ARGS.add_argument("pico")
ARGS.add_argument("--endpoints", type=int, default=20_000)
ARGS.add_argument("--nodes", type=int, default=3)
ARGS.add_argument("--agents", type=int, default=40, help="the number of agent processes")
ARGS.add_argument("--settle", type=int, default=40, help="seconds before each idle measurement")
ARGS.add_argument("--idle-only", action="store_true")
ARGS.add_argument("flags", nargs="*")
ARGUMENTS = ARGS.parse_intermixed_args()

HOSTS = [f"127.0.1.{node + 1}" for node in range(ARGUMENTS.nodes)]
PORTS = {"proxy": 8000, "upstream": 8001, "admin": 8002, "gossip": 8003}
SERVICE_PORT = 3000
IDLE_SECONDS = 20


class Service(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response_only(200)
        self.end_headers()


def get(host: str, port: str, path: str, endpoint: str = "") -> tuple[int, bytes]:
    """Returns the status and the body of a response. The status is 0 if there is no response."""
    with contextlib.closing(http.client.HTTPConnection(host, PORTS[port], timeout=10)) as client:
        try:
            client.request("GET", path, headers={"x-pico-endpoint": endpoint})
            response = client.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException):
            return 0, b""


def tunnels() -> list[int]:
    bodies = [get(host, "admin", "/status/tunnels?limit=1")[1] for host in HOSTS]
    return [json.loads(body or "{}").get("total", 0) for body in bodies]


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 300
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting for {what}")
        time.sleep(1)


class Fleet:
    """The processes of the nodes and agents."""

    def __init__(self, args: argparse.Namespace, stack: contextlib.ExitStack) -> None:
        self.args, self.stack = args, stack
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.nodes: dict[str, subprocess.Popen[bytes]] = {}
        self.ready: list[str] = []

    def start(self, *arguments: str) -> subprocess.Popen[bytes]:
        command = [self.args.pico, *arguments, "--log.level=error"]
        process = self.stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        self.stack.callback(process.kill)
        return process

    def start_node(self, host: str) -> None:
        ports = [f"--{name}.bind-addr={host}:{port}" for name, port in PORTS.items()]
        seeds = [f"--cluster.join={other}:{PORTS['gossip']}" for other in self.ready]
        self.nodes[host] = self.start("server", *ports, *seeds, f"--cluster.node-id={host}",
                                      f"--state-dir={self.folder / host}", *self.args.flags)
        wait_until("a node", lambda: get(host, "admin", "/ready")[0] == 200)
        self.ready = [*self.ready, host]

    def start_agents(self) -> None:
        for agent in range(self.args.agents):
            listeners = [{"endpoint": f"customer-{number}", "addr": SERVICE_PORT, "access": {"public": True}}
                         for number in range(agent, self.args.endpoints, self.args.agents)]
            config = self.folder / f"agent-{agent}.yaml"
            config.write_text(json.dumps({"listeners": listeners}))
            self.start("agent", "start", f"--config={config}", "--quiet",
                       f"--connect.url=http://pico.test:{PORTS['upstream']}")

    def restart_node(self, host: str) -> None:
        self.ready = [other for other in self.ready if other != host]
        began = time.monotonic()
        self.nodes[host].terminate()
        _, _, usage = os.wait4(self.nodes[host].pid, 0)
        drained = time.monotonic()
        self.start_node(host)
        print(f"{host}: peak of {usage.ru_maxrss // 1024} MiB, drained in {drained - began:.0f} s, "
              f"ready after {time.monotonic() - drained:.0f} s, tunnels {tunnels()}", flush=True)

    def stat(self, field: int) -> list[int]:
        """Returns a field of each node's /proc/PID/stat, numbered as in proc(5)."""
        files = [pathlib.Path(f"/proc/{node.pid}/stat") for node in self.nodes.values()]
        return [int(file.read_text().rsplit(")", 1)[1].split()[field - 3]) for file in files]

    def cpu_seconds(self) -> float:
        return sum(self.stat(14) + self.stat(15)) / os.sysconf("SC_CLK_TCK")

    def report_idle(self, label: str) -> None:
        time.sleep(self.args.settle)
        before = self.cpu_seconds()
        time.sleep(IDLE_SECONDS)
        load = (self.cpu_seconds() - before) / IDLE_SECONDS
        memory = [pages * os.sysconf("SC_PAGE_SIZE") >> 20 for pages in self.stat(24)]
        print(f"{label}: {load:.1%} of a core, {sum(memory)} MiB {memory}, tunnels {tunnels()}",
              flush=True)


def send_requests(fleet: Fleet, statuses: list[int], done: threading.Event) -> None:
    while not done.wait(0.1):
        endpoint = f"customer-{random.randrange(fleet.args.endpoints)}"
        host = random.choice(fleet.ready)
        status, body = get(host, "proxy", "/", endpoint)
        if status != 200 and statuses.count(status) < 3:
            print(f"{endpoint} through {host}: {status} {body.decode().strip()}", flush=True)
        statuses.append(status)


def main(fleet: Fleet) -> None:
    hosts = fleet.folder / "hosts"
    hosts.write_text("127.0.0.1 localhost\n" + "".join(f"{host} pico.test\n" for host in HOSTS))
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # All agents share one address here, and connecting is slow once half of its ports are in use.
    pathlib.Path("/proc/sys/net/ipv4/ip_local_port_range").write_text("8100 65535")
    service = http.server.ThreadingHTTPServer(("127.0.0.1", SERVICE_PORT), Service)
    threading.Thread(target=service.serve_forever, daemon=True).start()
    for host in HOSTS:
        fleet.start_node(host)
    fleet.start_agents()
    wait_until("the tunnels", lambda: sum(tunnels()) >= 2 * fleet.args.endpoints)
    fleet.report_idle("idle")
    if fleet.args.idle_only:
        return
    statuses: list[int] = []
    done = threading.Event()
    for _ in range(8):
        threading.Thread(target=send_requests, args=(fleet, statuses, done), daemon=True).start()
    for host in HOSTS:
        fleet.restart_node(host)
        time.sleep(5)  # As docs/restarts.md advises.
    done.set()
    fleet.report_idle("after the restart")
    print(f"requests during the restart, by status: {dict(collections.Counter(statuses))}")


if "FLEET_ISOLATED" not in os.environ:
    os.execvpe("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv],
               {**os.environ, "FLEET_ISOLATED": "1"})
with contextlib.ExitStack() as all_processes:
    main(Fleet(ARGUMENTS, all_processes))
