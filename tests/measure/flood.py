#!/usr/bin/env python3
"""Measures the cost of floods to a node, and their effect on a legitimate client.

    tests/measure/flood.py target/release/pico [--seconds 10]

The script starts its own node on loopback, with token authentication for clients and agents. Each
flood runs in a separate process, from 127.0.0.1: requests with forged tokens, registrations with
forged tokens, idle connections, and headers that never end. Meanwhile, a client with a valid token
sends ten requests per second from 127.0.0.2, each on a new connection.

All floods run twice: without limits, and with 100 connections and 100 requests per second for each
address. The output shows the flood's rate, the node's CPU time per attempt and peak resident memory,
and the client's median latency, maximum latency and failed requests.

Requires Linux and only Python's standard library.
"""

import argparse
import http.client
import json
import multiprocessing
import os
import pathlib
import secrets
import selectors
import socket
import statistics
import subprocess
import tempfile
import threading
import time

ARGS = argparse.ArgumentParser(description=__doc__.splitlines()[0])
ARGS.add_argument("pico")
ARGS.add_argument("--seconds", type=int, default=10)
# The number of connections in a flood, chosen to stay below the usual file descriptor limit.
MANY = 8_000
QUOTAS = [
    "--proxy.quota.address.connections=100",
    "--proxy.quota.address.requests=100",
    "--upstream.quota.address.connections=100",
]
REQUEST = "GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: shop\r\nauthorization: Bearer "
REGISTRATION = (
    "GET /pico/v1/listener/shop HTTP/1.1\r\nhost: x\r\nupgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-version: 13\r\n"
    "sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-protocol: pico.rpc.v1\r\nauthorization: Bearer "
)


def service(port):
    """Runs a test service that sends one response per connection."""
    answer = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\nconnection: close\r\n\r\nok"
    with socket.create_server(("127.0.0.1", port), backlog=512) as door:
        while True:
            conn, _ = door.accept()
            conn.recv(65536)
            conn.sendall(answer)
            conn.close()


def forged():
    """Returns a well-formed JWT with a new random signature."""
    return f"eyJhbGciOiJIUzI1NiJ9.eyJleHAiOjQxMDI0NDQ4MDB9.{secrets.token_urlsafe(32)}"


def asking(port, head, count, many=50):
    """Sends requests with forged tokens on 16 connections, pipelining `many` at a time."""

    def one():
        while True:
            try:
                with socket.create_connection(("127.0.0.1", port), timeout=5) as conn:
                    while True:
                        conn.sendall("".join(f"{head}{forged()}\r\n\r\n" for _ in range(many)).encode())
                        answers = 0
                        while answers < many:
                            got = conn.recv(1 << 20).count(b"HTTP/1.1 ")
                            if got == 0:
                                raise OSError
                            answers += got
                            with count.get_lock():
                                count.value += got
            except OSError:
                pass

    threads = [threading.Thread(target=one) for _ in range(16)]
    for thread in threads:
        thread.start()
    threads[0].join()


def holding(port, says, count):
    """Holds up to MANY connections open, and sends the partial request `says` on each."""
    seen, conns = selectors.DefaultSelector(), 0
    while True:
        while conns < MANY:
            conn = socket.socket()
            conn.setblocking(False)
            conn.connect_ex(("127.0.0.1", port))
            seen.register(conn, selectors.EVENT_READ | (selectors.EVENT_WRITE if says else 0))
            conns, count.value = conns + 1, count.value + 1
            if conns % 100 == 0:
                break
        for key, what in seen.select(0.05):
            conn = key.fileobj
            try:
                if what & selectors.EVENT_WRITE:
                    conn.send(says)
                    seen.modify(conn, selectors.EVENT_READ)
                elif not conn.recv(65536):
                    raise OSError
            except OSError:
                seen.unregister(conn)
                conn.close()
                conns -= 1


