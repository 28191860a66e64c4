#!/usr/bin/env python3
"""Compares Pico's CPU time per request, as people run it, with that of nginx and HAProxy.

Run it manually on Linux, with `wrk`, `nginx` and `haproxy` installed:

    ./defaults.py PICO [--seconds S] [--rounds R] [--against OTHER] [--only NAME,...]

Every system consists of two processes, and uses TLS 1.3 from the client and between the processes.

  nginx           two nginx proxies, each with one worker and without logs
  haproxy         two HAProxy processes, each with one thread and without logs
  haproxy-h2      the same, joined by HTTP/2
  pico            `pico server --state-dir` and `pico http --public`, which log every request
  other           the same, with the binary OTHER
  pico-init       a server from `pico init`, and `pico http` as a user who has logged in
  pico-terminal   the same, with `pico http` in a terminal, which enables its screen and inspector

The systems take turns in slices of 200 ms, so that the machine's changing speed affects them
equally. Each ratio is the median over the rounds.
"""
import argparse
import contextlib
import fcntl
import http.client
import os
import pty
import signal
import socket
import ssl
import statistics
import struct
import subprocess
import sys
import tempfile
import termios
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from processes import Process, cpu

DOMAIN = "pico.localhost"
ENDPOINT = "alice-web"
HOST = f"{ENDPOINT}.{DOMAIN}"
# The path and the number of connections.
WORKLOADS = {"one connection": ("/", 1), "64 connections": ("/", 64), "1 MiB responses": ("/large", 8)}
SLICE_SECONDS = 0.2
# The time for the TLS handshakes, which are not measured.
WARM_UP_SECONDS = 1
# The time for the last requests of a slice to finish.
SETTLE_SECONDS = 0.03

NGINX = """daemon off; master_process off; pid {name}.pid; error_log stderr error;
events {{ worker_connections 4096; }}
http {{
  access_log off; keepalive_requests 1000000000; keepalive_timeout 1h;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  {servers}
}}
"""
NGINX_SERVICE = """server {{
  listen 127.0.0.1:{port};
  location / {{ return 200 "hello\\n"; }}
  location /large {{ root .; sendfile on; }}
  location /status {{ stub_status; }}
}}"""
# The buffers hold a whole TLS record. With the default size, nginx is slower.
NGINX_PROXY = """upstream next {{
  server 127.0.0.1:{next_port}; keepalive 512; keepalive_requests 1000000000; keepalive_timeout 1h;
}}
server {{
  listen 127.0.0.1:{port} ssl; ssl_certificate {pem}; ssl_certificate_key {pem}; ssl_protocols TLSv1.3;
  proxy_buffer_size 16k; proxy_buffers 16 16k; proxy_busy_buffers_size 64k; proxy_max_temp_file_size 0;
  proxy_ssl_protocols TLSv1.3; proxy_http_version 1.1; proxy_set_header Connection "";
  location / {{ proxy_pass {scheme}://next; }}
}}"""
HAPROXY = """global
  nbthread 1
  maxconn 1024
listen proxy
  mode http
  timeout connect 1h
  timeout client 1h
  timeout server 1h
  http-reuse always
  bind 127.0.0.1:{port} ssl crt {pem} {bind}
  server next 127.0.0.1:{next_port} {server}
"""


@dataclass
class System:
    port: int
    # The process that faces the client, and the process that faces the service.
    pids: tuple[int, int]


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


