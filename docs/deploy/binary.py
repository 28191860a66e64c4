"""Builds the static binary with profile-guided optimization (PGO).

An instrumented build runs under load for several seconds, and the compiler then uses the recorded
profile to lay out the hot code contiguously in a second build.
"""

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
    """Builds and strips the static binary from this source tree, and returns its path."""
    if not shutil.which("musl-gcc"):
        raise SystemExit("musl-gcc is required to build a static binary: run "
                         "`apt-get install musl-tools`, or pass an existing binary with --binary")
    if shutil.which("rustup"):
        subprocess.run(["rustup", "target", "add", TARGET], cwd=ROOT, check=True)
    folder = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / TARGET
    if not with_profile:
        binary = install(folder)
    else:
        merge = profdata()
        with tempfile.TemporaryDirectory() as name:
            scratch = pathlib.Path(name)
            # Use a fixed path: it is part of the compiler flags, and a new one would force a
            # rebuild.
            profile = folder / "pico.profdata"
            run_under_load(install(folder, f"-Cprofile-generate={folder}/counts"), scratch)
            counts = list(scratch.glob("*.profraw"))
            subprocess.run([merge, "merge", "--output", profile, *counts], check=True)
            binary = install(folder, f"-Cprofile-use={profile}")
    # Debug information makes up more than half of the binary.
    subprocess.run(["strip", binary], check=True)
    return binary


def build_simulator() -> None:
    """Builds and strips the static simulator, beside the binary of an earlier `build`."""
    folder = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / TARGET
    subprocess.run(
        ["cargo", "install", "--locked", "--path", "tests", "--target", TARGET,
         "--root", folder, "--target-dir", folder.parent, "--no-track", "--force"],
        cwd=ROOT, check=True, env={**os.environ, f"CC_{TARGET.replace('-', '_')}": "musl-gcc"})
    subprocess.run(["strip", folder / "bin/pico-sim"], check=True)


def install(folder, *flags):
    rustflags = [*os.environ.get("RUSTFLAGS", "").split(), *flags]
    compiler = f"CC_{TARGET.replace('-', '_')}"
    subprocess.run(
        ["cargo", "install", "--locked", "--path", "pico", "--profile", "dist", "--target", TARGET,
         "--features", "jemalloc",
         "--root", folder, "--target-dir", folder.parent, "--no-track", "--force"],
        cwd=ROOT, check=True, env={**os.environ, compiler: "musl-gcc",
                                   "CARGO_ENCODED_RUSTFLAGS": "\x1f".join(rustflags)})
    return folder / "bin/pico"


def profdata():
    """Returns the path of the `llvm-profdata` tool that matches the Rust compiler."""
    if shutil.which("rustup"):
        subprocess.run(["rustup", "component", "add", "llvm-tools"], cwd=ROOT, check=True)
    sysroot = subprocess.run(["rustc", "--print", "sysroot"], cwd=ROOT, check=True, text=True,
                             capture_output=True).stdout.strip()
    found = next(pathlib.Path(sysroot).glob("lib/rustlib/*/bin/llvm-profdata"), None)
    if not found:
        raise SystemExit("llvm-profdata not found: run `rustup component add llvm-tools`, "
                         "or build with --without-profile")
    return found


class Service(http.server.BaseHTTPRequestHandler):
    """A test service that accepts any request body and sends a small or a large response."""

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
        """Ignores errors, because the load generator may stop in the middle of a request."""


def run_under_load(pico, scratch):
    """Runs the training workload: sends common kinds of requests through two nodes, one of them
    with TLS, each with an agent."""
    service = Server(("127.0.0.1", 0), Service)
    threading.Thread(target=service.serve_forever, daemon=True).start()
    place = f"127.0.0.1:{service.server_port}"
    # Do not inherit the environment, which may configure other nodes or an HTTP proxy.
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
        start("server", *places, f"--state-dir={scratch}/state-{numbers[0]}", "--drain-delay=0s", *more)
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
        start("agent", "http", "plain", place, "--public", f"--connect.url=http://127.0.0.1:{plain[1]}")
        start("agent", "http", "safe", place, "--public", f"--connect.url=https://127.0.0.1:{safe[1]}",
              f"--connect.{trust}", "--connect.tunnels=1")
        for endpoint in ["safe"] + ["plain"] * 1000:
            get(plain[0], "/", endpoint)
        ask(plain[0], "plain", "--connections=1", seconds=3)
        ask(plain[0], "plain", seconds=3)
        ask(plain[0], "plain", "--http2", "--connections=1", seconds=2)
        ask(plain[0], "plain", "--http2", "--connections=4", "--streams=16")
        ask(plain[0], "plain", "--connections=4", path="large")
        ask(plain[0], "plain", "--connections=4", "--body=1MiB")
        # Exercise the links in both directions.
        ask(plain[0], "safe", "--connections=8")
        ask(safe[0], "plain", f"--{trust}", "--connections=8", scheme="https", seconds=3)
        ask(safe[0], "safe", f"--{trust}", "--connections=200", scheme="https")
        ask(safe[0], "safe", f"--{trust}", "--connections=4", scheme="https", path="large")
        # Each process writes its profile on exit. Stop the agents before their nodes.
        for process in reversed(running):
            process.terminate()
            if process.wait(PATIENCE) != 0:
                raise SystemExit(f"{process.args!r} exited with {process.returncode}")
    finally:
        for process in running:
            process.kill()
        service.shutdown()


def ports(count):
    """Returns `count` TCP ports that are currently free."""
    held = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    numbers = [one.getsockname()[1] for one in held]
    for one in held:
        one.close()
    return numbers


def get(port, path, endpoint="-"):
    """Retries a GET request, each time on a new connection, until it returns 200."""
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
    raise SystemExit(f"GET {path} on port {port} did not return 200 within {PATIENCE} s")
