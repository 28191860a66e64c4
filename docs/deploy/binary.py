"""Builds the static binary, optimised by a profile: it is built once so that it counts what runs,
runs under load for some seconds, and is built again with what was counted. What is hot is then in
one place and in one piece."""

import contextlib
import http.client
import http.server
import os
import pathlib
import platform
import shutil
import socket
import subprocess
import tempfile
import threading
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
TARGET = f"{platform.machine()}-unknown-linux-musl"
LARGE = bytes(1 << 20)
PATIENCE = 60


def build(with_profile):
    """The binary of this tree."""
    if not shutil.which("musl-gcc"):
        raise SystemExit("musl-gcc is missing, the C compiler for static binaries: "
                         "apt-get install musl-tools, or name a binary with --binary")
    if shutil.which("rustup"):
        subprocess.run(["rustup", "target", "add", TARGET], cwd=ROOT, check=True)
    folder = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / TARGET
    if not with_profile:
        binary = install(folder)
    else:
        merge = profdata()
        with tempfile.TemporaryDirectory() as scratch:
            scratch = pathlib.Path(scratch)
            # The flags hold the name of the file: another one would have all built anew each time.
            profile = folder / "pico.profdata"
            run_under_load(install(folder, f"-Cprofile-generate={folder}/counts"), scratch)
            counts = list(scratch.glob("*.profraw"))
            subprocess.run([merge, "merge", "--output", profile, *counts], check=True)
            binary = install(folder, f"-Cprofile-use={profile}")
    # What debuggers read is more than half of it.
    subprocess.run(["strip", binary], check=True)
    return binary


def install(folder, *flags):
    flags = [*os.environ.get("RUSTFLAGS", "").split(), *flags]
    compiler = f"CC_{TARGET.replace('-', '_')}"
    subprocess.run(
        ["cargo", "install", "--locked", "--path", "pico", "--target", TARGET, "--root", folder,
         "--target-dir", folder.parent, "--no-track", "--force"],
        cwd=ROOT, check=True, env={**os.environ, compiler: "musl-gcc",
                                   "CARGO_ENCODED_RUSTFLAGS": "\x1f".join(flags)})
    return folder / "bin/pico"


def profdata():
    """What merges counts, of the compiler's own version."""
    if shutil.which("rustup"):
        subprocess.run(["rustup", "component", "add", "llvm-tools"], cwd=ROOT, check=True)
    sysroot = subprocess.run(["rustc", "--print", "sysroot"], cwd=ROOT, check=True, text=True,
                             capture_output=True).stdout.strip()
    found = next(pathlib.Path(sysroot).glob("lib/rustlib/*/bin/llvm-profdata"), None)
    if not found:
        raise SystemExit("llvm-profdata is missing, which comes with `rustup component add llvm-tools`: "
                         "install it, or build with --without-profile")
    return found


class Service(http.server.BaseHTTPRequestHandler):
    """Takes any body, and answers with a short or a long one."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    wbufsize = -1

    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = LARGE if self.path == "/large" else b"hello"
        self.send_response(200)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 1024

    def handle_error(self, *_):
        """A load may end in the middle of a request."""


def run_under_load(pico, scratch):
    """Has two nodes, one of them with TLS, and an agent at each pass on requests of most kinds."""
    service = Server(("127.0.0.1", 0), Service)
    threading.Thread(target=service.serve_forever, daemon=True).start()
    place = f"127.0.0.1:{service.server_port}"
    # Nothing of what this machine's own Pico is told: it may name other nodes, or a proxy.
    environment = {"LLVM_PROFILE_FILE": f"{scratch}/%p.profraw"}
    running = []

    def start(*command):
        running.append(subprocess.Popen([pico, *command, "--log.level", "error"], env=environment,
                                        stdout=subprocess.DEVNULL))

    def ask(port, endpoint, *more, scheme="http", path="", seconds=1):
        subprocess.run([pico, "bench", "http", f"{scheme}://127.0.0.1:{port}/{path}", *more,
                        f"--endpoint={endpoint}", f"--duration={seconds}s"],
                       env={}, check=True, stdout=subprocess.DEVNULL)

    def node(numbers, *more):
        names = ("proxy", "upstream", "admin", "gossip")
        places = [f"--{name}.bind-addr=127.0.0.1:{port}" for name, port in zip(names, numbers)]
        start("server", *places, "--drain-delay=0s", *more)
        get(numbers[2], "/ready")

    subprocess.run([pico, "cert", "server", "127.0.0.1", "--dir", scratch], env={}, check=True,
                   stdout=subprocess.DEVNULL)
    shown = [f"--{port}.tls.{what}={scratch}/127.0.0.1.{file}" for port in ("proxy", "upstream")
             for what, file in (("cert", "pem"), ("key", "key"))]
    trust = f"tls.root-cas={scratch}/ca.pem"
    free = ports(8)
    plain, safe = free[:4], free[4:]
    try:
        node(plain)
        node(safe, f"--cluster.join=127.0.0.1:{plain[3]}", *shown)
        start("agent", "http", "plain", place, f"--connect.url=http://127.0.0.1:{plain[1]}")
        start("agent", "http", "safe", place, f"--connect.url=https://127.0.0.1:{safe[1]}",
              f"--connect.{trust}", "--connect.tunnels=1")
        for endpoint in ["safe"] + ["plain"] * 1000:
            get(plain[0], "/", endpoint)
        ask(plain[0], "plain", "--connections=1", seconds=3)
        ask(plain[0], "plain", seconds=3)
        ask(plain[0], "plain", "--http2", "--connections=1", seconds=2)
        ask(plain[0], "plain", "--http2", "--connections=4", "--streams=16")
        ask(plain[0], "plain", "--connections=4", path="large")
        ask(plain[0], "plain", "--connections=4", "--body=1MiB")
        # Over a link, and by a shortcut, which only the other agent opens.
        ask(plain[0], "safe", "--connections=8")
        ask(safe[0], "plain", f"--{trust}", "--connections=8", scheme="https", seconds=3)
        ask(safe[0], "safe", f"--{trust}", "--connections=200", scheme="https")
        ask(safe[0], "safe", f"--{trust}", "--connections=4", scheme="https", path="large")
        # Counts are written at the end, and agents end before their nodes.
        for process in reversed(running):
            process.terminate()
            if process.wait(PATIENCE) != 0:
                raise SystemExit(f"{process.args} ended with {process.returncode}")
    finally:
        for process in running:
            process.kill()
        service.shutdown()


def ports(count):
    """Such as nobody has now."""
    held = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    numbers = [one.getsockname()[1] for one in held]
    for one in held:
        one.close()
    return numbers


def get(port, path, endpoint="-"):
    """Asks, by a connection of its own, until the answer is 200."""
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        conn = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
        with contextlib.closing(conn), contextlib.suppress(OSError):
            conn.request("GET", path, headers={"X-Pico-Endpoint": endpoint, "Connection": "close"})
            answer = conn.getresponse()
            answer.read()
            if answer.status == 200:
                return
        time.sleep(0.05)
    raise SystemExit(f"{path} at port {port} was not answered in {PATIENCE} s")
