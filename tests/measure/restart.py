#!/usr/bin/env python3
"""Measures what clients notice when a single server restarts, or grows to three nodes.

    tests/measure/restart.py PICO process     # SIGTERM, and a new process after the exit
    tests/measure/restart.py PICO grow        # the steps of "Add a node" in docs/cluster.md
    .ci/systemd PICO restarts                 # the modes `service` and `package`, in a container

The load is 200 requests per second that are never retried. Half are POSTs, half reuse connections,
and a tenth use a public TCP port. A WebSocket, a UDP flow and a session through `pico forward` are
open throughout. The exit status is 1 if a target is missed.
"""

import argparse
import asyncio
import contextlib
import os
import re
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

RATE = 200
PATIENCE = 30
DELAY_MAX = 2.0
GAP_MAX = {"process": 1.0, "grow": 2.0, "service": 0.0, "package": 0.0}
UPGRADE = b"connection: upgrade\r\nupgrade: websocket\r\n"
FAILURES = (OSError, EOFError, asyncio.TimeoutError)

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def free_port() -> int:
    """Returns a port outside the ephemeral range, which no client takes during a restart."""
    while True:
        port = 20_000 + int.from_bytes(os.urandom(2), "big") % 10_000
        with contextlib.suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            tcp.bind(("", port))
            udp.bind(("", port))
            return port


async def read_message(reader: asyncio.StreamReader) -> bytes:
    """Reads an HTTP message, and returns its head in lower case."""
    head = (await reader.readuntil(b"\r\n\r\n")).lower()
    length = re.search(rb"content-length: (\d+)", head)
    await reader.readexactly(int(length[1]) if length else 0)
    return head


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(*FAILURES, asyncio.CancelledError):
        while data := await reader.read(4096):
            writer.write(data)


