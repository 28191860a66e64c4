#!/usr/bin/env python3
"""Measures the memory of idle UDP flows, and whether sessions survive many short visits.

Run it manually on Linux:

    tests/measure/udp.py PICO --idle N [--size BYTES]
    tests/measure/udp.py PICO --visits N [--descriptors N] [--node-flag FLAG]...

The node has one worker, and the tunnel is unencrypted. `defaults.py` measures the CPU time per datagram.

With --idle N, the script compares the memory of N idle flows with that of N idle TCP
connections through a fixed port. The kernel's socket memory is not included.

With --visits N, the script makes N short visits of one or two round trips, each from an
address of its own. Meanwhile a player sends ten datagrams per second, and a peer sends a keep-alive
every 25 s. The script fails if a visit gets no reply, or if either session changes its source port.
--descriptors limits the agent's file descriptors.
"""
import argparse
import contextlib
import http.client
import multiprocessing
import os
import resource
import select
import socket
import sys
import time
from collections.abc import Sequence

from processes import memory, start, start_node
from sessions import HOST, until

ARGS = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
ARGS.add_argument("pico")
MODE = ARGS.add_mutually_exclusive_group(required=True)
MODE.add_argument("--idle", type=int)
MODE.add_argument("--visits", type=int)
ARGS.add_argument("--size", type=int, default=1200)
ARGS.add_argument("--descriptors", type=int)
ARGS.add_argument("--node-flag", action="append", default=[])

UDP, TCP = socket.SOCK_DGRAM, socket.SOCK_STREAM
# The time after which a datagram counts as lost, in seconds.
TIMEOUT = 1

# The port that clients call, and the PIDs of the processes behind it.
System = tuple[int, list[int]]


def free_port(kind: int) -> int:
    with socket.socket(type=kind) as probe:
        probe.bind((HOST, 0))
        return int(probe.getsockname()[1])


def connect(stack: contextlib.ExitStack, kind: int, port: int) -> socket.socket:
    client = stack.enter_context(socket.socket(type=kind))
    client.connect((HOST, port))
    return client


def echo(service: socket.socket) -> None:
    while True:
        service.sendto(*service.recvfrom(1 << 16))


def tell_port(service: socket.socket) -> None:
    """Replies with the source port, by which a game recognizes its players."""
    while True:
        peer = service.recvfrom(1 << 16)[1]
        service.sendto(str(peer[1]).encode(), peer)


def readable(sock: socket.socket) -> bool:
    poll = select.poll()
    poll.register(sock, select.POLLIN)
    return bool(poll.poll(TIMEOUT * 1000))


def answers(client: socket.socket, size: int) -> bool:
    with contextlib.suppress(ConnectionError):
        client.send(bytes(size))
        if readable(client):
            return len(client.recv(1 << 16)) == size
    return False


def pico(stack: contextlib.ExitStack, program: str, kind: int, target: int,
         node_flags: Sequence[str] = (), descriptors: int | None = None) -> System:
    port, protocol = free_port(kind), "udp" if kind == UDP else "tcp"
    node, ports = start_node(stack, program, f"--proxy.{protocol}=bind-addr={HOST}:{port},endpoint=echo",
                             *node_flags)
    limit = ["prlimit", f"--nofile={descriptors}"] if descriptors else []
    agent = start(stack, *limit, program, "agent", protocol, "echo", f"{HOST}:{target}", "--quiet",
                  f"--connect.url=http://{ports['upstream']}", "--log.level=error")

    def is_online() -> bool:
        with contextlib.closing(http.client.HTTPConnection(ports["admin"])) as admin:
            admin.request("GET", "/status/endpoints/echo")
            return admin.getresponse().status == 200

    until("the agent", is_online)
    return port, [node.pid, agent.pid]


