"""A gRPC test service. Its messages are raw bytes, and its methods are named for their behavior."""

import os
import threading
from concurrent import futures

import grpc

cancelled = threading.Semaphore(0)
callers = set()


def echo(request, context):
    callers.add(context.peer())
    seen = dict(context.invocation_metadata())
    context.send_initial_metadata([("x-seen", seen.get("x-word", ""))])
    context.set_trailing_metadata(
        [("x-count", str(len(request))), ("x-raw-bin", b"\x00\xff"), ("x-request-id", "own")]
    )
    return request


def fail(request, context):
    context.abort(grpc.StatusCode.DATA_LOSS, "all of it – really" + request.decode())


def count(request, context):
    for number in range(int(request)):
        yield str(number).encode()


def add(requests, context):
    return str(sum(int(request) for request in requests)).encode()


def chat(requests, context):
    for request in requests:
        if request == b"crash":
            os._exit(0)
        yield request


def wait(request, context):
    over = threading.Event()
    context.add_callback(over.set)
    # Use a callback: code after the yield does not run if the call is canceled during the send.
    context.add_callback(cancelled.release)
    yield b"waiting"
    over.wait()


def was_cancelled(request, context):
    return b"yes" if cancelled.acquire(timeout=60) else b"no"


def connections(request, context):
    return str(len(callers)).encode()


METHODS = {
    "/test/echo": grpc.unary_unary_rpc_method_handler(echo),
    "/test/fail": grpc.unary_unary_rpc_method_handler(fail),
    "/test/count": grpc.unary_stream_rpc_method_handler(count),
    "/test/add": grpc.stream_unary_rpc_method_handler(add),
    "/test/chat": grpc.stream_stream_rpc_method_handler(chat),
    "/test/wait": grpc.unary_stream_rpc_method_handler(wait),
    "/test/was_cancelled": grpc.unary_unary_rpc_method_handler(was_cancelled),
    "/test/connections": grpc.unary_unary_rpc_method_handler(connections),
}


class Handler(grpc.GenericRpcHandler):
    def service(self, details):
        return METHODS.get(details.method)


server = grpc.server(
    futures.ThreadPoolExecutor(max_workers=16),
    handlers=[Handler()],
    options=[("grpc.max_receive_message_length", -1), ("grpc.max_send_message_length", -1)],
)
port = server.add_insecure_port("127.0.0.1:0")
server.start()
print(f"listening on 127.0.0.1:{port}", flush=True)
server.wait_for_termination()