async def serve_http(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(*FAILURES, asyncio.CancelledError):
        while b"upgrade: websocket" not in await read_message(reader):
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok")
        writer.write(b"HTTP/1.1 101 Switching Protocols\r\n" + UPGRADE + b"\r\n")
        await echo(reader, writer)


@dataclass
class Results:
    requests: int = 0
    longest_delay: float = 0
    failures: list[tuple[float, str]] = field(default_factory=list)
    websockets: int = 0
    datagrams: int = 0
    replies: int = 0
    refused_datagrams: int = 0

    def longest_gap(self) -> float:
        """Returns the longest period of failures. Failures within a second belong together."""
        longest = start = previous = 0.0
        for due, _ in sorted(self.failures):
            start = due if due - previous > 1 else start
            previous = due
            longest = max(longest, due - start + 1 / RATE)
        return longest


class Load:
    """The clients of one server."""

    def __init__(self, proxy: int, public: int) -> None:
        self.proxy = proxy
        self.public = public
        self.results = Results()
        self.idle: list[Stream] = []
        self.in_flight: set[asyncio.Task[None]] = set()

    async def send_requests(self) -> None:
        due = time.monotonic()
        while True:
            due += 1 / RATE
            await asyncio.sleep(due - time.monotonic())
            self.results.requests += 1
            task = asyncio.create_task(self.measure(self.results.requests, due))
            self.in_flight.add(task)
            task.add_done_callback(self.in_flight.discard)

    async def measure(self, number: int, due: float) -> None:
        try:
            await asyncio.wait_for(self.request(number), PATIENCE)
            self.results.longest_delay = max(self.results.longest_delay, time.monotonic() - due)
        except FAILURES as error:
            self.results.failures.append((due, repr(error)))

    async def request(self, number: int) -> None:
        reuses = number % 4 < 2
        port = self.public if number % 20 in (2, 3) else self.proxy
        reader, writer = await (self.reuse() if reuses else self.connect(port))
        method, body = ("POST", "hello") if number % 2 else ("GET", "")
        writer.write(f"{method} / HTTP/1.1\r\nhost: alice-web.example.com\r\n"
                     f"content-length: {len(body)}\r\n\r\n{body}".encode())
        head = await read_message(reader)
        if reuses and b"connection: close" not in head:
            self.idle.append((reader, writer))
        else:
            writer.close()
        if not head.startswith(b"http/1.1 200"):
            raise OSError(head.splitlines()[0].decode())

    async def reuse(self) -> Stream:
        while self.idle:
            reader, writer = self.idle.pop()
            if not reader.at_eof():
                return reader, writer
            writer.close()
        return await self.connect(self.proxy)

    async def connect(self, port: int) -> Stream:
        return await asyncio.open_connection("127.0.0.1", port)

    async def keep_websocket_open(self) -> None:
        while True:
            with contextlib.suppress(*FAILURES):
                reader, writer = await self.connect(self.proxy)
                with contextlib.closing(writer):
                    writer.write(b"GET / HTTP/1.1\r\nhost: alice-web.example.com\r\n" + UPGRADE + b"\r\n")
                    if (await read_message(reader)).startswith(b"http/1.1 101"):
                        self.results.websockets += 1
                        await reader.read()
            await asyncio.sleep(0.1)

    async def send_datagrams(self, port: int) -> None:
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.setblocking(False)
            client.connect(("127.0.0.1", port))
            while True:
                try:
                    client.send(b"ping")
                    self.results.datagrams += 1
                    await asyncio.sleep(0.05)
                    while client.recv(100):
                        self.results.replies += 1
                except BlockingIOError:
                    pass
                except ConnectionRefusedError:
                    self.results.refused_datagrams += 1


class UdpEcho(asyncio.DatagramProtocol):
    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        self.senders: set[Any] = set()

    def datagram_received(self, data: bytes, sender: Any) -> None:
        self.senders.add(sender)
        self.transport.sendto(data, sender)


class Deployment:
    """A server with the keys that `pico init` writes, except for certificates, and its agents."""

    def __init__(self, options: argparse.Namespace, directory: Path) -> None:
        self.options = options
        self.pico = str(options.pico.resolve())
        self.directory = directory
        self.processes: list[asyncio.subprocess.Process] = []
        self.proxy, self.upstream, self.admin, self.gossip, self.public = (free_port() for _ in range(5))
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("PICO_")}
        self.environment["XDG_CONFIG_HOME"] = str(directory / "profiles")
        self.config = Path("/etc/pico/server.yaml") if options.mode == "package" else directory / "node-1.yaml"

    async def run(self, *command: str, stdin: bytes = b"") -> bytes:
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            *command, stdin=pipe, stdout=pipe, stderr=pipe, env=self.environment, cwd=self.directory)
        output, errors = await process.communicate(stdin)
        if process.returncode != 0:
            sys.exit(f"{' '.join(command)} failed: {errors.decode()}")
        return output

    async def start(self, name: str, *command: str) -> asyncio.subprocess.Process:
        with (self.directory / f"{name}.log").open("ab") as log:
            self.processes.append(await asyncio.create_subprocess_exec(
                *command, stdout=log, stderr=log, env=self.environment, cwd=self.directory))
        return self.processes[-1]

    async def wait_for_log(self, name: str, pattern: str) -> re.Match[str]:
        for _ in range(PATIENCE * 20):
            text = (self.directory / f"{name}.log").read_text()
            if found := re.search(pattern, text):
                return found
            await asyncio.sleep(0.05)
        sys.exit(f"{name} did not log {pattern}:\n{text}")

    def write_config(self, file: Path, node: int, is_cluster: bool) -> None:
        ip = f"127.0.0.{node}"
        keys = self.config.parent
        seeds = [f"127.0.0.{other}:{self.gossip}" for other in (1, 2, 3) if is_cluster]
        state = "/var/lib/pico" if self.options.mode == "package" else self.directory / f"state-{node}"
        file.write_text(f"""
log.level: warn
state-dir: {state}
proxy:
  bind-addr: {ip}:{self.proxy}
  ports: "{self.public}-{self.public + 1}"
  public-url: http://*.example.com:{self.proxy}
  agents: true
  tenant-api: true
upstream: {{ bind-addr: "{ip}:{self.upstream}", auth.keys-file: {keys}/tokens.keys }}
admin: {{ bind-addr: "{ip}:{self.admin}", auth.keys-file: {keys}/tokens.keys }}
gossip.bind-addr: {ip}:{self.gossip}
cluster: {{ keys-file: {keys}/cluster.keys, join: {seeds} }}
""")

    async def start_server(self) -> None:
        if self.options.mode == "package":
            await self.run("dpkg", "--install", str(self.options.package))
        for name in ("tokens.keys", "cluster.keys"):
            (self.config.parent / name).write_bytes(await self.run(self.pico, "keygen"))
        self.write_config(self.config, 1, False)
        if self.options.mode == "package":
            await self.run("systemctl", "start", "pico-server")
        elif self.options.mode == "service":
            await self.run(self.pico, "service", "install", "--config", str(self.config))
        else:
            self.server = await self.start("node-1", self.pico, "server", "--config", str(self.config))
        await wait_for_port(self.admin)

    async def restart_server(self) -> None:
        if self.options.mode == "package":
            await self.run("dpkg", "--install", str(self.options.package))
        elif self.options.mode == "service":
            await self.run(self.pico, "service", "restart", "server")
        else:
            self.server.terminate()
            await self.server.wait()
            self.server = await self.start("node-1", self.pico, "server", "--config", str(self.config))

    async def grow(self) -> None:
        self.write_config(self.config, 1, True)
        await self.restart_server()
        # The operator needs a moment to reach the other machines.
        await asyncio.sleep(self.options.pause)
        for node in (2, 3):
            file = self.directory / f"node-{node}.yaml"
            self.write_config(file, node, True)
            await self.start(f"node-{node}", self.pico, "server", "--config", str(file))
        for node in (2, 3):
            await wait_for_port(self.proxy, f"127.0.0.{node}")
            await asyncio.wait_for(self.wait_until_served(f"127.0.0.{node}"), PATIENCE)

    async def wait_until_served(self, ip: str) -> None:
        while True:
            reader, writer = await asyncio.open_connection(ip, self.proxy)
            with contextlib.closing(writer):
                writer.write(b"GET / HTTP/1.1\r\nhost: alice-web.example.com\r\n\r\n")
                if (await read_message(reader)).startswith(b"http/1.1 200"):
                    return
            await asyncio.sleep(0.1)

    async def start_agents(self, http: int, udp: int, shell: int) -> tuple[int, int]:
        """Returns the public TCP port and the public UDP port."""
        url = f"http://127.0.0.1:{self.proxy}"
        invite = await self.run(self.pico, "invite", "alice", "--config", str(self.config), "--url", url)
        await self.run(self.pico, "login", stdin=invite)
        agent = str((self.options.agent or self.options.pico).resolve())
        await self.start("web", agent, "agent", "http", "alice-web", f"127.0.0.1:{http}", "--public")
        await self.start("shell", agent, "agent", "tcp", "alice-shell", f"127.0.0.1:{shell}", "--private")
        await self.start("tcp", agent, "agent", "tcp", "alice-tcp", f"127.0.0.1:{http}", "--public-port")
        await self.start("udp", agent, "agent", "udp", "alice-udp", f"127.0.0.1:{udp}", "--public-port")
        for name in ("web", "shell", "tcp", "udp"):
            await self.wait_for_log(name, r"Status .*online")
        tcp_url, udp_url = [await self.wait_for_log(name, r"URL +\S+:(\d+)") for name in ("tcp", "udp")]
        return int(tcp_url[1]), int(udp_url[1])

    async def start_sshd(self) -> int:
        port = free_port()
        for name in ("host", "client"):
            await self.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", name)
        Path("/run/sshd").mkdir(exist_ok=True)
        await self.start("sshd", "/usr/sbin/sshd", "-D", "-e", "-f", "/dev/null", "-h", f"{self.directory}/host",
                         f"-oListenAddress=127.0.0.1:{port}", "-oStrictModes=no", "-oUsePAM=yes",
                         f"-oAuthorizedKeysFile={self.directory}/client.pub")
        await wait_for_port(port)
        return port

    async def open_session(self) -> Stream:
        """Returns a stream that echoes, through `pico forward`."""
        port = free_port()
        await self.start("forward", self.pico, "forward", "alice-shell", str(port))
        await wait_for_port(port)
        if not self.options.ssh:
            return await asyncio.open_connection("127.0.0.1", port)
        ssh = await asyncio.create_subprocess_exec(
            "ssh", "-oLogLevel=error", "-F", "/dev/null", "-i", f"{self.directory}/client", "-oStrictHostKeyChecking=no",
            "-oUserKnownHostsFile=/dev/null", "-oBatchMode=yes", "-p", str(port), "127.0.0.1", "cat",
            stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE)
        self.processes.append(ssh)
        assert ssh.stdout and ssh.stdin
        return ssh.stdout, ssh.stdin

    async def stop(self) -> None:
        for process in reversed(self.processes):
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
        if self.options.mode == "package":
            await self.run("systemctl", "stop", "pico-server")
        elif self.options.mode == "service":
            await self.run(self.pico, "service", "uninstall", "server")


