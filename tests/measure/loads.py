"""The clients that load a system for `defaults.py`, and the echo services that reply to them."""
import base64
import contextlib
import hashlib
import http.client
import multiprocessing
import os
import select
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from processes import start

# The time for the last requests of a time slice to finish.
SETTLE_SECONDS = 0.03
TIMEOUT_SECONDS = 10
DATAGRAM_BYTES = 1200

# The WebSocket message, as a binary frame in each direction (RFC 6455, section 5.2).
MESSAGE = os.urandom(100)
MASK = os.urandom(4)
CLIENT_FRAME = (bytes([0x82, 0x80 | len(MESSAGE)]) + MASK
                + bytes(byte ^ MASK[index % 4] for index, byte in enumerate(MESSAGE)))
SERVER_FRAME = bytes([0x82, len(MESSAGE)]) + MESSAGE
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


class Load(Protocol):
    def run(self, seconds: float) -> int:
        """Sends messages for one time slice, and returns their number. Connections stay open."""


class Requests:
    """HTTP requests from a `wrk` process, which is paused between time slices."""

    def __init__(self, stack: contextlib.ExitStack, url: str, host: str, connections: int) -> None:
        self.wrk = start(stack, "wrk", "-t1", f"-c{connections}", "-d1h", f"--timeout={TIMEOUT_SECONDS}s",
                         "-H", f"Host: {host}", url, stdout=subprocess.PIPE)
        stack.push(self.finish)

    def sent(self) -> int:
        # wrk reports its count only when it exits, but it sends each request with one `write`.
        counters = dict(line.split(": ") for line in Path(f"/proc/{self.wrk.pid}/io").read_text().splitlines())
        return int(counters["syscw"])

    def run(self, seconds: float) -> int:
        before = self.sent()
        self.wrk.send_signal(signal.SIGCONT)
        time.sleep(seconds)
        self.wrk.send_signal(signal.SIGSTOP)
        time.sleep(SETTLE_SECONDS)
        return self.sent() - before

    def finish(self, error: type[BaseException] | None, *_: object) -> None:
        """Stops wrk, and exits if any request has failed."""
        if error:
            return
        self.wrk.send_signal(signal.SIGCONT)
        # wrk exits only if its main thread receives the signal.
        while self.wrk.poll() is None:
            self.wrk.send_signal(signal.SIGINT)
            time.sleep(0.1)
        output = self.wrk.communicate()[0]
        if " requests in " not in output or "Non-2xx" in output or "Socket errors" in output:
            sys.exit(f"some requests failed:\n{output}")


class WebSocket:
    """Round trips on one WebSocket over TLS, one at a time."""

    def __init__(self, stack: contextlib.ExitStack, port: int, host: str, ca: Path) -> None:
        plain = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        context = ssl.create_default_context(cafile=ca)
        self.connection = stack.enter_context(context.wrap_socket(plain, server_hostname=host))
        self.reader = stack.enter_context(self.connection.makefile("rb"))
        key = base64.b64encode(os.urandom(16)).decode()
        self.connection.sendall(f"GET /websocket HTTP/1.1\r\nHost: {host}\r\nConnection: Upgrade\r\n"
                                f"Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
                                f"Sec-WebSocket-Key: {key}\r\n\r\n".encode())
        status = self.reader.readline()
        if not status.startswith(b"HTTP/1.1 101"):
            sys.exit(f"port {port} refused the WebSocket: {status!r}")
        http.client.parse_headers(self.reader)

    def run(self, seconds: float) -> int:
        end = time.monotonic() + seconds
        round_trips = 0
        while time.monotonic() < end:
            self.connection.sendall(CLIENT_FRAME)
            if self.reader.read(len(SERVER_FRAME)) != SERVER_FRAME:
                sys.exit("a WebSocket message did not return intact")
            round_trips += 1
        return round_trips


class Datagrams:
    """UDP flows with one datagram in flight each. A round trip counts as two datagrams."""

    def __init__(self, stack: contextlib.ExitStack, port: int, flows: int) -> None:
        self.payload = os.urandom(DATAGRAM_BYTES)
        self.poll = stack.enter_context(select.epoll())
        self.flows: dict[int, socket.socket] = {}
        for _ in range(flows):
            flow = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            flow.connect(("127.0.0.1", port))
            self.poll.register(flow, select.EPOLLIN)
            self.flows[flow.fileno()] = flow

    def run(self, seconds: float) -> int:
        end = time.monotonic() + seconds
        for flow in self.flows.values():
            flow.send(self.payload)
        sent = len(self.flows)
        received = 0
        while received < sent:
            events = self.poll.poll(TIMEOUT_SECONDS)
            if not events:
                sys.exit(f"{sent - received} of {sent} datagrams were lost")
            for descriptor, _ in events:
                flow = self.flows[descriptor]
                if flow.recv(1 << 16) != self.payload:
                    sys.exit("a datagram did not return intact")
                received += 1
                if time.monotonic() < end:
                    flow.send(self.payload)
                    sent += 1
        return sent + received


def start_service(stack: contextlib.ExitStack, sock: socket.socket, serve: Callable[[socket.socket], None]) -> int:
    """Serves a bound socket in a process of its own. Returns the port."""
    with sock:
        process = multiprocessing.get_context("fork").Process(target=serve, args=(sock,))
        process.start()
        stack.callback(process.kill)
        return int(sock.getsockname()[1])


def udp_echo(stack: contextlib.ExitStack) -> int:
    """Starts the service for `Datagrams`. Returns its port."""
    def serve(sock: socket.socket) -> None:
        while True:
            sock.sendto(*sock.recvfrom(1 << 16))

    sock = socket.socket(type=socket.SOCK_DGRAM)
    sock.bind(("127.0.0.1", 0))
    return start_service(stack, sock, serve)


def websocket_echo(stack: contextlib.ExitStack) -> int:
    """Starts the service for `WebSocket`. Returns its port."""
    def serve(listener: socket.socket) -> None:
        while True:
            threading.Thread(target=serve_websocket, args=(listener.accept()[0],)).start()

    return start_service(stack, socket.create_server(("127.0.0.1", 0)), serve)


def serve_websocket(connection: socket.socket) -> None:
    """Replies to the messages of `WebSocket`. A request without an upgrade gets an empty response."""
    with contextlib.suppress(ConnectionError), connection, connection.makefile("rb") as reader:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        reader.readline()
        key = http.client.parse_headers(reader)["Sec-WebSocket-Key"]
        if key is None:
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
            return
        accept = base64.b64encode(hashlib.sha1((key + WEBSOCKET_GUID).encode()).digest()).decode()
        connection.sendall(f"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                           f"Sec-WebSocket-Accept: {accept}\r\n\r\n".encode())
        while reader.read(len(CLIENT_FRAME)) == CLIENT_FRAME:
            connection.sendall(SERVER_FRAME)
