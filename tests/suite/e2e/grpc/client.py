"""A gRPC test client that calls the methods of service.py at the address given as its argument."""

import queue
import sys

import grpc

PATIENCE = 60
PINGS = [
    ("grpc.keepalive_time_ms", 100),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
]
channel = grpc.insecure_channel(
    sys.argv[1],
    options=[
        ("grpc.enable_http_proxy", 0),
        ("grpc.max_receive_message_length", -1),
        ("grpc.max_send_message_length", -1),
        *PINGS,
    ],
)
TO = (("x-pico-endpoint", "web"),)


def code(call, *arguments, **more):
    """Return the status code and details of a failing call, or (None, None) on success."""
    try:
        answer = call(*arguments, **more)
        list(answer) if hasattr(answer, "__next__") else answer
    except grpc.RpcError as error:
        return error.code(), error.details()
    return None, None


echo = channel.unary_unary("/test/echo")
fail = channel.unary_unary("/test/fail")
wait = channel.unary_stream("/test/wait")
was_cancelled = channel.unary_unary("/test/was_cancelled")

answer, call = echo.with_call(b"hi", metadata=(*TO, ("x-word", "word ")), timeout=PATIENCE)
assert answer == b"hi"
assert dict(call.initial_metadata())["x-seen"] == "word", call.initial_metadata()
trailing = dict(call.trailing_metadata())
assert trailing["x-count"] == "2" and trailing["x-raw-bin"] == b"\x00\xff", trailing
assert trailing["x-request-id"] == "own", trailing
assert echo(b"", metadata=TO, timeout=PATIENCE) == b""
print("unary")

status = code(fail, b"", metadata=TO, timeout=PATIENCE)
assert status == (grpc.StatusCode.DATA_LOSS, "all of it – really"), status
assert code(fail, b" ", metadata=TO, timeout=PATIENCE) == status
unknown = channel.unary_unary("/test/unknown")
status = code(unknown, b"", metadata=TO, timeout=PATIENCE)
assert status[0] == grpc.StatusCode.UNIMPLEMENTED, status
status = code(echo, b"", metadata=(("x-pico-endpoint", "nobody"),), timeout=PATIENCE)
assert status[0] == grpc.StatusCode.UNAVAILABLE and "no_upstream" in status[1], status
print("errors")

count = channel.unary_stream("/test/count")
assert [int(one) for one in count(b"1000", metadata=TO, timeout=PATIENCE)] == list(range(1000))
add = channel.stream_unary("/test/add")
numbers = (str(number).encode() for number in range(1000))
assert add(numbers, metadata=TO, timeout=PATIENCE) == b"499500"
chat = channel.stream_stream("/test/chat")

words = queue.Queue()
heard = chat(iter(words.get, None), metadata=TO, timeout=PATIENCE)
for word in [b"0", b"1", b"2"]:
    words.put(word)
    assert next(heard) == word
words.put(None)
assert list(heard) == []
print("streams")

waiting = wait(b"", metadata=TO, timeout=PATIENCE)
assert next(waiting) == b"waiting"
waiting.cancel()
assert was_cancelled(b"", metadata=TO, timeout=PATIENCE) == b"yes"
print("cancelled")

begun, seconds = [], 0.5
while not begun and seconds < PATIENCE:
    status = code(begun.extend, wait(b"", metadata=TO, timeout=seconds))
    seconds *= 4
assert status[0] == grpc.StatusCode.DEADLINE_EXCEEDED, status
assert was_cancelled(b"", metadata=TO, timeout=PATIENCE) == b"yes"
print("too late")

big = bytes(100_000_000)
assert echo(big, metadata=TO, timeout=PATIENCE) == big
print("100 MB")

calls = [echo.future(b"x" * at, metadata=TO, timeout=PATIENCE) for at in range(500)]
assert all(call.result() == b"x" * at for at, call in enumerate(calls))
connections = channel.unary_unary("/test/connections")
shared = int(connections(b"", metadata=TO, timeout=PATIENCE))
assert shared < 10, f"{shared} connections"
print("many")

heard = chat(iter(words.get, None), metadata=TO, timeout=PATIENCE)
words.put(b"well")
assert next(heard) == b"well"
words.put(b"crash")
status = code(list, heard)
words.put(None)
assert status[0] == grpc.StatusCode.UNAVAILABLE and "upstream_lost" in status[1], status
print("broken off")
