"""Checks that messages that Pico translates between HTTP versions parse the same in h2 and h11.

This script runs the clients and both services. It prints the addresses of the services, which the
caller must expose as the endpoints `h1` and `h2`, and then reads a node's proxy address from
standard input. An optional argument sets the random seed.
"""

import collections
import contextlib
import dataclasses
import random
import socket
import sys
import threading
import urllib.parse

import h2.config
import h2.connection
import h2.events
import h2.utilities
import h11
from h2.exceptions import ProtocolError, StreamClosedError, StreamIDTooLowError

PATIENCE = 30
EXCHANGES = 400
HOP = {"connection", "http2-settings", "keep-alive", "proxy-connection", "te", "transfer-encoding",
       "upgrade"}
NO_TRAILERS = {"authorization", "content-length", "cookie", "host", "set-cookie"}
ADDED = {"cdn-loop", "date", "vary", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto",
         "x-request-id"}

PLAIN = [("x-a", "1"), ("x-a", "2, 3"), ("x-b", ""), ("x-b", "a: b \t c"), ("x-c", "\xe9\xff"),
         ("x!#$%&'*+.^_`|~", ":path"), ("set-cookie", "a=1"), ("set-cookie", "b=2, c"),
         ("authorization", "Basic YTpi"), ("x-long", "long" * 300)]
COOKIES = [("cookie", "a=1"), ("cookie", "b=2; c=3"), ("cookie", "d=4,5"), ("cookie", "")]
# Headers that are valid in HTTP/1 but not in HTTP/2.
OF_HTTP_1 = [("X-Up", "Case"), ("x-a", " padded\t"), ("Connection", "X-A, x-b"), ("TE", "gzip"),
             ("connection", "keep-alive"), ("keep-alive", "timeout=5"), ("upgrade", "h2c"),
             ("proxy-connection", "close"), ("connection", "te"), ("te", "trailers, gzip"),
             ("connection", "host, content-length")]
ODD = [("x-a", "a\rb"), ("x-a", "a\0b"), ("x-a", "a\x7f"), ("x a", "1"), ("x-a ", "1"), ("", "1"),
       ("x\0", "1"), ("x\xe9", "1"), ("x(a)", "1"), (":path", "/other"), (":status", "200"),
       (":other", "1"), (":protocol", "websocket"), ("te", "trailers"), ("http2-settings", "a")]
# Headers sent only over HTTP/2. In HTTP/1 they would inject headers or change the framing.
OF_HTTP_2 = [("x-a", "1\r\nx-evil: 1"), ("x-a", "1\nx-evil: 1"), ("x-evil: 1\r\nx-a", "1"),
             ("x-a", "1\r\n\r\nGET /evil HTTP/1.1\r\nhost: a"), ("x-evil:1", "1"), (" x-a", "1"),
             ("transfer-encoding", "chunked")]
HOSTS = ["a.example", "A.example:8080", "[::1]:80"]
ODD_PSEUDO = {
    ":method": ["", "GET /evil", "G:T", "GET\0", "GET\r", "CONNECT"],
    ":scheme": ["", "ftp", "http://evil/"],
    ":authority": ["user@a.example", "u:p@a.example", "a b", "a/b", "a,b", "a\rb", "a:b", ""],
    ":path": ["", "a", "*", "/a b", "/ HTTP/1.1\r", "/a#b", "/\0", "/\xc3\xa9", "/\xff"],
    ":status": ["", "20", "099", "2000", "2x0", "200\r1", "+20"],
}
BODIES = ["", "a", "0\r\n\r\nGET /evil HTTP/1.1\r\nhost: a\r\n\r\n", "\0\xff" * 10000]


@dataclasses.dataclass
class Message:
    """An HTTP/1 or HTTP/2 message. Its start line is pseudo-headers, and strings are Latin-1."""

    head: list
    interim: list = dataclasses.field(default_factory=list)
    body: str = ""
    trailers: list = dataclasses.field(default_factory=list)
    ordinary: bool = True
    bodiless: bool = False

    def __repr__(self):
        return f"<{self.interim} {self.head} {len(self.body)} bytes {self.trailers}>"


