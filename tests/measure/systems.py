"""Starts the systems that `defaults.py` compares: Pico, and nginx and HAProxy in its place."""
import contextlib
import fcntl
import http.client
import os
import pty
import shutil
import socket
import ssl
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

from processes import PORTS

DOMAIN = "pico.localhost"
ENDPOINT = "alice-web"
HOST = f"{ENDPOINT}.{DOMAIN}"

NGINX = """{modules}
daemon off; master_process off; pid {name}.pid; error_log stderr error;
events {{ worker_connections 4096; }}
{stream}
http {{
  access_log off; keepalive_requests 1000000000; keepalive_timeout 1h;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  {servers}
}}
"""
NGINX_SERVICE = """server {{
  listen 127.0.0.1:{port}; root site; sendfile on;
  location = / {{ return 200 "hello\\n"; }}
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
  location /websocket {{
    proxy_pass {scheme}://next; proxy_set_header Connection upgrade; proxy_set_header Upgrade $http_upgrade;
  }}
}}"""
NGINX_UDP = "stream {{ server {{ listen 127.0.0.1:{port} udp; proxy_pass 127.0.0.1:{next_port}; }} }}"
HAPROXY = """global
  nbthread 1
  maxconn 1024
listen proxy
  mode {mode}
  timeout connect 1h
  timeout client 1h
  timeout server 1h
  bind 127.0.0.1:{port} {bind}
  server next 127.0.0.1:{next_port} {server}
  {options}
"""


@dataclass
class System:
    # The port that clients connect to.
    port: int
    # The processes whose CPU time counts, by role.
    pids: dict[str, int]


@dataclass
class Node:
    pid: int
    ports: dict[str, int]
    upstream_url: str


def free_port(kind: int = socket.SOCK_STREAM) -> int:
    with socket.socket(type=kind) as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


