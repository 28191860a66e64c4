#!/usr/bin/env python3
"""Compares `pico-sim rehearse` with real processes, for three configurations.

    tests/measure/rehearsal.py target/release/pico target/release/pico-sim

Run it manually as root on Linux. It takes about nine minutes. Each run has three nodes and two agents
in network namespaces of their own. Its load is either two clients that imitate the simulator's, or
open WebSockets and connections through `pico forward`. Exits with 1 if a real result is more than 20%
outside the simulated range, or if the two disagree on which connections survive.
"""
import argparse
import concurrent.futures
import contextlib
import http.client
import http.server
import json
import random
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

from links import Namespace, sh
from processes import Process, start

ARGS = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
ARGS.add_argument("pico")
ARGS.add_argument("pico_sim")
ARGS.add_argument("--jobs", type=int, default=4, help="the number of concurrent real runs")
ARGS.add_argument("--seeds", default="0..30")
ARGS.add_argument("--run", nargs=3, metavar=("DIRECTORY", "FAILURE", "LOAD"), help=argparse.SUPPRESS)
ARGUMENTS = ARGS.parse_args()

# The heartbeat of nodes and agents, the tunnels per agent and the drain delay.
CONFIGURATIONS = [("10s", 2, "5s"), ("2s", 1, "0s"), ("5s", 3, "2s")]
FAILURES = ["crash", "power-loss", "rolling-restart", "agent-loss"]
GRACE_PERIOD = 20
# Long enough that the scheduling of the real processes does not dominate the delays.
RESPONSE_TIME = 0.2
# The namespaces are new, so these addresses and ports are free.
NODES = [f"10.213.7.{11 + index}" for index in range(3)]
AGENTS = [f"10.213.7.{21 + index}" for index in range(2)]
METHODS = ["GET", "GET", "POST", "POST", "PUT", "DELETE", "HEAD"]
TOLERANCE = 0.2
# As in the simulator: the number of sessions of each kind, and the seconds between their messages.
SESSIONS = 12
MESSAGE_INTERVAL = 5
FORWARD_PORT = 2222
# A WebSocket frame with one byte, from a client and from a server.
MESSAGE = b"\x82\x81\0\0\0\0x"
REPLY = b"\x82\x01x"
UPGRADE = "Connection: Upgrade\r\nUpgrade: websocket\r\n"

Result = dict[str, float]


class SessionService(socketserver.StreamRequestHandler):
    """Replies to each message of a TCP connection."""

    def handle(self) -> None:
        reply_to_messages(self)


def reply_to_messages(handler: socketserver.StreamRequestHandler) -> None:
    with contextlib.suppress(OSError):
        while handler.rfile.read(len(MESSAGE)) == MESSAGE:
            handler.wfile.write(REPLY)