def values(fields, wanted):
    return [value for name, value in fields if name.lower() == wanted]


def first(fields, wanted):
    return next(iter(values(fields, wanted)), None)


def raw(fields):
    return [(name.encode("latin-1"), value.encode("latin-1")) for name, value in fields]


def text(fields):
    return [(name.decode("latin-1"), value.decode("latin-1")) for name, value in fields]


def draw(version, head, more, bodiless=False):
    """Generate a valid message from `head` and some random additional headers."""
    fields = PLAIN + more + (OF_HTTP_1 if version is H1 else [])
    message = Message(head + dice.sample(fields, dice.randrange(7)), bodiless=bodiless)
    body = dice.choice(BODIES)
    if dice.random() < 0.5 and first(head, ":status") != "204":
        message.head.append(("content-length", str(len(body))))
    elif version is H1 and not bodiless:
        message.head.append(("transfer-encoding", "chunked"))
    if not bodiless:
        message.body = body
        if dice.random() < 0.4 and (version is H2 or values(message.head, "transfer-encoding")):
            message.trailers = dice.sample(PLAIN + COOKIES + [("host", "evil")], 2)
    return message


def spoil(version, message):
    """Make one part of the message invalid or questionable."""
    message.ordinary = False
    head, kind = message.head, dice.randrange(8)
    at = dice.choice([at for at, (name, _) in enumerate(head) if name in ODD_PSEUDO])
    if kind < 2:
        head[at] = head[at][0], dice.choice(ODD_PSEUDO[head[at][0]])
    elif kind == 2 and version is H2:
        # Remove a pseudo-header, duplicate it, or move it after the regular headers.
        field = head.pop(at)
        head[:] = dice.choice([head, [field, field, *head], [*head, field]])
    elif kind == 3 and values(head, ":method"):
        host = first(head, ":authority") or first(head, "host")
        head += [("host", dice.choice([host, "evil"]))] * dice.choice([1, 2])
    elif kind == 4 and not message.bodiless:
        size = len(message.body)
        wrong = [size + 1, f"+{size}", f"{size}, {size + 1}", "", "-1"]
        # Only HTTP/2 gets short lengths: in HTTP/1, the excess would be the next message.
        # Try 0 more often, because the headers alone then form a complete HTTP/1 message.
        wrong += [size // 2, 0, 0, 0] if version is H2 else []
        head[:] = [it for it in head if it[0] not in ("content-length", "transfer-encoding")]
        head.append(("content-length", str(dice.choice(wrong))))
        message.trailers = message.trailers if version is H2 else []
    else:
        section = dice.choice([head, message.trailers or head, *message.interim])
        section.append(dice.choice(ODD + (OF_HTTP_1 + OF_HTTP_2 if version is H2 else [])))


def draw_exchange(number, client, service):
    wrong = dice.choice([None, None, "request", "response"])
    # After a bad response, Pico would back off and retry an idempotent request.
    idempotent = [] if wrong == "response" else ["GET", "GET", "HEAD", "PUT", "OPTIONS"]
    method = dice.choice(["POST", "m-search", *idempotent])
    path = dice.choice(["/", "//a/../b?c=%0d%0a", "*" if method == "OPTIONS" else "/a:b@c;d?"])
    named = "host" if client is H2 and dice.random() < 0.2 else ":authority"
    head = [(":method", method), (":scheme", dice.choice(["http", "https"])), (":path", path),
            (named, dice.choice(HOSTS)), ("x-case", number), ("x-pico-endpoint", service.name)]
    request = draw(client, head, COOKIES + [("te", "trailers")] * 2)
    if method == "HEAD":
        # The h2 library loses track of the request method when it sends trailers.
        request.trailers = []
    status = dice.choice(["200", "200", "200", "204", "304", "404", "503", "599"])
    bodiless = method == "HEAD" or status in ("204", "304")
    response = draw(service, [(":status", status), ("x-case", number)], [], bodiless)
    for _ in range(dice.choice([0, 0, 1, 2])):
        response.interim.append([(":status", dice.choice(["102", "103"])), dice.choice(PLAIN)])
    if wrong:
        spoil(*((client, request) if wrong == "request" else (service, response)))
    # Headers with `Expect` are forwarded at once, and with length 0 would be a complete request.
    if request.body and first(request.head, "content-length") != "0" and dice.random() < 0.2:
        request.head.append(("expect", "100-continue"))
        response.interim.insert(0, [(":status", "100")])
    return request, response


def malformed(version, message, is_response):
    """Return whether Pico must reject the message: invalid for h2, wrong length, or userinfo."""
    lengths = set(values(message.head, "content-length"))
    if lengths - {str(len(message.body))} and not message.bodiless:
        return True
    sections = [(head, False) for head in [*message.interim, message.head]]
    for fields, is_trailer in sections + [(message.trailers, True)] if version is H2 else []:
        # As the only exception, Pico trims whitespace around header values.
        fields = [(name, value.strip(" \t")) for name, value in fields]
        flags = h2.utilities.HeaderValidationFlags(
            is_client=is_response, is_trailer=is_trailer,
            is_response_header=is_response and not is_trailer, is_push_promise=False)
        try:
            list(h2.utilities.validate_headers(raw(fields), flags))
        except ProtocolError:
            return True
    return "@" in (first(message.head, ":authority") or "")


def tidy(fields, without, join):
    """Group header values by name, because only the order within one name is significant."""
    found = {}
    for name, value in fields:
        if name not in without:
            found.setdefault(name, []).append(value)
    if join and "cookie" in found:
        found["cookie"] = ["; ".join(filter(None, found["cookie"]))]
    return found


def due(message, sender, reader):
    """Return the message that must arrive according to spec/http.md."""
    def options(head, name):
        return {word.strip().lower() for value in values(head, name) for word in value.split(",")}

    def forwarded(fields, head, without):
        fields = [(name.lower().rstrip(), value.strip(" \t")) for name, value in fields]
        named = options(head, "connection") - {"host", "content-length"}
        return tidy(fields, HOP | named | without, sender is H2 or reader is H2)

    head = forwarded(message.head, message.head, {":scheme", "x-pico-endpoint"})
    if ":method" in head:
        host = head.pop("host", None)
        head.setdefault(":authority", host)
        head[":path"] = [urllib.parse.quote(head[":path"][0], "%/?:@;=*", "latin-1")]
        if reader is H2:
            head[":scheme"] = ["http"]
        own_word = sender is H2 or "te" in options(message.head, "connection")
        if own_word and "trailers" in options(message.head, "te"):
            head["te"] = ["trailers"]
            if reader is H1:
                head["connection"] = ["TE"]
    # HTTP/1 cannot carry trailers after a body with a Content-Length.
    kept = [] if reader is H1 and "content-length" in head else message.trailers
    interim = [forwarded(fields, fields, set()) for fields in message.interim]
    return interim, head, message.body, forwarded(kept, message.head, NO_TRAILERS)


def arrived(message, said, reader):
    """Return a received message in the format of `due`, without the headers that Pico adds."""
    added = ADDED | {"transfer-encoding"}
    length = [str(len(message.body))]
    if values(message.head, "content-length") == length and not values(said.head, "content-length"):
        added.add("content-length")
    interim = [tidy(fields, set(), False) for fields in message.interim]
    head = tidy(message.head, added, reader is H2)
    return interim, head, message.body, tidy(message.trailers, set(), False)


class Peer:
    """A client or service that sends without validation and parses strictly."""

    def __init__(self, sock, is_client):
        self.sock, self.is_client = sock, is_client
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def write(self, data):
        # Pico may have closed the connection early. Its response can still be read.
        with contextlib.suppress(ConnectionError):
            self.sock.sendall(data)

    def read(self):
        with contextlib.suppress(ConnectionError):
            return self.sock.recv(65536)
        return b""


class H1(Peer):
    name, method = "h1", "GET"

    def lines(self, lines, fields):
        lines = lines + [f"{name}: {value}" for name, value in fields]
        self.write("".join(f"{line}\r\n" for line in lines + [""]).encode("latin-1"))

    def send_head(self, stream, head, end):
        if self.is_client:
            (_, self.method), _, (_, path), (_, host), *fields = head
            self.lines([f"{self.method} {path} HTTP/1.1"], [("Host", host), *fields])
        else:
            self.lines([f"HTTP/1.1 {head[0][1]} Any"], head[1:])

    def send_rest(self, stream, message):
        if values(message.head, "transfer-encoding"):
            chunk = [f"{len(message.body):x};a=b", message.body] if message.body else []
            return self.lines(chunk + ["0"], message.trailers)
        self.write(message.body.encode("latin-1"))
        if first(message.head, "content-length") == str(len(message.body) + 1):
            # Only a FIN can signal that the rest of the body will not arrive.
            with contextlib.suppress(OSError):
                self.sock.shutdown(socket.SHUT_WR)

    def events(self):
        while True:
            reader = h11.Connection(h11.CLIENT if self.is_client else h11.SERVER)
            message = Message([])
            if self.is_client:
                method = "HEAD" if self.method == "HEAD" else "GET"
                reader.send(h11.Request(method=method, target="/", headers=[("host", "a")]))
            while type(event := reader.next_event()) is not h11.EndOfMessage:
                if event is h11.NEED_DATA:
                    if not (data := self.read()):
                        return
                    reader.receive_data(data)
                elif type(event) is h11.Data:
                    message.body += event.data.decode("latin-1")
                elif type(event) is h11.Request:
                    line = [(b":method", event.method), (b":path", event.target)]
                    fields = [(b":authority" if n == b"host" else n, v) for n, v in event.headers]
                    message.head = text(line + fields)
                    yield "head", 1, message
                else:
                    message.head = [(":status", str(event.status_code)), *text(event.headers)]
                    if event.status_code < 200:
                        message.interim.append(message.head)
                        yield "interim", 1, message
            message.trailers = text(event.headers)
            assert not reader.trailing_data[0], f"{reader.trailing_data} behind {message}"
            yield "whole", 1, message


class H2(Peer):
    name = "h2"

    def __init__(self, sock, is_client):
        super().__init__(sock, is_client)
        self.h2 = h2.connection.H2Connection(h2.config.H2Configuration(
            client_side=is_client, validate_outbound_headers=False,
            normalize_outbound_headers=False, normalize_inbound_headers=False))
        self.h2.initiate_connection()

    def send(self, how, *arguments):
        # Pico may have reset the stream.
        with contextlib.suppress(StreamClosedError, StreamIDTooLowError):
            how(*arguments)
        self.write(self.h2.data_to_send())

    def send_head(self, stream, head, end):
        self.send(self.h2.send_headers, stream, raw(head), end)

    def send_rest(self, stream, message):
        body = message.body.encode("latin-1")
        for at in range(0, len(body), 16384):
            end = at + 16384 >= len(body) and not message.trailers
            self.send(self.h2.send_data, stream, body[at:at + 16384], end)
        if message.trailers:
            self.send_head(stream, message.trailers, True)

    def events(self):
        messages = collections.defaultdict(lambda: Message([]))
        while data := self.read():
            for event in self.h2.receive_data(data):
                stream, kind = getattr(event, "stream_id", 0), type(event)
                message = messages[stream]
                if kind in (h2.events.RequestReceived, h2.events.ResponseReceived):
                    message.head = text(event.headers)
                    yield "head", stream, message
                elif kind is h2.events.InformationalResponseReceived:
                    message.interim.append(text(event.headers))
                    yield "interim", stream, message
                elif kind is h2.events.DataReceived:
                    message.body += event.data.decode("latin-1")
                    self.h2.acknowledge_received_data(event.flow_controlled_length, stream)
                elif kind is h2.events.TrailersReceived:
                    message.trailers = text(event.headers)
                elif kind is h2.events.StreamEnded:
                    yield "whole", stream, message
                elif kind is h2.events.StreamReset and self.is_client:
                    return
            self.write(self.h2.data_to_send())


def serve(peer):
    try:
        for kind, stream, request in peer.events():
            number = first(request.head, "x-case")
            response = exchanges[number][-1]
            waits = len(values(request.head, "expect"))
            if kind == "head" and waits:
                peer.send_head(stream, response.interim[0], False)
            elif kind == "whole":
                heard[number].append(request)
                for head in response.interim[waits:]:
                    peer.send_head(stream, head, False)
                peer.send_head(stream, response.head, not response.body and not response.trailers)
                peer.send_rest(stream, response)
    except Exception as error:  # noqa: BLE001 (any exception is a test failure)
        faults.append(f"the service by {peer.name}: {error!r}")
    peer.sock.close()


def accept(listener, version):
    while True:
        peer = version(listener.accept()[0], False)
        threading.Thread(target=serve, args=[peer], daemon=True).start()


def ask(version, request):
    """Send a request and return the service's response, or None unless it arrives complete."""
    with socket.create_connection((host, int(port)), PATIENCE) as sock:
        peer, waits = version(sock, True), values(request.head, "expect")
        peer.send_head(1, request.head, not request.body and not request.trailers)
        if not waits:
            peer.send_rest(1, request)
        for kind, _, response in peer.events():
            if kind == "interim" and waits and len(response.interim) == 1:
                peer.send_rest(1, request)
            elif kind == "whole":
                return response if values(response.head, "x-case") else None


def judge(said, got, sender, reader, is_response):
    wrong = malformed(sender, said, is_response)
    if not got:
        assert not said.ordinary, "it is ordinary, and did not arrive"
        return "malformed, stopped" if wrong else "doubtful, stopped"
    assert not wrong, f"it is malformed, and arrived as {got}"
    assert len(got) == 1, f"it arrived more than once: {got}"
    for expected, found in zip(due(said, sender, reader), arrived(got[0], said, reader)):
        assert expected == found, f"{expected!r} was due, and {found!r} arrived"
    return "ordinary, passed" if said.ordinary else "doubtful, passed"


dice = random.Random(int(sys.argv[1]) if sys.argv[1:] else 1)
exchanges, heard, answers, faults = {}, collections.defaultdict(list), {}, []
for version in H1, H2:
    listener = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=accept, args=[listener, version], daemon=True).start()
    print(f"{version.name} listening on 127.0.0.1:{listener.getsockname()[1]}", flush=True)