class Lab:
    """Starts the systems in a temporary directory, and stops them with `stack`."""

    def __init__(self, stack: contextlib.ExitStack, pico: str) -> None:
        self.stack = stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="pico-defaults-")))
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), "TERM": "xterm"}
        self.run(pico, "cert", "server", DOMAIN, f"*.{DOMAIN}", "127.0.0.1")
        self.ca = self.directory / "ca.pem"
        self.certificate = self.directory / f"{DOMAIN}.pem"
        self.key = self.directory / f"{DOMAIN}.key"
        self.pem = self.write("both.pem", self.certificate.read_text() + self.key.read_text())
        (self.directory / "large").write_bytes(os.urandom(1 << 20))
        self.service = free_port()
        self.start_nginx(NGINX_SERVICE.format(port=self.service))

    def write(self, name: str, text: str) -> Path:
        (self.directory / name).write_text(text)
        return self.directory / name

    def run(self, *command: str) -> str:
        done = subprocess.run(command, cwd=self.directory, env=self.environment, text=True,
                              capture_output=True, check=False)
        if done.returncode:
            sys.exit(f"defaults.py: {' '.join(command[:2])} failed:\n{done.stderr}")
        return done.stdout

    def start(self, *command: str, terminal: int | None = None) -> int:
        """Starts a process whose output goes to a file or to `terminal`. Returns its PID."""
        with open(self.directory / "output.log", "ab") as log:
            output = log.fileno() if terminal is None else terminal
            process = subprocess.Popen(command, cwd=self.directory, env=self.environment, stdout=output,
                                       stderr=output, stdin=terminal or subprocess.DEVNULL)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process.pid

    def start_nginx(self, servers: str) -> int:
        name = f"nginx-{free_port()}"
        file = self.write(f"{name}.conf", NGINX.format(name=name, servers=servers))
        return self.start("nginx", "-e", "stderr", "-p", str(self.directory), "-c", str(file))

    def nginx(self) -> System:
        def start(port: int, scheme: str, next_port: int) -> int:
            return self.start_nginx(NGINX_PROXY.format(port=port, scheme=scheme, next_port=next_port, pem=self.pem))

        front, back = free_port(), free_port()
        return System(front, (start(front, "https", back), start(back, "http", self.service)))

    def haproxy(self, protocol: str) -> System:
        def start(port: int, next_port: int, bind: str, server: str) -> int:
            text = HAPROXY.format(port=port, next_port=next_port, pem=self.pem, bind=bind, server=server)
            return self.start("haproxy", "-db", "-f", str(self.write(f"haproxy-{port}.cfg", text)))

        front, back = free_port(), free_port()
        alpn = f"alpn {protocol}"
        return System(front, (start(front, back, "", f"ssl verify none {alpn}"), start(back, self.service, alpn, "")))

    def tls_flags(self, port: str) -> list[str]:
        return [f"--{port}.tls.cert={self.certificate}", f"--{port}.tls.key={self.key}"]

    def pico(self, pico: str) -> System:
        ports = {name: free_port() for name in ("proxy", "upstream", "admin", "gossip")}
        addresses = [f"--{name}.bind-addr=127.0.0.1:{port}" for name, port in ports.items()]
        node = self.start(pico, "server", *addresses, f"--state-dir=state-{ports['proxy']}",
                          *self.tls_flags("proxy"), *self.tls_flags("upstream"))
        agent = self.start(pico, "http", f"127.0.0.1:{self.service}", "--name", ENDPOINT, "--public",
                           f"--connect.url=https://127.0.0.1:{ports['upstream']}",
                           f"--connect.tls.root-cas={self.ca}")
        return System(ports["proxy"], (node, agent))

    def pico_init(self, pico: str, has_terminal: bool) -> System:
        ports = {name: free_port() for name in ("proxy", "upstream", "admin", "gossip", "acme.dns")}
        addresses = [f"--{name}.bind-addr=127.0.0.1:{port}" for name, port in ports.items()]
        addresses.append(f"--proxy.redirect-addr=127.0.0.1:{free_port()}")
        name = f"server-{ports['proxy']}"
        # The certificate file covers all names, so the node needs no CA. This one does not exist.
        self.run(pico, "init", DOMAIN, "--accept-terms", "--address=127.0.0.1",
                 "--web-server=none", f"--dir={name}", f"--acme.directory=https://127.0.0.1:{free_port()}",
                 *addresses)
        config = f"--config={name}/pico.yaml"
        node = self.start(pico, "server", config, *self.tls_flags("proxy"))
        self.wait_for(ports["proxy"], None)
        url = f"--url=https://127.0.0.1:{ports['proxy']}"
        invite = self.run(pico, "invite", "alice", config, url, f"--root-cas={self.ca}").strip()
        self.run(pico, "login", invite, f"--profile={name}")
        agent = self.start(pico, "http", f"127.0.0.1:{self.service}", "--name=web", "--public",
                           f"--profile={name}", terminal=open_terminal() if has_terminal else None)
        return System(ports["proxy"], (node, agent))

    def served_requests(self) -> int:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.service)) as connection:
            connection.request("GET", "/status")
            return int(connection.getresponse().read().splitlines()[2].split()[2])

    def wait_for(self, port: int, status: int | None) -> None:
        """Waits until the port responds, and with `status` if one is given."""
        context = ssl.create_default_context(cafile=self.ca)
        deadline = time.monotonic() + 30
        while time.monotonic() < deadline:
            connection = http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=5)
            with contextlib.suppress(OSError), contextlib.closing(connection):
                connection.request("GET", "/", headers={"Host": HOST})
                if status in (None, connection.getresponse().status):
                    return
            time.sleep(0.1)
        log = (self.directory / "output.log").read_text()
        sys.exit(f"defaults.py: port {port} does not serve requests:\n{log[-4000:]}")


