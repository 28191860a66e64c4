#!/usr/bin/env python3
"""Measures how much a node's memory grows when many distinct clients visit.

Run it manually on Linux:

    tests/measure/recent_clients.py target/release/pico --addresses 1000000

Each request has another address in X-Forwarded-For. A rule refuses the requests, so that the run
needs no service. The first round repeats one address, which fills all other lists and buffers.
"""
import argparse
import contextlib
import ipaddress
import pathlib
import socket
import subprocess
import tempfile

from processes import start, start_node

ENDPOINTS = 30
BATCH = 100
FIRST_ADDRESS = ipaddress.IPv6Address("2001:db8::")


def peak_mib(pid: int) -> float:
    lines = pathlib.Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM")) / 1024


def visit(proxy: str, requests: int, addresses: int) -> None:
    host, port = proxy.split(":")
    with socket.create_connection((host, int(port)), 30) as client:
        for first in range(0, requests, BATCH):
            heads = [
                f"HEAD / HTTP/1.1\r\nHost: app-{number % ENDPOINTS}.test\r\n"
                f"X-Forwarded-For: {FIRST_ADDRESS + (number % addresses << 64)}\r\n\r\n"
                for number in range(first, first + BATCH)
            ]
            client.sendall("".join(heads).encode())
            responses = b""
            while responses.count(b"\r\n\r\n") < BATCH:
                more = client.recv(1 << 16)
                assert more, "the node has closed the connection"
                responses += more
            assert responses.count(b"HTTP/1.1 404") == BATCH, responses[:200]


def main(stack: contextlib.ExitStack) -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("pico")
    parser.add_argument("--addresses", type=int, default=1_000_000)
    arguments = parser.parse_args()
    folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
    (folder / "rules.yaml").write_text("- {endpoint: 'app-*', paths: /other}\n")
    process, node = start_node(stack, arguments.pico, "--proxy.trusted-proxies=127.0.0.1",
                               f"--proxy.endpoints-file={folder}/rules.yaml")
    for number in range(ENDPOINTS):
        agent = start(stack, arguments.pico, "agent", "http", f"app-{number}", node["admin"], "--json",
                      "--public", f"--connect.url=http://{node['upstream']}", stdout=subprocess.PIPE)
        assert agent.stdout and any("online" in line for line in agent.stdout)
    visit(node["proxy"], 20_000, 1)
    before = peak_mib(process.pid)
    visit(node["proxy"], arguments.addresses, arguments.addresses)
    after = peak_mib(process.pid)
    print(f"peak memory: {before:.1f} MiB with one address, {after:.1f} MiB with {arguments.addresses}")


if __name__ == "__main__":
    with contextlib.ExitStack() as processes:
        main(processes)
