#!/usr/bin/env python3
"""Runs an SSH shell, scp and pgbench through a rolling restart of three nodes and a `kill -9`.

    tests/measure/sessions.py target/release/pico [--megabytes 1000]

Requires Linux, and HAProxy, OpenSSH and PostgreSQL in PATH. Everything listens on loopback. The copy
passes a gate that opens a little further for each fault, so that it cannot end before the last one.
The exit status is 0 only if no program notices an error and the copy has the right checksum.
"""

import argparse
import contextlib
import getpass
import hashlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

HOST = "127.0.0.1"
NODES = range(3)
# Each node is killed in turn, because any of them may carry the connections.
FAULTS = [(how, node) for how in (signal.SIGTERM, signal.SIGKILL) for node in NODES]
PATIENCE = 120
# As root, sshd needs an empty directory, which it gets in a private mount namespace.
SSHD_AS_ROOT = ('mount -t tmpfs none /var && mount -t tmpfs none /run && '
                'mkdir /var/empty /run/sshd && exec "$@"')


def until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting for {what}")
        time.sleep(0.05)


def tool(name: str) -> str:
    return shutil.which(name) or sys.exit(f"{name} is not in PATH")


def checksum(path: Path) -> str:
    digest = hashlib.sha256()
    with path.open("rb") as file:
        while chunk := file.read(1 << 20):
            digest.update(chunk)
    return digest.hexdigest()