def ask(port, token):
    """Sends an authorized request. Returns its latency in seconds, or None if it failed."""
    begun = time.monotonic()
    conn = http.client.HTTPConnection("127.0.0.1", port, timeout=10, source_address=("127.0.0.2", 0))
    try:
        conn.request("GET", "/", headers={"x-pico-endpoint": "shop", "x-pico-authorization": token})
        served = conn.getresponse().status == 200
    except OSError:
        served = False
    finally:
        conn.close()
    return time.monotonic() - begun if served else None


def used(pid):
    """Returns the CPU time of a process in seconds, and its peak resident memory in MB since the
    previous call."""
    stat = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    peak = int(status.split("VmHWM:")[1].split()[0]) / 1024
    pathlib.Path(f"/proc/{pid}/clear_refs").write_text("5")
    return (int(stat[11]) + int(stat[12])) / os.sysconf("SC_CLK_TCK"), peak


def play(name, flood, node, ports, token, seconds):
    count = multiprocessing.Value("Q", 0)
    process = multiprocessing.Process(target=flood, args=(ports, count), daemon=True)
    before, _ = used(node)
    begun = time.monotonic()
    process.start()
    times = []
    while time.monotonic() - begun < seconds:
        times.append(ask(ports["proxy"], token))
        time.sleep(0.1)
    span = time.monotonic() - begun
    after, peak = used(node)
    process.terminate()
    process.join()
    served = sorted(took * 1e3 for took in times if took is not None) or [0]
    each = (after - before) * 1e6 / (count.value or float("inf"))
    print(
        f"  {name:<24} {count.value / span:>8.0f}/s  {each:>6.0f} us each  {peak:>5.0f} MB  "
        f"client {statistics.median(served):>5.1f} ms, max {served[-1]:>5.0f} ms, "
        f"{times.count(None)} of {len(times)} failed"
    )


def main():
    args = ARGS.parse_args()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="pico-flood-"))

    def made(*command):
        return subprocess.run([args.pico, *command], check=True, capture_output=True, text=True).stdout

    keys = folder / "keys"
    keys.write_text(made("keygen"))
    (folder / "agent").write_text(made("token", "create", "shop", "--keys-file", str(keys)))
    token = made("token", "create", "shop", "--port", "proxy", "--keys-file", str(keys)).strip()
    with socket.create_server(("127.0.0.1", 0)) as free:
        behind = free.getsockname()[1]
    multiprocessing.Process(target=service, args=(behind,), daemon=True).start()
    floods = {
        "no flood": lambda ports, count: None,
        "requests": lambda ports, count: asking(ports["proxy"], REQUEST, count),
        "registrations": lambda ports, count: asking(ports["upstream"], REGISTRATION, count, 1),
        "connections": lambda ports, count: holding(ports["proxy"], b"", count),
        "endless headers": lambda ports, count: holding(ports["proxy"], b"GET / HTTP/1.1\r\na: ", count),
    }
    for title, quotas in (("without quotas", []), ("with quotas", QUOTAS)):
        print(title)
        doors = [f"--{port}.bind-addr=127.0.0.1:0" for port in ("proxy", "upstream", "admin", "gossip")]
        auth = [f"--{port}.auth.keys-file={keys}" for port in ("proxy", "upstream")]
        command = [args.pico, "server", "--log.format=json", *doors, *auth, *quotas]
        log = folder / "log"
        server = subprocess.Popen(command, stderr=log.open("w"))
        ports = {}
        while len(ports) < 4:
            time.sleep(0.1)
            lines = [json.loads(line) for line in log.read_text().splitlines()]
            listening = [line for line in lines if line.get("message") == "listening"]
            ports = {line["port"]: int(line["address"].rsplit(":", 1)[1]) for line in listening}
        url = f"--connect.url=http://127.0.0.1:{ports['upstream']}"
        agent = [args.pico, "agent", "http", "shop", str(behind), url, "--quiet"]
        agent = subprocess.Popen([*agent, f"--connect.token-file={folder / 'agent'}"])
        try:
            while ask(ports["proxy"], f"Bearer {token}") is None:
                time.sleep(0.1)
            for name, flood in floods.items():
                play(name, flood, server.pid, ports, f"Bearer {token}", args.seconds)
        finally:
            agent.terminate()
            server.terminate()
            server.wait()


if __name__ == "__main__":
    main()
