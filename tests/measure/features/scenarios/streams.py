"""TCP connections, UDP flows and WebSockets."""
import contextlib
import itertools
import select
import socket
import ssl
from collections.abc import Callable
from functools import partial

from processes import Process

from features import meters
from features.client import Request, basic, connect, open_stream, round_trip, to
from features.deployment import Agent, Keys, Node, listener, start_bystander
from features.errors import Failure, retry
from features.lab import Lab, new_address
from features.model import LINEAR, Feature, Job, Jobs

Dial = Callable[[], socket.socket]


def stream_listener(endpoint: str, lab: Lab, protocol: str) -> Keys:
    return {"endpoint": endpoint, "addr": str(lab.echo), "protocol": protocol}


def visit(dial: Dial) -> None:
    with dial() as connection:
        round_trip(connection)


def hold(lab: Lab, dial: Dial, count: int) -> list[socket.socket]:
    """Opens connections that stay idle."""
    connections = []
    for _ in range(count):
        connections.append(lab.stack.enter_context(dial()))
        round_trip(connections[-1])
    return connections


def start_forward(node: Node, endpoint: str, *flags: str) -> tuple[Dial, Process]:
    address = new_address()
    process = node.lab.start(node.lab.pico, "forward", endpoint, str(address), f"--url=http://{node.proxy}", *flags)
    dial = partial(connect, address)
    retry(partial(visit, dial))
    return dial, process


def by_connect(node: Node, endpoint: str) -> Dial:
    target = f"{endpoint}:1"
    return partial(open_stream, node.proxy, Request(target, {"Host": target}, "CONNECT"))


def by_passthrough(node: Node, endpoint: str) -> Dial:
    """The echo service returns the start of the TLS handshake like any other data."""
    outgoing = ssl.MemoryBIO()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), outgoing, False, to(endpoint)["Host"])
    with contextlib.suppress(ssl.SSLWantReadError):
        tls.do_handshake()
    hello = outgoing.read()

    def dial() -> socket.socket:
        connection = connect(node.proxy)
        round_trip(connection, hello)
        return connection

    return dial


def tcp(lab: Lab, count: int) -> Jobs:
    port = new_address()
    node = Node(lab, f"--proxy.ports={port.port}")
    agent = Agent(node, [stream_listener("db", lab, "tcp")])
    node.call("PUT", "/rules/db", {"access": "public", "passthrough": True}, 201)
    node.command("port", "add", "db", str(port.port), "--tcp")
    retry(lambda: visit(partial(connect, port)))
    forwarded, forward = start_forward(node, "db")
    both = [node.process, agent.process]
    for name, dial, processes in (("public port", partial(connect, port), both),
                                  ("CONNECT", by_connect(node, "db"), both),
                                  ("TLS passthrough", by_passthrough(node, "db"), both),
                                  ("pico forward", forwarded, [*both, forward])):
        connection = hold(lab, dial, count)[0]
        for label, data in (("100 bytes", bytes(100)), ("1 MiB", bytes(1 << 20))):
            yield Job(f"{name}: round trip of {label}",
                      meters.repeated(processes, partial(round_trip, connection, data)))
        yield Job(f"{name}: new connection", meters.repeated(processes, partial(visit, dial)))


def colleagues(lab: Lab, count: int) -> Jobs:
    node = Node(lab, f"--upstream.auth.keys-file={lab.keys}")
    names = [f"user{number}" for number in range(count)]
    tokens = {name: node.create_tenant(name) for name in ["alice", *names]}
    shared: Keys = {**stream_listener("alice-db", lab, "tcp"), "access": {"allow": names}}
    agent = Agent(node, [shared, stream_listener("alice-cache", lab, "tcp")], f"--connect.token={tokens['alice']}")
    node.command("rule", "set", "alice-cache", f"--allow={','.join(names)}")
    for name, endpoint in (("agent", "alice-db"), ("rule", "alice-cache")):
        dial, forward = start_forward(node, endpoint, f"--token={tokens[names[-1]]}")
        yield Job(f"{name}: connection through pico forward",
                  meters.repeated([node.process, agent.process, forward], partial(visit, dial)))


def udp(lab: Lab, count: int) -> Jobs:
    port = new_address()
    node = Node(lab, f"--proxy.ports={port.port}")
    agent = Agent(node, [stream_listener("game", lab, "udp")])
    node.command("port", "add", "game", str(port.port), "--udp")
    processes = [node.process, agent.process]

    def dial() -> socket.socket:
        flow = socket.socket(type=socket.SOCK_DGRAM)
        # A short timeout lets `retry` repeat a datagram that is lost while the port opens.
        flow.settimeout(2)
        flow.connect(port)
        return flow

    retry(partial(visit, dial))
    flows: list[socket.socket] = []
    yield Job("new flow", meters.once(processes, lambda: flows.extend(hold(lab, dial, count)), count))
    yield Job("round trip on one flow", meters.repeated(processes, partial(round_trip, flows[0])))
    turns = itertools.cycle(flows)
    yield Job("round trip on each flow in turn", meters.repeated(processes, lambda: round_trip(next(turns))))
    yield Job("node and agent", meters.peak_memory(*processes), LINEAR)


def websockets(lab: Lab, count: int) -> Jobs:
    node = Node(lab)
    node.call("PUT", "/rules/chat", {"users": {"ann": "sesame", "bob": "other"}}, 201)
    agent = Agent(node, [listener("chat", lab.service)])
    bystander = start_bystander(node)
    processes = [node.process, agent.process]
    headers = to("chat") | basic("ann:sesame") | {"Connection": "upgrade", "Upgrade": "websocket"}
    dial = partial(open_stream, node.proxy, Request(headers=headers, status=101))
    held: list[socket.socket] = []
    yield Job("upgrade", meters.once(processes, lambda: held.extend(hold(lab, dial, count)), count))
    yield Job("round trip of 100 bytes", meters.repeated(processes, partial(round_trip, held[0])))
    yield Job("node and agent", meters.peak_memory(*processes), LINEAR)
    closed = select.poll()
    for connection in held:
        closed.register(connection, select.POLLIN)

    def expect_closed(expected: int) -> None:
        if (actual := len(closed.poll(0))) != expected:
            raise Failure(f"{actual} WebSockets are closed, instead of {expected}")

    bans = itertools.count(1)

    def ban() -> None:
        node.call("PATCH", "/rules/chat?confirm=true", {"deny-networks": f"192.0.2.{next(bans)}"})

    def remove_password() -> None:
        node.call("PATCH", "/rules/chat", {"users": {"ann": None}})
        retry(partial(expect_closed, count), interval=0.1)

    yield Job("ban of another address", meters.beside_requests(node, bystander, ban), LINEAR)
    expect_closed(0)
    yield Job("removal of their password", meters.once_beside_requests(node, bystander, remove_password), LINEAR)


FEATURES = [
    Feature("tcp", 100, "idle connections of each kind", tcp),
    Feature("colleagues", 5, "names in --allow", colleagues),
    Feature("udp", 200, "flows", udp),
    Feature("websockets", 1_000, "WebSockets", websockets),
]
