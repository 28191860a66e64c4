"""Runs a gRPC service on port 3001, and calls it as grpc.example.com. Used by .ci/proxies."""

import json
import pathlib
import queue
import time
from collections.abc import Iterator
from concurrent import futures
from typing import Any

import grpc


def headers(_: bytes, context: Any) -> bytes:
    return json.dumps(dict(context.invocation_metadata())).encode()


def echo(requests: Iterator[bytes], context: Any) -> Iterator[bytes]:
    yield from requests
    context.abort(grpc.StatusCode.DATA_LOSS, "sent in trailers")


server = grpc.server(futures.ThreadPoolExecutor())
methods = {
    "headers": grpc.unary_unary_rpc_method_handler(headers),
    "echo": grpc.stream_stream_rpc_method_handler(echo),
}
server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("test", methods)])
server.add_insecure_port("127.0.0.1:3001")
server.start()

trust = grpc.ssl_channel_credentials(pathlib.Path("ca.pem").read_bytes())
channel = grpc.secure_channel("grpc.example.com:443", trust, [("grpc.enable_http_proxy", 0)])
forged = [("x-forwarded-for", "192.0.2.1"), ("x-forwarded-user", "root")]
call = channel.unary_unary("/test/headers").future
# Calls are UNAVAILABLE until the agent has registered.
deadline = time.monotonic() + 30
while (response := call(b"", metadata=forged)).code() == grpc.StatusCode.UNAVAILABLE:
    assert time.monotonic() < deadline, response.details()
    time.sleep(0.05)
seen = json.loads(response.result())
assert seen["x-forwarded-for"] == "127.0.0.1", seen
assert seen["x-forwarded-proto"] == "https", seen
assert not seen.get("x-forwarded-user"), seen

# Each message is sent only after the previous one has returned, so any buffering blocks the call.
outbox: queue.Queue[bytes | None] = queue.Queue()
stream = channel.stream_stream("/test/echo")(iter(outbox.get, None), timeout=30)
for message in (b"a", bytes(2_000_000), b"b"):
    outbox.put(message)
    assert next(stream) == message
outbox.put(None)
try:
    next(stream)
except grpc.RpcError:
    pass
assert (stream.code(), stream.details()) == (grpc.StatusCode.DATA_LOSS, "sent in trailers"), stream
server.stop(None)