class Service(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def respond(self) -> None:
        if "Upgrade" in self.headers:
            self.wfile.write(f"HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}"
                             "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n".encode())
            self.close_connection = True
            reply_to_messages(self)
            return
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        time.sleep(RESPONSE_TIME)
        with contextlib.suppress(ConnectionError):
            self.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    do_GET = do_POST = do_PUT = do_DELETE = do_HEAD = respond


class Client:
    """Starts a request every 100 ms, and reuses connections. Each new connection tries the next node
    first, and a node that has timed out last."""

    def __init__(self) -> None:
        self.idle: list[http.client.HTTPConnection] = []
        self.dials = 0
        self.timed_out: dict[str, float] = {}
        self.failures = 0
        self.longest = 0.0
        self.lock = threading.Lock()

    def connect(self) -> http.client.HTTPConnection:
        self.dials += 1
        order = NODES[self.dials % len(NODES):] + NODES[:self.dials % len(NODES)]
        is_suspect = {node: time.monotonic() < self.timed_out.get(node, -60) + 60 for node in order}
        for node in sorted(order, key=is_suspect.__getitem__):
            connection = http.client.HTTPConnection(node, 8001, timeout=2 if is_suspect[node] else 10)
            try:
                connection.connect()
            except TimeoutError:
                self.timed_out[node] = time.monotonic()
            except OSError:
                continue
            else:
                connection.sock.settimeout(150)
                return connection
        raise ConnectionError("no node accepts connections")

    def take_idle(self) -> http.client.HTTPConnection | None:
        with self.lock:
            while self.idle:
                connection = self.idle.pop(0)
                connection.sock.setblocking(False)
                try:
                    connection.sock.recv(1, socket.MSG_PEEK)
                except BlockingIOError:
                    connection.sock.settimeout(150)
                    return connection
                except OSError:
                    pass
                connection.close()
        return None

    def request(self) -> None:
        started, method = time.monotonic(), random.choice(METHODS)
        try:
            connection = self.take_idle() or self.connect()
            body = bytes(500) if method in ("POST", "PUT") else None
            connection.request(method, "/", body, {"x-pico-endpoint": "shop"})
            response = connection.getresponse()
            response.read()
            is_served = response.status == 204
            if response.will_close or random.randrange(8) == 0:
                connection.close()
            else:
                self.idle.insert(0, connection)
        except (OSError, http.client.HTTPException):
            is_served = False
        with self.lock:
            self.failures += not is_served
            self.longest = max(self.longest, time.monotonic() - started)

    def run(self, stop: threading.Event) -> None:
        requests, due = [], time.monotonic()
        while not stop.wait(max(due - time.monotonic(), 0)):
            requests.append(threading.Thread(target=self.request))
            requests[-1].start()
            due += 0.1
        for request in requests:
            request.join()


def open_websocket(index: int) -> socket.socket:
    connection = socket.create_connection((NODES[index % len(NODES)], 8001))
    connection.sendall(f"GET / HTTP/1.1\r\nHost: pico.test\r\nx-pico-endpoint: shop\r\n{UPGRADE}"
                       "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n".encode())
    response = http.client.HTTPResponse(connection)
    response.begin()
    assert response.status == 101, response.status
    response.close()
    return connection


def is_alive(connection: socket.socket) -> bool:
    try:
        connection.sendall(MESSAGE)
        with connection.makefile("rb") as replies:
            return replies.read(len(REPLY)) == REPLY
    except OSError:
        return False


def is_cut(connection: socket.socket, stop: threading.Event) -> bool:
    """Exchanges messages until `stop` is set, and once more after that."""
    with connection:
        connection.settimeout(280)
        assert is_alive(connection), "the session did not open"
        while not stop.wait(MESSAGE_INTERVAL):
            if not is_alive(connection):
                return True
        return not is_alive(connection)


def hold_sessions(stop: threading.Event) -> Result:
    with contextlib.ExitStack() as stack:
        start(stack, ARGUMENTS.pico, "forward", "ssh", str(FORWARD_PORT), "--url=http://pico.test:8001",
              "--log.level=off", stdout=subprocess.DEVNULL)
        time.sleep(1)
        connections = [open_websocket(index) for index in range(SESSIONS)]
        connections += [socket.create_connection(("127.0.0.1", FORWARD_PORT)) for _ in range(SESSIONS)]
        with concurrent.futures.ThreadPoolExecutor(len(connections)) as pool:
            cuts = list(pool.map(lambda connection: is_cut(connection, stop), connections))
    return {"websockets_cut": sum(cuts[:SESSIONS]), "forwards_cut": sum(cuts[SESSIONS:])}


def send_requests(stop: threading.Event) -> Result:
    clients = [Client(), Client()]
    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(lambda client: client.run(stop), clients))
    return {"failed": sum(client.failures for client in clients),
            "longest_s": max(client.longest for client in clients)}


LOADS: dict[str, Callable[[threading.Event], Result]] = {"requests": send_requests, "sessions": hold_sessions}