async def wait_for_port(port: int, ip: str = "127.0.0.1") -> None:
    for _ in range(PATIENCE * 20):
        with contextlib.suppress(OSError):
            (await asyncio.open_connection(ip, port))[1].close()
            return
        await asyncio.sleep(0.05)
    sys.exit(f"nothing listens on {ip}:{port}")


async def is_alive(session: Stream) -> bool:
    reader, writer = session
    with contextlib.suppress(*FAILURES):
        writer.write(b"alive\n")
        return await asyncio.wait_for(reader.readline(), PATIENCE) == b"alive\n"
    return False


async def listen(handle: Callable[..., Coroutine[Any, Any, None]]) -> int:
    server = await asyncio.start_server(handle, "127.0.0.1", 0, backlog=1024)
    return int(server.sockets[0].getsockname()[1])


async def measure(options: argparse.Namespace, deployment: Deployment) -> bool:
    udp, udp_echo = await asyncio.get_running_loop().create_datagram_endpoint(UdpEcho, ("127.0.0.1", 0))
    shell = await (deployment.start_sshd() if options.ssh else listen(echo))
    await deployment.start_server()
    public_tcp, public_udp = await deployment.start_agents(
        await listen(serve_http), udp.get_extra_info("sockname")[1], shell)
    session = await deployment.open_session()
    if not await is_alive(session):
        logs = [log.read_text() for log in sorted(deployment.directory.glob("*.log"))]
        sys.exit("the session through pico forward does not work:\n" + "\n".join(logs))
    load = Load(deployment.proxy, public_tcp)
    clients = [asyncio.create_task(client) for client in
               (load.send_requests(), load.keep_websocket_open(), load.send_datagrams(public_udp))]
    restarts = 1 if options.mode == "grow" else options.restarts
    survived = 0
    for _ in range(restarts):
        await asyncio.sleep(options.pause)
        await (deployment.grow() if options.mode == "grow" else deployment.restart_server())
        survived += await is_alive(session)
    await asyncio.sleep(options.pause)
    for client in clients:
        client.cancel()
    await asyncio.gather(*load.in_flight)

    results = load.results
    gap_max = GAP_MAX[options.mode]
    print(f"{options.mode}: {restarts} restarts, {results.requests} requests, {len(results.failures)} failed")
    print(f"  longest gap    {results.longest_gap():.2f} s (target: at most {gap_max:g} s)")
    print(f"  longest delay  {results.longest_delay:.2f} s (target: at most {DELAY_MAX:g} s)")
    print(f"  the {'SSH' if options.ssh else 'TCP'} session through pico forward survived {survived} restarts")
    print(f"  {results.websockets} WebSockets were opened")
    print(f"  {results.replies} of {results.datagrams} datagrams were answered, {results.refused_datagrams} refused")
    print(f"  the UDP service saw {len(udp_echo.senders)} source ports")
    for cause in sorted({cause for _, cause in results.failures}):
        print(f"  failure: {cause}")
    return (results.longest_gap() <= gap_max and results.longest_delay <= DELAY_MAX and survived == restarts
            and results.websockets > restarts and results.replies > 0
            and (gap_max > 0 or results.refused_datagrams == 0))


async def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pico", type=Path)
    parser.add_argument("mode", choices=GAP_MAX)
    parser.add_argument("--restarts", type=int, default=20)
    parser.add_argument("--pause", type=float, default=3, help="seconds between restarts")
    parser.add_argument("--agent", type=Path, help="another binary for the agents, such as a released one")
    parser.add_argument("--package", type=Path, help="the Debian package that the mode `package` installs")
    parser.add_argument("--ssh", action="store_true", help="use SSH for the session, which requires sshd and root")
    options = parser.parse_args()
    if options.mode in ("service", "package") and not Path("/run/systemd/container").exists():
        parser.error("this mode changes the system's services; run it with .ci/systemd")
    with tempfile.TemporaryDirectory() as directory:
        deployment = Deployment(options, Path(directory))
        try:
            return await measure(options, deployment)
        finally:
            await deployment.stop()


if __name__ == "__main__":
    sys.exit(0 if asyncio.run(main()) else 1)
