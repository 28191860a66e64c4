"""Clients that check every response."""
import base64
import contextlib
import http.client
import socket
from dataclasses import dataclass, field
from typing import NamedTuple

from features.errors import FAILURES, TIMEOUT_SECONDS, Failure

DOMAIN = "pico.test"


class Address(NamedTuple):
    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


@dataclass(frozen=True)
class Request:
    path: str = "/"
    headers: dict[str, str] = field(default_factory=dict)
    method: str = "GET"
    body: bytes | None = None
    # The client's IP address.
    source: str = "127.0.0.1"
    # The response must have this status, and this text in its body.
    status: int = 200
    text: str = ""


class Client(contextlib.AbstractContextManager["Client"]):
    """One HTTP/1.1 connection."""

    def __init__(self, address: Address, source: str = "127.0.0.1") -> None:
        self._connection = http.client.HTTPConnection(*address, TIMEOUT_SECONDS, (source, 0))
        # The headers of the latest response.
        self.headers = http.client.HTTPMessage()

    def __exit__(self, *_: object) -> None:
        self._connection.close()

    def send(self, request: Request) -> bytes:
        self.begin(request)
        return self.finish(request)

    def begin(self, request: Request) -> None:
        self._connection.request(request.method, request.path, request.body, request.headers)

    def finish(self, request: Request) -> bytes:
        response = self._connection.getresponse()
        self.headers = response.headers
        body = response.read()
        if response.status != request.status or request.text.encode() not in body:
            raise Failure(f"{request.method} {request.path[:60]}: expected {request.status} {request.text!r}, "
                          f"but received {response.status} {body[:300]!r}")
        return body


def send(address: Address, request: Request) -> bytes:
    with Client(address, request.source) as client:
        return client.send(request)


def to(endpoint: str) -> dict[str, str]:
    return {"Host": f"{endpoint}.{DOMAIN}"}


def basic(credentials: str) -> dict[str, str]:
    return {"Authorization": f"Basic {base64.b64encode(credentials.encode()).decode()}"}


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


def connect(address: Address) -> socket.socket:
    connection = socket.create_connection(address, TIMEOUT_SECONDS)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def open_stream(address: Address, request: Request) -> socket.socket:
    """Returns the connection once the response has started, as for an upgrade or a download."""
    connection = connect(address)
    try:
        connection.sendall(encode_head(request))
        expect_head(connection, request)
    except FAILURES:
        connection.close()
        raise
    return connection


def encode_head(request: Request) -> bytes:
    headers = "".join(f"{name}: {value}\r\n" for name, value in request.headers.items())
    return f"{request.method} {request.path} HTTP/1.1\r\n{headers}\r\n".encode()


def expect_head(connection: socket.socket, request: Request) -> None:
    head = connection.recv(4096)
    if not head.startswith(f"HTTP/1.1 {request.status} ".encode()):
        raise Failure(f"{request.method} {request.path}: expected {request.status}, but received {head[:400]!r}")


def round_trip(connection: socket.socket, data: bytes = bytes(100)) -> None:
    """Sends data to the echo service, and waits until all of it has returned."""
    connection.sendall(data)
    received = bytearray()
    while len(received) < len(data) and (more := connection.recv(len(data))):
        received += more
    if received != data:
        raise Failure(f"expected an echo of {len(data)} bytes, but received {bytes(received[:300])!r}")