def open_terminal() -> int:
    """Returns a pseudo-terminal whose output is read and discarded."""
    controller, terminal = pty.openpty()
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", 40, 120, 0, 0))

    def discard() -> None:
        with contextlib.suppress(OSError):
            while os.read(controller, 1 << 16):
                pass

    threading.Thread(target=discard, daemon=True).start()
    return terminal


def measure(lab: Lab, systems: dict[str, System], workload: str, seconds: float) -> dict[str, list[float]]:
    """Returns the CPU time per request of each system's two processes, in microseconds."""
    path, connections = WORKLOADS[workload]
    with contextlib.ExitStack() as stack:
        clients = {}
        for name, system in systems.items():
            command = ["wrk", "-t1", f"-c{connections}", "-d1h", "--timeout=10s", "-H", f"Host: {HOST}",
                       f"https://127.0.0.1:{system.port}{path}"]
            clients[name] = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
            stack.callback(clients[name].kill)
            run_slice(clients[name], WARM_UP_SECONDS)
        before = {name: [cpu([pid]) for pid in system.pids] for name, system in systems.items()}
        counts = dict.fromkeys(systems, 0)
        for _ in range(round(seconds / SLICE_SECONDS)):
            for name, client in clients.items():
                # The next request for the count is itself counted.
                served = lab.served_requests() + 1
                run_slice(client, SLICE_SECONDS)
                counts[name] += lab.served_requests() - served
        costs = {name: [(cpu([pid]) - start) / counts[name] / 1000 for pid, start in zip(system.pids, before[name])]
                 for name, system in systems.items()}
        for client in clients.values():
            check_success(client)
    return costs


def run_slice(client: Process, seconds: float) -> None:
    client.send_signal(signal.SIGCONT)
    time.sleep(seconds)
    client.send_signal(signal.SIGSTOP)
    time.sleep(SETTLE_SECONDS)


def check_success(client: Process) -> None:
    client.send_signal(signal.SIGCONT)
    # wrk exits only if its main thread receives the signal.
    while client.poll() is None:
        client.send_signal(signal.SIGINT)
        time.sleep(0.1)
    output = client.communicate()[0]
    if " requests in " not in output or "Non-2xx" in output or "Socket errors" in output:
        sys.exit(f"defaults.py: some requests failed:\n{output}")


def report(workload: str, rounds: list[dict[str, list[float]]]) -> None:
    first = next(iter(rounds[0]))
    print(f"\n{workload:16} {'total':>8} {'front':>8} {'back':>8}   relative to {first}")
    for name in rounds[0]:
        total = statistics.median(sum(costs[name]) for costs in rounds)
        front, back = (statistics.median(costs[name][index] for costs in rounds) for index in (0, 1))
        ratios = sorted(sum(costs[name]) / sum(costs[first]) for costs in rounds)
        print(f"{name:16} {total:5.0f} us {front:5.0f} us {back:5.0f} us   {statistics.median(ratios):.2f} "
              f"({ratios[0]:.2f} to {ratios[-1]:.2f})", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pico", type=os.path.abspath)
    parser.add_argument("--seconds", type=float, default=5, help="the load per system, workload and round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--against", type=os.path.abspath)
    parser.add_argument("--only", help="the systems to run; the first is the baseline")
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        lab = Lab(stack, arguments.pico)
        starters: dict[str, Callable[[], System]] = {
            "nginx": lab.nginx,
            "haproxy": lambda: lab.haproxy("http/1.1"),
            "haproxy-h2": lambda: lab.haproxy("h2"),
            "pico": lambda: lab.pico(arguments.pico),
            "pico-init": lambda: lab.pico_init(arguments.pico, has_terminal=False),
            "pico-terminal": lambda: lab.pico_init(arguments.pico, has_terminal=True),
        }
        if arguments.against:
            starters["other"] = lambda: lab.pico(arguments.against)
        names = arguments.only.split(",") if arguments.only else list(starters)
        if not starters.keys() >= set(names):
            parser.error(f"--only: expected some of {','.join(starters)}")
        systems = {name: starters[name]() for name in names}
        for system in systems.values():
            lab.wait_for(system.port, 200)
        for workload in WORKLOADS:
            rounds = [measure(lab, systems, workload, arguments.seconds) for _ in range(arguments.rounds)]
            report(workload, rounds)


if __name__ == "__main__":
    main()
