#!/usr/bin/env python3
"""Measures the CPU time per datagram and the added latency of a UDP endpoint.

Run it manually on Linux:

    tests/measure/udp.py PICO [--seconds S] [--rounds R] [--size BYTES]
                              [--nginx PROGRAM] [--rathole PROGRAM] [--idle N]
    tests/measure/udp.py PICO --visits N [--descriptors N] [--node-flag FLAG]...

Each system is two processes on loopback, with one worker each and without encryption: a node and its
agent, two chained nginx `stream` proxies, and a rathole server and its client. nginx and rathole run
only if they are in PATH or given by a flag. On Debian, nginx needs `libnginx-mod-stream`.

Each flow sends its next datagram when the previous one has returned from an echo service, so a round
trip counts as two datagrams. The systems alternate in slices of 50 ms, so that background load affects
them equally. Figures and ratios are medians over the rounds. Losses are totals.

With --idle N, the script instead compares the memory of N idle flows with that of N idle TCP
connections through a fixed port. The kernel's socket memory is not included.

With --visits N, the script instead makes N short visits of one or two round trips, each from an
address of its own. Meanwhile a player sends ten datagrams per second, and a peer sends a keep-alive
every 25 s. The script fails if a visit gets no reply, or if either session changes its source port.
--descriptors limits the agent's file descriptors.
"""
import argparse
import contextlib
import dataclasses
import functools
import http.client
import multiprocessing
import operator
import os
import resource
import select
import shutil
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from processes import cpu, memory, start, start_node
from sessions import HOST, until

ARGS = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
ARGS.add_argument("pico")
ARGS.add_argument("--seconds", type=int, default=1)
ARGS.add_argument("--rounds", type=int, default=5)
ARGS.add_argument("--size", type=int, default=1200)
ARGS.add_argument("--nginx", default=shutil.which("nginx"))
ARGS.add_argument("--rathole", default=shutil.which("rathole"))
ARGS.add_argument("--idle", type=int)
ARGS.add_argument("--visits", type=int)
ARGS.add_argument("--descriptors", type=int)
ARGS.add_argument("--node-flag", action="append", default=[])

UDP, TCP = socket.SOCK_DGRAM, socket.SOCK_STREAM
# The length of one time slice, and the time after which a datagram counts as lost, in seconds.
SLICE, TIMEOUT = 0.05, 1
# Without a master process, nginx is its own worker.
NGINX = """{load} daemon off; master_process off; pid {config}.pid; events {{ multi_accept on; }}
stream {{ server {{ listen {host}:{port} udp; proxy_pass {host}:{target}; }} }}
"""
RATHOLE = """[server]
bind_addr = "{host}:{control}"
services.echo = {{ type = "udp", token = "-", nodelay = true, bind_addr = "{host}:{port}" }}
[client]
remote_addr = "{host}:{control}"
services.echo = {{ type = "udp", token = "-", nodelay = true, local_addr = "{host}:{target}" }}
"""

# The port that clients call, and the PIDs of the processes behind it.
System = tuple[int, list[int]]


