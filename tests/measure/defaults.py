#!/usr/bin/env python3
"""Compares Pico's CPU time per message, as people run it, with that of nginx and HAProxy.

Run it manually on Linux, with `wrk`, `haproxy` and `nginx` installed. On Debian, the UDP workloads
also need `libnginx-mod-stream`.

Workloads, and the peer that each ratio refers to:

  https        a request, on one connection                         nginx
  https-64     a request, on 64 connections                         nginx
  https-1mib   a response of 1 MiB, on 8 connections                nginx
  websocket    a round trip of 100 bytes, on one connection         nginx
  udp          a datagram of 1,200 bytes, in one flow               nginx
  udp-64       the same, in 64 flows                                nginx
  forward      a request through `pico forward`, on one connection  haproxy
  folder       a file of 1 KiB, on 32 connections                   agent-nginx

Systems:

  nginx          two nginx proxies, each with one worker and without logs
  haproxy        two HAProxy processes, each with one thread and without logs; in `forward`, one
  haproxy-h2     two HAProxy processes, joined by HTTP/2
  agent-nginx    `pico http` in front of an nginx that serves the folder
  pico           `pico server --state-dir` and an agent, which log every request; in `forward`, only
                 `pico forward` counts, and in `folder`, only the agent
  other          the same, with the binary OTHER
  pico-init      a server from `pico init`, and `pico http` as a user who has logged in
  pico-terminal  the same, with `pico http` in a terminal, which enables its screen and inspector
  pico-tls       in the UDP workloads, `pico` with an encrypted tunnel

Every hop that would cross a network uses TLS 1.3, except in the UDP workloads, which nginx cannot
encrypt. The systems take turns in slices of 200 ms, so that the machine's changing speed affects
them equally. Each figure is the median over the rounds, and the number of messages is the total.

--profile runs a command for each measured process, from the end of the warm-up until the end of the
round, and then interrupts it. {pid} is the process, and {name} is WORKLOAD-SYSTEM-ROLE. For example:

    ./defaults.py PICO --only udp --rounds 1 --profile 'perf record -g -o {name}.data -p {pid}'
    ./defaults.py PICO --only udp --rounds 1 --profile 'strace -f -c -o {name}.txt -p {pid}'
"""
import argparse
import contextlib
import os
import shlex
import signal
import statistics
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass

from loads import Datagrams, Load, Requests, WebSocket, udp_echo, websocket_echo
from processes import cpu
from systems import HOST, Lab, System

SLICE_SECONDS = 0.2
# The time for the TLS handshakes, which are not measured.
WARM_UP_SECONDS = 1
# The time for a profiler to attach to its process.
ATTACH_SECONDS = 2


@dataclass
class Workload:
    # Starts the load on a port.
    load: Callable[[contextlib.ExitStack, int], Load]
    # Starts the system `pico` with a given binary.
    pico: Callable[[str], System]
    # The first peer is the baseline.
    peers: dict[str, Callable[[], System]]
    # Other ways to run Pico.
    variants: dict[str, Callable[[], System]]


@dataclass
class Result:
    """One system's result in one round."""
    messages: int
    # The CPU time per message of each process, by role, in microseconds.
    costs: dict[str, float]

    def total(self) -> float:
        return sum(self.costs.values())


def requests(scheme: str, path: str, connections: int) -> Callable[[contextlib.ExitStack, int], Load]:
    return lambda stack, port: Requests(stack, f"{scheme}://127.0.0.1:{port}{path}", HOST, connections)


def https(lab: Lab, pico: str, path: str, connections: int) -> Workload:
    return Workload(
        load=requests("https", path, connections),
        pico=lambda binary: lab.pico(binary, lab.service),
        peers={"nginx": lambda: lab.nginx(lab.service),
               "haproxy": lambda: lab.haproxy("http/1.1"),
               "haproxy-h2": lambda: lab.haproxy("h2")},
        variants={"pico-init": lambda: lab.pico_init(pico, has_terminal=False),
                  "pico-terminal": lambda: lab.pico_init(pico, has_terminal=True)})


def websocket(lab: Lab, _pico: str) -> Workload:
    service = websocket_echo(lab.stack)
    return Workload(
        load=lambda stack, port: WebSocket(stack, port, HOST, lab.ca),
        pico=lambda binary: lab.pico(binary, service),
        peers={"nginx": lambda: lab.nginx(service)},
        variants={})


def udp(lab: Lab, pico: str, flows: int) -> Workload:
    service = udp_echo(lab.stack)
    return Workload(
        load=lambda stack, port: Datagrams(stack, port, flows),
        pico=lambda binary: lab.pico_udp(binary, service, has_tls=False),
        peers={"nginx": lambda: lab.nginx_udp(service)},
        variants={"pico-tls": lambda: lab.pico_udp(pico, service, has_tls=True)})


