#!/usr/bin/env python3
"""Compares the CPU time per request of an embedded axum service and of one behind an agent.

Run it manually on Linux, with `wrk` installed:

    cargo build --release -p pico
    cargo build --release -p pico-examples --bin benchmark
    tests/measure/embedded.py target/release/pico target/release/benchmark

Both cases use the same service and the same node, and alternate, so that background load affects
them equally. The cost of the second case is that of the service plus that of the agent. The figures
are medians over the rounds.
"""
import argparse
import contextlib
import http.client
import os
import pathlib
import re
import statistics
import subprocess
import time

from processes import Process, start, start_node

ARGS = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
ARGS.add_argument("pico")
ARGS.add_argument("benchmark")
ARGS.add_argument("--seconds", type=int, default=2)
ARGS.add_argument("--rounds", type=int, default=5)

# The name, path and number of connections of each load.
LOADS = [("small, 1 connection", "/", 1), ("small, 64 connections", "/", 64),
         ("1 MiB, 8 connections", "/large", 8)]


def cpu_seconds(processes: list[Process]) -> float:
    """Returns the user and system time that the processes have used."""
    stats = [pathlib.Path(f"/proc/{process.pid}/stat").read_text() for process in processes]
    ticks = sum(int(field) for stat in stats for field in stat.rsplit(")", 1)[1].split()[11:13])
    return ticks / os.sysconf("SC_CLK_TCK")


def wait_until_online(proxy: str, endpoint: str) -> None:
    for _ in range(100):
        with contextlib.closing(http.client.HTTPConnection(proxy)) as connection:
            connection.request("GET", "/", headers={"x-pico-endpoint": endpoint})
            if connection.getresponse().status == 200:
                return
        time.sleep(0.1)
    raise SystemExit(f"{endpoint} did not come online")


def measure(processes: list[Process], *wrk: str) -> float:
    """Returns the microseconds of CPU time per request."""
    before = cpu_seconds(processes)
    report = subprocess.run(["wrk", "-t1", *wrk], check=True, capture_output=True, text=True).stdout
    if "Non-2xx" in report:
        raise SystemExit(report)
    return (cpu_seconds(processes) - before) * 1e6 / int(re.findall(r"(\d+) requests in", report)[0])


def main(args: argparse.Namespace, stack: contextlib.ExitStack) -> None:
    _, ports = start_node(stack, args.pico)
    url = f"http://{ports['upstream']}"
    service = start(stack, args.benchmark, "127.0.0.1:0", stdout=subprocess.PIPE)
    assert service.stdout
    agent = start(stack, args.pico, "agent", "http", "agent", service.stdout.readline().strip(),
                  f"--connect.url={url}", "--public", "--quiet")
    cases = {"embedded": [start(stack, args.benchmark, url, "embedded")], "agent": [service, agent]}
    for endpoint in cases:
        wait_until_online(ports["proxy"], endpoint)
    print(f"{'µs per request':24}{'embedded':>10}{'agent':>10}{'ratio':>8}")
    for name, path, connections in LOADS:
        wrk = [f"-c{connections}", f"-d{args.seconds}s", f"http://{ports['proxy']}{path}"]
        rounds = [[measure(processes, *wrk, "-H", f"x-pico-endpoint: {endpoint}")
                   for endpoint, processes in cases.items()] for _ in range(args.rounds)]
        embedded, behind = (statistics.median(costs) for costs in zip(*rounds, strict=True))
        ratio = statistics.median(first / second for first, second in rounds)
        print(f"{name:24}{embedded:10.1f}{behind:10.1f}{ratio:8.2f}", flush=True)


with contextlib.ExitStack() as all_processes:
    main(ARGS.parse_args(), all_processes)