class Lab:
    """Starts the systems in a temporary directory, and stops them with `stack`.

    A method that returns a system waits until the system is ready.
    """

    def __init__(self, stack: contextlib.ExitStack, pico: str) -> None:
        self.stack = stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="pico-defaults-")))
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory), "TERM": "xterm"}
        self.run(pico, "cert", "server", DOMAIN, f"*.{DOMAIN}", "127.0.0.1")
        self.ca = self.directory / "ca.pem"
        self.certificate = self.directory / f"{DOMAIN}.pem"
        self.key = self.directory / f"{DOMAIN}.key"
        self.pem = self.write("both.pem", self.certificate.read_text() + self.key.read_text())
        self.site = self.directory / "site"
        self.site.mkdir()
        (self.site / "small").write_bytes(os.urandom(1 << 10))
        (self.site / "large").write_bytes(os.urandom(1 << 20))
        self.service = free_port()
        self.service_pid = self.start_nginx(NGINX_SERVICE.format(port=self.service))

    def write(self, name: str, text: str) -> Path:
        (self.directory / name).write_text(text)
        return self.directory / name

    def run(self, *command: str) -> str:
        done = subprocess.run(command, cwd=self.directory, env=self.environment, text=True,
                              capture_output=True, check=False)
        if done.returncode:
            sys.exit(f"{' '.join(command[:2])} failed:\n{done.stderr}")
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

    def start_nginx(self, servers: str = "", stream: str = "") -> int:
        name = f"nginx-{free_port()}"
        # Debian's build loads the stream module dynamically. Other builds include it.
        prefix = Path(shutil.which("nginx") or "nginx").resolve().parent.parent
        module = prefix / "lib/nginx/modules/ngx_stream_module.so"
        modules = f"load_module {module};" if stream and module.exists() else ""
        file = self.write(f"{name}.conf", NGINX.format(name=name, modules=modules, stream=stream, servers=servers))
        return self.start("nginx", "-e", "stderr", "-p", str(self.directory), "-c", str(file))

    def nginx(self, service: int) -> System:
        def start(port: int, scheme: str, next_port: int) -> int:
            return self.start_nginx(NGINX_PROXY.format(port=port, scheme=scheme, next_port=next_port, pem=self.pem))

        front, back = free_port(), free_port()
        pids = {"front": start(front, "https", back), "back": start(back, "http", service)}
        self.wait_for_http(front)
        return System(front, pids)

    def nginx_udp(self, service: int) -> System:
        def start(port: int, next_port: int) -> int:
            return self.start_nginx(stream=NGINX_UDP.format(port=port, next_port=next_port))

        front, back = free_port(socket.SOCK_DGRAM), free_port(socket.SOCK_DGRAM)
        pids = {"front": start(front, back), "back": start(back, service)}
        self.wait_for_udp(front)
        return System(front, pids)

    def start_haproxy(self, mode: str, port: int, next_port: int, bind: str, server: str) -> int:
        options = "http-reuse always" if mode == "http" else ""
        text = HAPROXY.format(mode=mode, port=port, next_port=next_port, bind=bind, server=server, options=options)
        return self.start("haproxy", "-db", "-f", str(self.write(f"haproxy-{port}.cfg", text)))

    def haproxy(self, protocol: str) -> System:
        front, back = free_port(), free_port()
        tls = f"ssl crt {self.pem}"
        pids = {"front": self.start_haproxy("http", front, back, tls, f"ssl verify none alpn {protocol}"),
                "back": self.start_haproxy("http", back, self.service, f"{tls} alpn {protocol}", "")}
        self.wait_for_http(front)
        return System(front, pids)

    def haproxy_forward(self) -> System:
        """HAProxy in the place of `pico forward`. Two nginx proxies replace the node and the agent."""
        next_port = self.nginx(self.service).port
        port = free_port()
        pid = self.start_haproxy("tcp", port, next_port, "", "ssl verify none")
        self.wait_for_http(port, has_tls=False)
        return System(port, {"haproxy": pid})

    def tls_flags(self, port: str) -> list[str]:
        return [f"--{port}.tls.cert={self.certificate}", f"--{port}.tls.key={self.key}"]

    def start_node(self, pico: str, *flags: str, has_tls: bool = True) -> Node:
        ports = {name: free_port() for name in PORTS}
        addresses = [f"--{name}.bind-addr=127.0.0.1:{port}" for name, port in ports.items()]
        tls = self.tls_flags("proxy") + self.tls_flags("upstream") if has_tls else []
        pid = self.start(pico, "server", *addresses, f"--state-dir=state-{ports['proxy']}", *tls, *flags)
        self.wait_for_http(ports["proxy"], status=None, has_tls=has_tls)
        return Node(pid, ports, f"{'https' if has_tls else 'http'}://127.0.0.1:{ports['upstream']}")

    def start_agent(self, pico: str, node: Node, *arguments: str) -> int:
        tls = [f"--connect.tls.root-cas={self.ca}"] if node.upstream_url.startswith("https:") else []
        return self.start(pico, *arguments, f"--name={ENDPOINT}", f"--connect.url={node.upstream_url}", *tls)

    def pico(self, pico: str, service: int | Path) -> System:
        """A node and `pico http`, for the port of a service or for a folder."""
        node = self.start_node(pico)
        target = str(service) if isinstance(service, Path) else f"127.0.0.1:{service}"
        agent = self.start_agent(pico, node, "http", target, "--public")
        self.wait_for_http(node.ports["proxy"])
        return System(node.ports["proxy"], {"node": node.pid, "agent": agent})

    def pico_folder(self, pico: str) -> System:
        system = self.pico(pico, self.site)
        return System(system.port, {"agent": system.pids["agent"]})

    def agent_and_nginx(self, pico: str) -> System:
        system = self.pico(pico, self.service)
        return System(system.port, {"agent": system.pids["agent"], "nginx": self.service_pid})

    def pico_udp(self, pico: str, service: int, has_tls: bool) -> System:
        port = free_port(socket.SOCK_DGRAM)
        node = self.start_node(pico, f"--proxy.udp=bind-addr=127.0.0.1:{port},endpoint={ENDPOINT}", has_tls=has_tls)
        agent = self.start_agent(pico, node, "udp", f"127.0.0.1:{service}")
        self.wait_for_udp(port)
        return System(port, {"node": node.pid, "agent": agent})

    def pico_forward(self, pico: str) -> System:
        rules = self.write("endpoints.yaml", f"- endpoint: {ENDPOINT}\n  access: public\n")
        node = self.start_node(pico, f"--proxy.endpoints-file={rules}")
        self.start_agent(pico, node, "tcp", f"127.0.0.1:{self.service}")
        port = free_port()
        pid = self.start(pico, "forward", ENDPOINT, f"127.0.0.1:{port}",
                         f"--url=https://127.0.0.1:{node.ports['proxy']}", f"--tls.root-cas={self.ca}")
        self.wait_for_http(port, has_tls=False)
        return System(port, {"forward": pid})

    def pico_init(self, pico: str, has_terminal: bool) -> System:
        ports = {name: free_port() for name in (*PORTS, "acme.dns")}
        addresses = [f"--{name}.bind-addr=127.0.0.1:{port}" for name, port in ports.items()]
        addresses.append(f"--proxy.redirect-addr=127.0.0.1:{free_port()}")
        name = f"server-{ports['proxy']}"
        # The certificate file covers all names, so the node needs no CA. This one does not exist.
        self.run(pico, "init", DOMAIN, "--accept-terms", "--address=127.0.0.1",
                 "--web-server=none", f"--dir={name}", f"--acme.directory=https://127.0.0.1:{free_port()}",
                 *addresses)
        config = f"--config={name}/pico.yaml"
        node = self.start(pico, "server", config, *self.tls_flags("proxy"))
        self.wait_for_http(ports["proxy"], status=None)
        url = f"--url=https://127.0.0.1:{ports['proxy']}"
        invite = self.run(pico, "invite", "alice", config, url, f"--root-cas={self.ca}").strip()
        self.run(pico, "login", invite, f"--profile={name}")
        agent = self.start(pico, "http", f"127.0.0.1:{self.service}", "--name=web", "--public",
                           f"--profile={name}", terminal=open_terminal() if has_terminal else None)
        self.wait_for_http(ports["proxy"])
        return System(ports["proxy"], {"node": node, "agent": agent})

    def wait_for_http(self, port: int, status: int | None = 200, has_tls: bool = True) -> None:
        """Waits until the port responds, and with `status` if one is given."""
        context = ssl.create_default_context(cafile=self.ca)

        def responds() -> bool:
            connection = (http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=5) if has_tls
                          else http.client.HTTPConnection("127.0.0.1", port, timeout=5))
            with contextlib.closing(connection):
                connection.request("GET", "/small", headers={"Host": HOST})
                return status in (None, connection.getresponse().status)

        self.wait_for(port, responds)

    def wait_for_udp(self, port: int) -> None:
        def echoes() -> bool:
            with socket.socket(type=socket.SOCK_DGRAM) as client:
                client.settimeout(0.5)
                client.sendto(b"?", ("127.0.0.1", port))
                return client.recv(1) == b"?"

        self.wait_for(port, echoes)

    def wait_for(self, port: int, is_ready: Callable[[], bool]) -> None:
        deadline = time.monotonic() + 30
        while time.monotonic() < deadline:
            with contextlib.suppress(OSError):
                if is_ready():
                    return
            time.sleep(0.1)
        log = (self.directory / "output.log").read_text()
        sys.exit(f"port {port} is not ready:\n{log[-4000:]}")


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