def forward(lab: Lab, _pico: str) -> Workload:
    return Workload(
        load=requests("http", "/", 1),
        pico=lab.pico_forward,
        peers={"haproxy": lab.haproxy_forward},
        variants={})


def folder(lab: Lab, pico: str) -> Workload:
    return Workload(
        load=requests("https", "/small", 32),
        pico=lab.pico_folder,
        peers={"agent-nginx": lambda: lab.agent_and_nginx(pico)},
        variants={})


WORKLOADS: dict[str, Callable[[Lab, str], Workload]] = {
    "https": lambda lab, pico: https(lab, pico, "/", 1),
    "https-64": lambda lab, pico: https(lab, pico, "/", 64),
    "https-1mib": lambda lab, pico: https(lab, pico, "/large", 8),
    "websocket": websocket,
    "udp": lambda lab, pico: udp(lab, pico, 1),
    "udp-64": lambda lab, pico: udp(lab, pico, 64),
    "forward": forward,
    "folder": folder,
}
SYSTEMS = ("nginx", "haproxy", "haproxy-h2", "agent-nginx", "pico", "other", "pico-init", "pico-terminal", "pico-tls")


def start_systems(workload: Workload, arguments: argparse.Namespace) -> dict[str, System]:
    starters = workload.peers | workload.variants
    starters["pico"] = lambda: workload.pico(arguments.pico)
    if arguments.against:
        starters["other"] = lambda: workload.pico(arguments.against)
    return {name: starters[name]() for name in arguments.systems if name in starters}


def start_profilers(stack: contextlib.ExitStack, command: str, title: str, systems: dict[str, System]) -> None:
    for system_name, system in systems.items():
        for role, pid in system.pids.items():
            name = f"{title}-{system_name}-{role}"
            print(f"{name}: PID {pid}", flush=True)
            words = shlex.split(command.replace("{pid}", str(pid)).replace("{name}", name))
            profiler = stack.enter_context(subprocess.Popen(words))
            stack.callback(profiler.send_signal, signal.SIGINT)
    time.sleep(ATTACH_SECONDS)


def measure(title: str, workload: Workload, systems: dict[str, System],
            arguments: argparse.Namespace) -> dict[str, Result]:
    """Runs one round."""
    with contextlib.ExitStack() as stack:
        loads = {}
        for name, system in systems.items():
            loads[name] = workload.load(stack, system.port)
            loads[name].run(WARM_UP_SECONDS)
        if arguments.profile:
            start_profilers(stack, arguments.profile, title, systems)
        before = {pid: cpu([pid]) for system in systems.values() for pid in system.pids.values()}
        messages = dict.fromkeys(systems, 0)
        for _ in range(max(1, round(arguments.seconds / SLICE_SECONDS))):
            for name, load in loads.items():
                messages[name] += load.run(SLICE_SECONDS)
        results = {}
        for name, system in systems.items():
            costs = {role: (cpu([pid]) - before[pid]) / messages[name] / 1000 for role, pid in system.pids.items()}
            results[name] = Result(messages[name], costs)
        return results


def report(title: str, rounds: list[dict[str, Result]]) -> None:
    baseline = next(iter(rounds[0]))
    print(f"\n{title:14} {'CPU time':>10}   {'relative to ' + baseline:24} {'messages':>8}   by process")
    for name in rounds[0]:
        own = [results[name] for results in rounds]
        total = statistics.median(result.total() for result in own)
        ratios = [results[name].total() / results[baseline].total() for results in rounds]
        ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        messages = sum(result.messages for result in own)
        roles = ", ".join(f"{role} {statistics.median(result.costs[role] for result in own):.1f}"
                          for role in own[0].costs)
        print(f"{name:14} {total:7.1f} us   {ratio:24} {messages:8}   {roles}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pico", type=os.path.abspath, metavar="PICO")
    parser.add_argument("--seconds", type=float, default=3, help="the load per system, workload and round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--against", type=os.path.abspath, metavar="OTHER", help="a second binary to measure")
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=WORKLOADS, metavar="WORKLOAD",
                        help="the workloads to run")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS, metavar="SYSTEM",
                        help="the systems to run; the first that a workload has is its baseline")
    parser.add_argument("--profile", metavar="COMMAND", help="a profiler to run for each measured process")
    arguments = parser.parse_args()
    for title in arguments.only:
        with contextlib.ExitStack() as stack:
            workload = WORKLOADS[title](Lab(stack, arguments.pico), arguments.pico)
            systems = start_systems(workload, arguments)
            if systems:
                report(title, [measure(title, workload, systems, arguments) for _ in range(arguments.rounds)])
            else:
                print(f"\n{title} has none of these systems")


if __name__ == "__main__":
    main()