@dataclasses.dataclass
class Round:
    """One system's results in one round. Times are in microseconds."""
    spent: float = 0
    lost: int = 0
    latencies: list[float] = dataclasses.field(default_factory=list)

    def cost(self) -> float:
        return self.spent / (2 * len(self.latencies))

    def percentile(self, percent: int) -> float:
        return sorted(self.latencies)[len(self.latencies) * percent // 100]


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


def nginx(stack: contextlib.ExitStack, program: str, folder: Path, target: int) -> System:
    # Debian's build loads the module dynamically. Other builds include it.
    module = Path(program).resolve().parent.parent / "lib/nginx/modules/ngx_stream_module.so"
    load, pids = f"load_module {module};" if module.exists() else "", []
    for config in (folder / "second.conf", folder / "first.conf"):
        port = free_port(UDP)
        config.write_text(NGINX.format(load=load, config=config, host=HOST, port=port, target=target))
        pids.append(start(stack, program, "-e", "stderr", "-c", str(config)).pid)
        target = port
    return port, pids


def rathole(stack: contextlib.ExitStack, program: str, folder: Path, target: int) -> System:
    config, port = folder / "rathole.toml", free_port(UDP)
    config.write_text(RATHOLE.format(host=HOST, control=free_port(TCP), port=port, target=target))
    command = ["env", "TOKIO_WORKER_THREADS=1", "RUST_LOG=off", program, str(config)]
    return port, [start(stack, *command, role).pid for role in ("--server", "--client")]


def run_slice(clients: list[socket.socket], pids: list[int], size: int, result: Round) -> None:
    """Keeps one datagram in flight on each flow for one time slice, and waits for the last replies."""
    by_fd = {client.fileno(): client for client in clients}
    pending: dict[int, tuple[int, bytes]] = {}

    def send(fd: int) -> None:
        now = time.monotonic_ns()
        pending[fd] = now, now.to_bytes(8, "big").ljust(size)
        by_fd[fd].send(pending[fd][1])

    with select.epoll() as poll:
        before, end = cpu(pids), time.monotonic() + SLICE
        for fd in by_fd:
            poll.register(fd, select.EPOLLIN)
            send(fd)
        while pending and (events := poll.poll(TIMEOUT)):
            for fd, _ in events:
                # A truncated reply, or a late one from an earlier slice, does not count.
                reply = by_fd[fd].recv(1 << 16)
                if fd in pending and reply == pending[fd][1]:
                    result.latencies.append((time.monotonic_ns() - pending.pop(fd)[0]) / 1000)
                    if time.monotonic() < end:
                        send(fd)
    result.spent += (cpu(pids) - before) / 1000
    result.lost += len(pending)


def compare(stack: contextlib.ExitStack, args: argparse.Namespace, systems: dict[str, System],
            flows: int) -> None:
    clients = {name: [connect(stack, UDP, port) for _ in range(flows)] for name, (port, _) in systems.items()}
    for name, own in clients.items():
        for client in own:
            until(f"an echo through {name}", functools.partial(answers, client, args.size))
    results = {name: [Round() for _ in range(args.rounds)] for name in systems}
    for at in range(args.rounds):
        for _ in range(round(args.seconds / SLICE)):
            # Reverse the order in every other round, so that no system always follows the same one.
            for name in list(systems)[:: -1 if at % 2 else 1]:
                run_slice(clients[name], systems[name][1], args.size, results[name][at])
    for name, rounds in results.items():
        line = f"flows {flows:2}  {name:9}"
        if name != "direct":
            costs = [one.cost() for one in rounds]
            ratio = statistics.median(map(operator.truediv, map(Round.cost, results["pico"]), costs))
            line += f"  CPU {statistics.median(costs):5.1f} us per datagram, pico/this {ratio:.2f};"
        # With more flows, the latency is mostly the time in the queues of the client and the service.
        for percent in (50, 99) if flows == 1 else ():
            added = statistics.median(one.percentile(percent) - (name != "direct") * direct.percentile(percent)
                                      for one, direct in zip(rounds, results["direct"], strict=True))
            line += f"  p{percent} {added:{'' if name == 'direct' else '+'}5.0f} us;"
        lost, returned = sum(one.lost for one in rounds), sum(len(one.latencies) for one in rounds)
        print(f"{line}  lost {lost} of {lost + returned} round trips", flush=True)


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
    if args.idle:
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
        usage = [idle_memory(args, kind, target) for kind in (UDP, TCP)]
        for name, udp, tcp in zip(("node", "agent"), *usage, strict=True):
            print(f"{name:5} {udp:.2f} KiB per flow, {tcp:.2f} KiB per TCP connection, {udp - tcp:+.2f} KiB")
        return
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    systems: dict[str, System] = {"direct": (target, []), "pico": pico(stack, args.pico, UDP, target)}
    for name, peer, program in (("two nginx", nginx, args.nginx), ("rathole", rathole, args.rathole)):
        if program:
            systems[name] = peer(stack, program, folder, target)
        else:
            print(f"skipping {name}: the program is not in PATH")
    for flows in (1, 64):
        compare(stack, args, systems, flows)


with contextlib.ExitStack() as all_processes:
    main(ARGS.parse_args(), all_processes)