class Host:
    """A network namespace on the bridge, with one Pico process."""

    def __init__(self, stack: contextlib.ExitStack, address: str, *arguments: str) -> None:
        self.stack, self.arguments, self.namespace = stack, arguments, Namespace()
        number = int(address.rsplit(".", 1)[1])
        self.port = f"port{number}"
        with self.namespace:
            sh(f"ip link add eth0 address 02:00:00:00:00:{number:02x} type veth peer name {self.port}")
            subprocess.run(["ip", "link", "set", self.port, "netns", f"/proc/self/fd/{self.namespace.home}"],
                           check=True, pass_fds=[self.namespace.home])
            sh(f"ip address add {address}/24 dev eth0")
            sh("ip link set eth0 up")
            add_neighbors("eth0")
        sh(f"ip link set {self.port} master bridge0 up")
        self.process = self.start()

    def start(self) -> Process:
        with self.namespace:
            return start(self.stack, ARGUMENTS.pico, *self.arguments, "--log.level=off",
                         stdout=subprocess.DEVNULL)

    def crash(self) -> None:
        self.process.kill()
        time.sleep(5)
        self.process = self.start()

    def lose_power(self) -> None:
        # The port leaves the bridge, so that not even the resets of the killed process arrive.
        sh(f"ip link set {self.port} nomaster")
        self.process.kill()
        self.process.wait()
        with self.namespace:
            subprocess.run(["ss", "--kill", "--tcp"], check=False, capture_output=True)
        time.sleep(30)
        sh(f"ip link set {self.port} master bridge0")
        self.process = self.start()

    def restart(self) -> None:
        self.process.terminate()
        self.process.wait()
        time.sleep(1)
        self.process = self.start()


def add_neighbors(device: str) -> None:
    """Makes a lost host silent, as it is behind a router. A failed ARP query would be an error."""
    for address in NODES + AGENTS:
        number = int(address.rsplit(".", 1)[1])
        sh(f"ip neighbor add {address} lladdr 02:00:00:00:00:{number:02x} dev {device} nud permanent")


def run_real(directory: Path, failure: str, load: str) -> None:
    """Performs one run in this process's own network and mount namespaces, and prints its result."""
    sh(f"mount --bind {directory}/hosts /etc/hosts")
    sh("ip link add bridge0 address 02:00:00:00:00:01 type bridge")
    sh("ip address add 10.213.7.1/24 dev bridge0")
    sh("ip link set bridge0 up")
    sh("ip link set lo up")
    add_neighbors("bridge0")
    with contextlib.ExitStack() as stack:
        nodes = [Host(stack, node, "server", f"--config={directory}/pico.yaml",
                      f"--gossip.bind-addr={node}:8004") for node in NODES]
        agents = [Host(stack, agent, "agent", "start", f"--config={directory}/{load}.yaml") for agent in AGENTS]
        for agent in agents:
            with agent.namespace:
                services = [http.server.ThreadingHTTPServer(("127.0.0.1", 3000), Service),
                            http.server.ThreadingHTTPServer(("127.0.0.1", 3001), SessionService)]
            for service in services:
                threading.Thread(target=service.serve_forever, daemon=True).start()
        time.sleep(20)
        stop = threading.Event()
        result = stack.enter_context(concurrent.futures.ThreadPoolExecutor()).submit(LOADS[load], stop)
        stack.callback(stop.set)
        time.sleep(random.uniform(5, 15))
        if failure == "rolling-restart":
            for node in nodes:
                next_stop = time.monotonic() + GRACE_PERIOD + 15
                node.restart()
                time.sleep(max(next_stop - time.monotonic(), 0))
        else:
            host = random.choice(agents if failure == "agent-loss" else nodes)
            (host.crash if failure == "crash" else host.lose_power)()
            time.sleep(20)
        stop.set()
        print(json.dumps(result.result()))


