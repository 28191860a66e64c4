#!/usr/bin/env python3
"""Measures request loss when nodes restart, crash or are partitioned, for docs/performance.md.

    tests/measure/loss.py target/release/pico target/release/pico-sim

Two nodes run behind HAProxy, configured as in docs/deploy/proxies, while clients send 50 requests
per second. Each node has its own network namespace, so the script requires Linux and `haproxy`. The
simulator runs the same scenarios with a TCP load balancer. The whole run takes about a minute.
"""

import importlib.machinery
import importlib.util
import json
import os
import pathlib
import subprocess
import sys
import time

sys.dont_write_bytecode = True
FILE = pathlib.Path(__file__).resolve().parent.parent.parent / ".ci/proxies"
SPEC = importlib.util.spec_from_loader(
    "proxies", importlib.machinery.SourceFileLoader("proxies", str(FILE)))
proxies = importlib.util.module_from_spec(SPEC)
SPEC.loader.exec_module(proxies)

HOSTS = """127.0.0.1 localhost shop.example.com tunnel.example.com
10.0.0.1 pico-1
10.0.0.2 pico-2
"""
# How long a node stays down or partitioned, in seconds.
GONE = 20
# The name of each scenario, and the equivalent fault for the simulator.
TROUBLES = {
    "both nodes restart": "{fault: stop, who: nodes, at: 10s, back: 1s, apart: 20s}",
    "a node is killed": "{fault: crash, who: node-0, at: 10s, back: 20s}",
    "a node is partitioned": "{fault: cut, from: node-0, to: all, both: true, at: 10s, lasts: 20s}",
}
CASE = """seed: 1
shape: {{nodes: 2, agents: {agents}, endpoints: 1, clients: 16, balancer: true, drain-delay: 3s}}
load: {{requests: 3000, late: 0, every: 320ms, body-bytes: 1024, kinds: []}}
warm-up: 5s
heal: 65s
faults: [{trouble}]
"""


class Rig(proxies.Rig):
    """The proxy test setup, with each node on a virtual link that can be disconnected."""

    rate = 50

    def ip(self, command):
        subprocess.run(["ip", *command.split()], check=True)

    def start(self, *command):
        if command[1] != "server":
            return super().start(*command)
        node = command[command.index("--cluster.node-id") + 1]
        apart = ["nsenter", f"--net=/run/netns/{node}"]
        return super().start(*apart, *command, "--cluster.insecure=true")

    def first_request(self):
        proxies.until("the first response", lambda: self.post(b"")[0] == 200)

    def connect(self):
        subprocess.run(["mount", "-t", "tmpfs", "none", "/run"], check=True)
        self.ip("link add switch type bridge")
        self.ip("address add 10.0.0.254/24 dev switch")
        self.ip("link set switch up")
        for node in (1, 2):
            self.ip(f"netns add pico-{node}")
            self.ip(f"link add cable-{node} type veth peer name eth0 netns pico-{node}")
            self.ip(f"link set cable-{node} master switch up")
            self.ip(f"-n pico-{node} address add 10.0.0.{node}/24 dev eth0")
            self.ip(f"-n pico-{node} link set eth0 up")
            self.ip(f"-n pico-{node} link set lo up")

    def kill(self):
        self.nodes[1].kill()
        self.nodes[1].wait()
        time.sleep(GONE)
        self.run_node(1)

    def cut(self):
        self.ip("link set cable-1 nomaster")
        time.sleep(GONE)
        self.ip("link set cable-1 master switch")

    def play_one(self, number):
        def trouble():
            time.sleep(5)
            [self.restart, self.kill, self.cut][number]()
            proxies.until("tunnels to reconnect to each node", self.all_serve)
            time.sleep(5)
        self.connect()
        return self.play(trouble)


def real(pico, agents, number):
    """Runs one scenario in this process, and prints the report of `pico bench`."""
    make_rig = lambda folder: Rig(pico, "haproxy", folder, int(agents))
    print(json.dumps(proxies.inside(make_rig, lambda rig: rig.play_one(int(number)), HOSTS)))


def simulated(sim, agents, trouble):
    """Runs one scenario in the simulator, and returns its table cells."""
    case = CASE.format(agents=agents, trouble=trouble)
    told = subprocess.run([sim, "replay", "/dev/stdin", "--json"], input=case, text=True,
                          stdout=subprocess.PIPE, check=True).stdout
    told = json.loads(told)
    all, took = sum(phase["requests"] for phase in told["phases"]), told["took_s"]
    return cells(len(told["failed"]), all, took["longest"])


def cells(lost, all, *spans):
    spans = (f"{span:.0f} s" if span >= 1 else f"{span * 1000:.0f} ms" for span in spans)
    return " | ".join([f"{lost} of {all:,}", *spans])


def main(pico, sim):
    cases = [(trouble, agents) for trouble in TROUBLES for agents in (1, 2)]
    running = [subprocess.Popen(
        [*proxies.APART, sys.executable, __file__, pico, str(agents), str([*TROUBLES].index(trouble))],
        stdout=subprocess.PIPE) for trouble, agents in cases]
    print("| scenario | agents | failed | p99 | max | simulated: failed | simulated: max |")
    print("|" + " --- |" * 7)
    for (trouble, agents), process in zip(cases, running):
        told = json.loads(process.communicate()[0])
        all, took = told["answers"] + told["failures"], told["latency_us"]
        played = cells(told["failures"], all, took["p99"] / 1e6, took["max"] / 1e6)
        print(f"| {trouble} | {agents} | {played} | {simulated(sim, agents, TROUBLES[trouble])} |")


if __name__ == "__main__":
    real(*sys.argv[1:]) if len(sys.argv) == 4 else main(*map(os.path.abspath, sys.argv[1:]))
