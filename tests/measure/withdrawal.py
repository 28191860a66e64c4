#!/usr/bin/env python3
"""Measures how long a rule change delays other requests while many connections are open.

Run it manually on Linux, with a hard limit of more file descriptors than connections:

    tests/measure/withdrawal.py target/release/pico --connections 10000

A node with one worker holds WebSockets to one endpoint, all with a password. During each change, a
client sends one request after another to a second endpoint, which has its own agent.
"""
import argparse
import base64
import concurrent.futures
import contextlib
import http.client
import json
import multiprocessing
import pathlib
import resource
import select
import socket
import subprocess
import tempfile
import time

from processes import start, start_node

ARGS = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
ARGS.add_argument("pico")
ARGS.add_argument("--connections", type=int, default=10_000)
ARGUMENTS = ARGS.parse_args()

CONNECTIONS_PER_AGENT = 500
UPGRADE = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n"
CHANGES = {
    "no change": None,
    "ban of another address": {"deny-networks": "192.0.2.1"},
    "removal of the password": {"users": {"ann": None}},
}


def pico(*arguments: str) -> str:
    return subprocess.check_output([ARGUMENTS.pico, *arguments], text=True).strip()


def change_rule(admin: str, token: str, method: str, rule: object) -> float:
    """Returns the seconds until the node has confirmed the change."""
    began = time.monotonic()
    with contextlib.closing(http.client.HTTPConnection(admin, timeout=30)) as client:
        client.request(method, "/rules/held", json.dumps(rule), {"authorization": f"Bearer {token}"})
        response = client.getresponse()
        assert response.status in (200, 201), response.read()
    return time.monotonic() - began


def start_agent(stack: contextlib.ExitStack, upstream: str, endpoint: str, service: str) -> None:
    agent = start(stack, ARGUMENTS.pico, "agent", "http", endpoint, service, "--public", "--json",
                  f"--connect.url=http://{upstream}", "--log.level=error", stdout=subprocess.PIPE)
    assert agent.stdout and any("online" in line for line in agent.stdout)


def accept_websockets(service: socket.socket) -> None:
    with contextlib.ExitStack() as stack:
        while True:
            accepted = stack.enter_context(service.accept()[0])
            if accepted.recv(4096):
                accepted.sendall(f"HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}".encode())


def open_websocket(stack: contextlib.ExitStack, proxy: str) -> socket.socket:
    host, port = proxy.split(":")
    client = stack.enter_context(socket.create_connection((host, int(port)), 30))
    password = base64.b64encode(b"ann:sesame").decode()
    head = f"GET / HTTP/1.1\r\nHost: held.test\r\nAuthorization: Basic {password}\r\n{UPGRADE}"
    client.sendall(head.encode())
    assert client.recv(4096).startswith(b"HTTP/1.1 101")
    return client


def time_request(client: http.client.HTTPConnection) -> float:
    began = time.monotonic()
    client.request("GET", "/health", headers={"x-pico-endpoint": "other"})
    response = client.getresponse()
    body = response.read()
    assert response.status == 200, body
    return time.monotonic() - began


def main(stack: contextlib.ExitStack) -> None:
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
    (folder / "keys").write_text(pico("keygen"))
    token = pico("token", "create", "--port=admin", f"--keys-file={folder}/keys")
    flags = f"--admin.auth.keys-file={folder}/keys", f"--state-dir={folder}/state"
    _, node = start_node(stack, ARGUMENTS.pico, *flags)
    change_rule(node["admin"], token, "PUT", {"users": {"ann": "sesame", "bob": "other"}})
    # The health check of an idle node is a service that responds at once.
    start_agent(stack, node["upstream"], "other", start_node(stack, ARGUMENTS.pico)[1]["admin"])
    service = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    multiprocessing.Process(target=accept_websockets, args=[service], daemon=True).start()
    for _ in range(0, ARGUMENTS.connections, CONNECTIONS_PER_AGENT):
        start_agent(stack, node["upstream"], "held", f"127.0.0.1:{service.getsockname()[1]}")
    websockets = select.poll()
    for _ in range(ARGUMENTS.connections):
        websockets.register(open_websocket(stack, node["proxy"]), select.POLLIN)
    client = http.client.HTTPConnection(node["proxy"], timeout=30)
    time_request(client)
    pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(1))
    for name, rule in CHANGES.items():
        until = time.monotonic() + 1
        change = pool.submit(change_rule, node["admin"], token, "PATCH", rule) if rule else None
        slowest = 0.0
        while time.monotonic() < until or (change and not change.done()):
            slowest = max(slowest, time_request(client))
        confirmation = f", confirmed after {change.result() * 1e3:.0f} ms" if change else ""
        print(f"{name}: slowest request {slowest * 1e3:.1f} ms, "
              f"{len(websockets.poll(0))} of {ARGUMENTS.connections} closed{confirmation}")


if __name__ == "__main__":
    with contextlib.ExitStack() as resources:
        main(resources)