def write_files(directory: Path, heartbeat: str, tunnels: int, drain_delay: str) -> None:
    directory.mkdir()
    (directory / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{node} pico.test\n" for node in NODES))
    (directory / "endpoints.yaml").write_text(json.dumps([{"endpoint": "ssh", "access": "public"}]))
    (directory / "pico.yaml").write_text(json.dumps({
        "proxy": {"endpoints-file": str(directory / "endpoints.yaml")},
        "upstream": {"bind-addr": ":8002", "heartbeat": heartbeat},
        "cluster": {"join": [f"{node}:8004" for node in NODES], "insecure": True},
        "drain-delay": drain_delay, "grace-period": f"{GRACE_PERIOD}s", "workers": 2}))
    shop = {"endpoint": "shop", "addr": "127.0.0.1:3000", "access": {"public": True}}
    ssh = {"endpoint": "ssh", "addr": "127.0.0.1:3001", "protocol": "tcp"}
    for load, listeners in ("requests", [shop]), ("sessions", [shop, ssh]):
        (directory / f"{load}.yaml").write_text(json.dumps({
            "connect": {"url": "http://pico.test:8002", "heartbeat": heartbeat, "tunnels": tunnels},
            "listeners": listeners}))


def measure(directory: Path, failure: str, load: str) -> Result:
    command = ["unshare", "--net", "--mount", sys.executable, __file__, ARGUMENTS.pico, ARGUMENTS.pico_sim,
               "--run", str(directory), failure, load]
    result: Result = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
    return result


def simulate(directory: Path, failure: str) -> dict[str, Result]:
    command = [ARGUMENTS.pico_sim, "rehearse", f"--config={directory}/pico.yaml",
               f"--agent-config={directory}/requests.yaml", f"--agents={len(AGENTS)}", f"--failure={failure}",
               f"--set=load.response-time={RESPONSE_TIME * 1000:.0f}ms",
               f"--seeds={ARGUMENTS.seeds}", "--json"]
    row: dict[str, Result] = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    return row


def agrees(key: str, real: float, least: float, most: float) -> bool:
    if key.endswith("_cut"):
        # Chance decides how many of the few sessions use the failing host, so compare whether any is cut.
        return most > 0 if real > 0 else least == 0
    return least * (1 - TOLERANCE) <= real <= most * (1 + TOLERANCE)


def main() -> int:
    print("| Heartbeat, tunnels, drain delay | Failure | Result | Real | Simulated |")
    print("| --- | --- | --- | --: | --: |")
    mismatches = 0
    with tempfile.TemporaryDirectory() as scratch, concurrent.futures.ThreadPoolExecutor(ARGUMENTS.jobs) as pool:
        runs = []
        for index, configuration in enumerate(CONFIGURATIONS):
            directory = Path(scratch, str(index))
            write_files(directory, *configuration)
            for failure in FAILURES:
                loads = LOADS if index == 0 else ["requests"]
                results = [pool.submit(measure, directory, failure, load) for load in loads]
                runs.append((configuration, directory, failure, results))
        # The simulator would take CPU time from the real processes, so they finish first.
        pool.shutdown()
        for configuration, directory, failure, results in runs:
            simulated = simulate(directory, failure)
            for key, real in (item for result in results for item in result.result().items()):
                least, most = simulated[key]["min"], simulated[key]["max"]
                fits = agrees(key, real, least, most)
                mismatches += not fits
                cells = [", ".join(map(str, configuration)), f"`{failure}`", f"`{key}`",
                         f"{real:.4g}" + ("" if fits else " (outside)"), f"{least:.4g} to {most:.4g}"]
                print(f"| {' | '.join(cells)} |", flush=True)
    return 1 if mismatches else 0


if ARGUMENTS.run:
    run_real(Path(ARGUMENTS.run[0]), *ARGUMENTS.run[1:])
else:
    sys.exit(main())
