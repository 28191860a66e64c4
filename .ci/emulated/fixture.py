"""Processes and servers for the checks of an emulated build. Everything stays on loopback."""

import http.client
import http.server
import json
import os
import queue
import signal
import socket
import ssl
import subprocess
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

TIMEOUT = 120
# The node's second name. It does not resolve, so only the test's proxy can reach it.
REMOTE_NAME = "pico.test"
CONFIG = f"""
proxy:
  bind-addr: 127.0.0.1:0
  public-url: https://*.{REMOTE_NAME}
  agents: true
  tls: {{ cert: localhost.pem, key: localhost.key }}
upstream:
  bind-addr: 127.0.0.1:0
  auth: {{ keys-file: tokens.keys }}
admin:
  bind-addr: 127.0.0.1:0
  auth: {{ keys-file: tokens.keys }}
state-dir: state
gossip:
  bind-addr: 127.0.0.1:0
"""


class Process:
    """A running program that prints JSON lines."""

    def __init__(self, child: "subprocess.Popen[str]") -> None:
        self.child = child
        self.seen: list[str] = []
        self.lines: queue.Queue[str | None] = queue.Queue()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for line in self.child.stdout or []:
            self.lines.put(line)
        self.lines.put(None)

    def expect(self, **fields: str) -> dict[str, Any]:
        """Waits for a line that has all of `fields`."""
        deadline = time.monotonic() + TIMEOUT
        with suppress(queue.Empty):
            while (line := self.lines.get(timeout=TIMEOUT)) is not None:
                self.seen.append(line)
                found: dict[str, Any] = json.loads(line) if line.startswith("{") else {}
                if fields.items() <= found.items():
                    return found
                assert time.monotonic() < deadline, "".join(self.seen[-20:])
        raise AssertionError(f"no line has {fields}:\n{''.join(self.seen)}")

    def interrupt(self) -> None:
        """Sends Ctrl-C, into which Wine converts SIGINT, and expects a graceful exit."""
        self.child.send_signal(signal.SIGINT)
        status = self.child.wait(TIMEOUT)
        assert status == 0, f"exit status {status}:\n{''.join(self.seen)}"


class Program:
    """Runs a command in the scratch directory, without the developer's settings."""

    def __init__(self, stack: ExitStack, directory: Path, *command: str, **variables: str) -> None:
        self.stack, self.directory, self.command = stack, directory, command
        self.variables = {"PATH": os.environ["PATH"], "HOME": str(directory), **variables}

    def run(self, *arguments: str, stdin: str = "", status: int = 0, **variables: str) -> str:
        """Returns standard output, or standard error if `status` expects a failure."""
        done = subprocess.run(
            [*self.command, *arguments],
            cwd=self.directory,
            env=self.variables | variables,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )
        assert done.returncode == status, done
        return done.stderr if status else done.stdout

    def start(self, *arguments: str) -> Process:
        child = subprocess.Popen(
            [*self.command, *arguments],
            cwd=self.directory,
            env=self.variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self.stack.callback(child.wait)
        self.stack.callback(child.kill)
        return Process(child)


class Node:
    """A native node with a private CA, which requires tokens from agents."""

    def __init__(self, native: Program) -> None:
        self.directory = native.directory
        native.run("cert", "server", "localhost", "127.0.0.1", REMOTE_NAME)
        (self.directory / "tokens.keys").write_text(native.run("keygen"))
        (self.directory / "node.yaml").write_text(CONFIG)
        process = native.start("server", "--config", "node.yaml")
        self.port = port_of(process.expect(message="listening", port="proxy"))
        self.url = f"https://127.0.0.1:{self.port}"
        self.invite = native.run("invite", "ann", "--config", "node.yaml", "--url", self.url)

    def request(self, endpoint: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
        tls = ssl.create_default_context(cafile=self.directory / "ca.pem")
        client = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=TIMEOUT, context=tls)
        client.request("POST" if body else "GET", path, body, {"x-pico-endpoint": endpoint})
        with client.getresponse() as response:
            return response.status, response.read()


class Echo(http.server.BaseHTTPRequestHandler):
    """Responds to a POST request with its body."""

    def do_POST(self) -> None:
        self.respond(self.rfile.read(int(self.headers["content-length"])))

    def respond(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        pass


def serve(stack: ExitStack, handler: type[Echo], tls: ssl.SSLContext | None = None) -> int:
    """Starts a server, and returns its port."""
    server = stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler))
    if tls:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.shutdown)
    return server.server_port


def serve_proxy(stack: ExitStack, node: Node) -> int:
    """Starts an HTTP proxy that connects every client to the node, and returns its port."""

    def copy(source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    class Proxy(Echo):
        def do_CONNECT(self) -> None:
            with socket.create_connection(("127.0.0.1", node.port)) as server:
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
                threading.Thread(target=copy, args=(self.connection, server), daemon=True).start()
                copy(server, self.connection)

    return serve(stack, Proxy)


def port_of(line: dict[str, Any]) -> int:
    return int(line["address"].rsplit(":", 1)[1])