def idle_memory(args: argparse.Namespace, kind: int, echo_port: int) -> list[float]:
    """Returns the KiB per idle flow or connection, at the node and at the agent."""
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.create_server((HOST, 0)))
        port, pids = pico(stack, args.pico, kind, echo_port if kind == UDP else listener.getsockname()[1])

        def add() -> bool:
            # An address may start 1,000 flows per second.
            time.sleep(0.001)
            client = connect(stack, kind, port)
            if kind == UDP:
                return answers(client, args.size)
            client.sendall(bytes(args.size))
            if not readable(listener):
                return False
            service = stack.enter_context(listener.accept()[0])
            service.sendall(service.recv(args.size, socket.MSG_WAITALL))
            return client.recv(args.size, socket.MSG_WAITALL) == bytes(args.size)

        def usage_after(count: int) -> tuple[list[int], int]:
            """Returns the memory of both processes, and the agent's number of file descriptors."""
            if not all(add() for _ in range(count)):
                sys.exit("udp.py: a new flow or connection got no reply")
            time.sleep(2)
            return [memory(pid) for pid in pids], len(os.listdir(f"/proc/{pids[1]}/fd"))

        # The first flows pay for code and for shared buffers.
        (before, few), (after, many) = usage_after(100), usage_after(args.idle)
        if many - few < args.idle:
            sys.exit(f"udp.py: only {many - few} of {args.idle} stayed open: see the limits in docs/ports.md#udp-services")
        return [(new - old) / args.idle for old, new in zip(before, after, strict=True)]


def ask(client: socket.socket) -> tuple[bytes | None, int]:
    """Returns the reply to a datagram, and the number of retransmissions that it has needed."""
    for retries in range(3):
        client.send(b"?")
        if readable(client):
            return client.recv(1 << 16), retries
    return None, retries


def visit_beside_sessions(stack: contextlib.ExitStack, args: argparse.Namespace, target: int) -> None:
    port, pids = pico(stack, args.pico, UDP, target, args.node_flag, args.descriptors)
    # Each session has its interval, the time of its next datagram, and the replies so far.
    intervals = {connect(stack, UDP, port): interval for interval in (0.1, 25)}
    due = dict.fromkeys(intervals, 0.0)
    replies: dict[socket.socket, set[bytes | None]] = {client: set() for client in intervals}
    repeated = 0

    def play(everybody: bool = False) -> None:
        nonlocal repeated
        for client, interval in intervals.items():
            if everybody or time.monotonic() >= due[client]:
                reply, retries = ask(client)
                replies[client].add(reply)
                repeated += retries
                due[client] = time.monotonic() + interval

    # Before its first keep-alive, the peer looks like a visit that has ended.
    began = time.monotonic()
    while time.monotonic() < began + 26:
        play()
        time.sleep(0.01)
    began, failed, delayed = time.monotonic(), 0, 0
    for number in range(args.visits):
        play()
        with socket.socket(type=UDP) as visitor:
            visitor.bind((f"127.{1 + number // 62500}.{number // 250 % 250}.{1 + number % 250}", 0))
            visitor.connect((HOST, port))
            results = [ask(visitor) for _ in range(1 + (number % 8 > 0))]
        failed += any(reply is None for reply, _ in results)
        delayed += any(retries for _, retries in results)
    play(everybody=True)
    seconds = time.monotonic() - began
    kept = sum(len(seen) == 1 and None not in seen for seen in replies.values())
    print(f"{args.visits} visits in {seconds:.0f} s: {failed} failed, {delayed} needed a retransmission")
    print(f"{kept} of {len(replies)} sessions kept their source port, with {repeated} lost datagrams")
    print(f"node {memory(pids[0]) / 1024:.0f} MiB, agent {memory(pids[1]) / 1024:.0f} MiB "
          f"and {len(os.listdir(f'/proc/{pids[1]}/fd'))} descriptors")
    if failed or kept < len(replies):
        sys.exit(1)


def main(args: argparse.Namespace, stack: contextlib.ExitStack) -> None:
    service = stack.enter_context(socket.socket(type=UDP))
    service.bind((HOST, 0))
    target = service.getsockname()[1]
    serve = tell_port if args.visits else echo
    multiprocessing.get_context("fork").Process(target=serve, args=(service,), daemon=True).start()
    if args.visits:
        visit_beside_sessions(stack, args, target)
        return
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    usage = [idle_memory(args, kind, target) for kind in (UDP, TCP)]
    for name, udp, tcp in zip(("node", "agent"), *usage, strict=True):
        print(f"{name:5} {udp:.2f} KiB per flow, {tcp:.2f} KiB per TCP connection, {udp - tcp:+.2f} KiB")


with contextlib.ExitStack() as all_processes:
    main(ARGS.parse_args(), all_processes)