host, port = input().split(":")

for client, service in [(H2, H1), (H1, H2), (H2, H2)] * EXCHANGES:
    number = str(len(exchanges))
    request, response = draw_exchange(number, client, service)
    exchanges[number] = client, service, request, response
    try:
        answers[number] = ask(client, request)
    except Exception as error:  # noqa: BLE001 (any exception is a test failure)
        sys.exit(f"{client.name}->{service.name}: {error!r} for {request}, {response}; {faults}")
    # Print progress, because the Rust test treats a long silence as a hang.
    if len(exchanges) % 100 == 0:
        print(len(exchanges), "exchanges", flush=True)

# Check at the end, to include requests that reached a service after the client got an error.
outcomes = collections.Counter()
for number, (client, service, request, response) in exchanges.items():
    pair = f"{client.name}->{service.name}"
    try:
        outcomes[pair, "request", judge(request, heard[number], client, service, False)] += 1
        if heard[number]:
            got = [answers[number]] if answers[number] else []
            outcomes[pair, "response", judge(response, got, service, client, True)] += 1
    except AssertionError as error:
        faults.append(f"{pair}: {error}; said were {request} and {response}")
for outcome, count in sorted(outcomes.items()):
    print(*outcome, count)
sys.exit("\n".join(faults) or 0)