class Gate:
    """Relays one connection, and passes only `allowed` bytes from its client."""

    def __init__(self, target: int) -> None:
        self.listener = socket.create_server((HOST, 0))
        self.port: int = self.listener.getsockname()[1]
        self.allowed = self.passed = 0
        threading.Thread(target=self.serve, args=[target], daemon=True).start()

    def serve(self, target: int) -> None:
        client, server = self.listener.accept()[0], socket.create_connection((HOST, target))
        threading.Thread(target=self.copy, args=[server, client, False], daemon=True).start()
        self.copy(client, server, True)

    def copy(self, source: socket.socket, sink: socket.socket, is_gated: bool) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                if is_gated:
                    until("the gate", lambda: self.passed < self.allowed)
                    self.passed += len(data)
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_WR)

    def open(self, count: int) -> None:
        """Allows `count` more bytes, and returns while they are flowing."""
        self.allowed += count
        until("the copy to continue", lambda: self.passed > self.allowed - count * 3 // 4)


class Rig:
    """The processes, their ports and their logs."""

    def __init__(self, pico: str, folder: Path) -> None:
        self.pico, self.folder = pico, folder
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.reserved: dict[str, socket.socket] = {}

    def port(self, name: str) -> int:
        """Returns a port that stays reserved while its process restarts."""
        if name not in self.reserved:
            self.reserved[name] = socket.socket()
            self.reserved[name].setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            self.reserved[name].bind((HOST, 0))
        return int(self.reserved[name].getsockname()[1])

    def address(self, name: str) -> str:
        return f"{HOST}:{self.port(name)}"

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text()

    def start(self, name: str, *command: object, ready: str = "",
              user: str | None = None) -> subprocess.Popen[bytes]:
        with (self.folder / f"{name}.log").open("w") as log:
            self.processes[name] = subprocess.Popen(
                [str(word) for word in command], stdin=subprocess.PIPE, stdout=log, stderr=log,
                cwd=self.folder, user=user,
                env={"PATH": os.environ["PATH"], "HOME": str(self.folder)})
        until(f"{name} to start", lambda: ready in self.log(name))
        return self.processes[name]

    def finish(self, name: str) -> None:
        if self.processes[name].wait(10 * PATIENCE) != 0:
            sys.exit(f"{name} failed:\n{self.log(name)}")

    def run(self, name: str, *arguments: object, user: str | None = None) -> None:
        self.start(name, tool(name), *arguments, user=user)
        self.finish(name)

    def stop(self) -> None:
        for name, process in reversed(self.processes.items()):
            process.send_signal(signal.SIGQUIT if name == "postgres" else signal.SIGKILL)
            process.wait()

    def start_node(self, node: int) -> None:
        ports = [f"--{port}.bind-addr={self.address(f'{port}-{node}')}"
                 for port in ("proxy", "upstream", "admin", "gossip")]
        seeds = [f"--cluster.join={self.address(f'gossip-{other}')}" for other in NODES]
        self.start(f"node-{node}", self.pico, "server", f"--cluster.node-id=node-{node}",
                   *ports, *seeds, "--proxy.endpoints-file=endpoints.yaml", ready="listening")

    def start_cluster(self) -> None:
        rules = [f"- {{ endpoint: {name}, access: public }}\n" for name in ("ssh", "db")]
        (self.folder / "endpoints.yaml").write_text("".join(rules))
        for node in NODES:
            self.start_node(node)
        lines = ["global", "maxconn 200", "defaults", "mode tcp", "option redispatch 1",
                 "timeout connect 1s", "timeout client 1m", "timeout server 1m"]
        for port in ("proxy", "upstream"):
            lines += [f"listen {port}", f"bind {self.address(port)}", "balance roundrobin"]
            lines += [f"server {node} {self.address(f'{port}-{node}')}" for node in NODES]
        (self.folder / "haproxy.cfg").write_text("\n".join(lines) + "\n")
        self.start("haproxy", tool("haproxy"), "-db", "-f", "haproxy.cfg")
        for name in ("ssh", "db"):
            self.start(f"agent-{name}", self.pico, "agent", "tcp", name, self.address(name),
                       f"--connect.url=http://{self.address('upstream')}", ready=" online ")
            self.start(f"forward-{name}", self.pico, "forward", name, self.address(f"to-{name}"),
                       f"--url=http://{self.address('proxy')}", ready="forwarding")
        # Let gossip reach all nodes, because a new connection is not retried.
        time.sleep(3)

    def start_services(self) -> None:
        is_root = os.getuid() == 0
        for key in ("host", "user"):
            self.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
        options = [f"ListenAddress {self.address('ssh')}", f"HostKey {self.folder}/host",
                   f"AuthorizedKeysFile {self.folder}/user.pub", "StrictModes no", "PidFile none",
                   "AuthenticationMethods publickey", "Subsystem sftp internal-sftp"]
        (self.folder / "sshd_config").write_text("\n".join(options) + "\n")
        prefix = ["unshare", "-m", "sh", "-c", SSHD_AS_ROOT, "-"] if is_root else []
        self.start("sshd", *prefix, tool("sshd"), "-De", "-f", self.folder / "sshd_config",
                   ready="listening")
        user = "nobody" if is_root else None
        (self.folder / "db").mkdir()
        if user:
            self.folder.chmod(0o711)
            shutil.chown(self.folder / "db", user)
        self.run("initdb", "--no-sync", "-U", "postgres", "-A", "trust", "db", user=user)
        self.start("postgres", tool("postgres"), "-D", "db", "-F", "-h", HOST, "-k", "",
                   "-p", self.port("db"), ready="ready to accept", user=user)


def measure(rig: Rig, megabytes: int) -> None:
    rig.start_services()
    rig.start_cluster()
    with (rig.folder / "original").open("wb") as file:
        file.writelines(os.urandom(1_000_000) for _ in range(megabytes))
    ssh = ["-F", "/dev/null", "-i", "user", "-oStrictHostKeyChecking=no", "-oLogLevel=ERROR",
           "-oUserKnownHostsFile=/dev/null", "-oBatchMode=yes", f"-oUser={getpass.getuser()}"]
    proxy = f"-oProxyCommand={rig.pico} forward ssh --stdio --url http://{rig.address('proxy')}"
    shell = rig.start("shell", tool("ssh"), *ssh, proxy, "-tt", HOST, "sh")
    database = ["-h", HOST, "-p", str(rig.port("to-db")), "-U", "postgres", "postgres"]
    rig.run("pgbench", "-i", *database)
    pgbench = rig.start("pgbench", tool("pgbench"), "-c4", "-R50", "-T86400", "-P1", *database,
                        ready="progress")
    gate = Gate(rig.port("to-ssh"))
    rig.start("scp", tool("scp"), *ssh, "-P", gate.port, "original", f"{HOST}:{rig.folder}/copy")

    def enter(line: str, expected: str) -> None:
        assert shell.stdin
        os.write(shell.stdin.fileno(), f"{line}\n".encode())
        until("the shell to answer", lambda: expected in rig.log("shell"))

    enter("n=0; echo count-$n", "count-0")
    for count, (how, node) in enumerate(FAULTS, 1):
        gate.open(megabytes * 1_000_000 // (len(FAULTS) + 1))
        began = time.monotonic()
        rig.processes[f"node-{node}"].send_signal(how)
        rig.processes[f"node-{node}"].wait()
        ended = time.monotonic()
        enter("n=$((n + 1)); echo count-$n", f"count-{count}")
        print(f"{how.name}: node {node} exited after {ended - began:.1f} s, and the shell answered "
              f"{time.monotonic() - ended:.1f} s later, at {gate.passed / 1e6:.0f} MB", flush=True)
        rig.start_node(node)
        time.sleep(2)
    gate.allowed = sys.maxsize
    rig.finish("scp")
    if checksum(rig.folder / "copy") != checksum(rig.folder / "original"):
        sys.exit("the copy differs from the original")
    enter("exit", "")
    rig.finish("shell")
    # pgbench takes this signal for the end of its duration.
    pgbench.send_signal(signal.SIGALRM)
    rig.finish("pgbench")
    print(*(line for line in rig.log("pgbench").splitlines() if "transactions" in line), sep="\n")
    for name in ("ssh", "db"):
        print(f"{name}: resumed {rig.log(f'forward-{name}').count('connection resumed')} times")
    print(f"no errors; the copy of {megabytes} MB has the right checksum")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pico", type=Path)
    parser.add_argument("--megabytes", type=int, default=1000, help="the size of the copy")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        rig = Rig(str(arguments.pico.resolve()), Path(folder))
        try:
            measure(rig, arguments.megabytes)
        except SystemExit:
            for name in rig.processes:
                print(f"--- {name}", *rig.log(name).splitlines()[-5:], sep="\n", file=sys.stderr)
            raise
        finally:
            rig.stop()


if __name__ == "__main__":
    main()
