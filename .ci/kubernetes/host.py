"""Processes and network namespaces on the machine that plays the Kubernetes node."""

import contextlib
import http.client
import os
import pathlib
import subprocess
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
Argument = str | pathlib.Path

PICO = pathlib.Path(os.environ["PICO_BIN"])
DEPLOY = pathlib.Path(__file__).resolve().parents[2] / "docs/deploy"
CHART = DEPLOY / "kubernetes/pico"
# The node's address, and the gateway of all other namespaces.
NODE = "10.244.0.1"


def run(*command: Argument, stdin: str = "") -> str:
    """Runs a command that must succeed, and returns its standard output."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise CommandError(f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}")
    return done.stdout


class CommandError(Exception):
    """A command exited with a failure."""


def start(name: str, *command: Argument) -> subprocess.Popen[bytes]:
    """Starts a process that logs to NAME.log. It exits at the latest with the PID namespace."""
    with open(f"{name}.log", "ab") as log:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def until(what: str, condition: Callable[[], T | None], seconds: float = 120) -> T:
    """Polls a condition until it returns a true value. Failed commands and requests are retried."""
    deadline = time.monotonic() + seconds
    last: object = None
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except (OSError, http.client.HTTPException, CommandError) as error:
            last = error
        time.sleep(0.2)
    raise AssertionError(f"timed out waiting for {what}; last error: {last}")


def is_ok(address: str, port: int, path: str) -> bool:
    """Returns whether a GET request gets the status 200."""
    connection = http.client.HTTPConnection(address, port, timeout=3)
    with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
        connection.request("GET", path)
        return connection.getresponse().status == 200
    return False


class Network:
    """A network namespace with one address, whose packets the node routes."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.name = "v" + address
        # The prefix of a command that runs in this namespace.
        self.enter = ["nsenter", f"--net=/run/netns/{self.name}"]
        run(
            "ip",
            "-batch",
            "-",
            stdin=f"""netns add {self.name}
            link add {self.name} up type veth peer name eth0 netns {self.name}
            route add {address} dev {self.name}\n""",
        )
        run(
            *self.enter,
            "ip",
            "-batch",
            "-",
            stdin=f"""link set lo up
            link set eth0 up
            address add {address} dev eth0
            route add default via {NODE} dev eth0 onlink\n""",
        )

    def delete(self) -> None:
        run("ip", "-batch", "-", stdin=f"link delete {self.name}\nnetns delete {self.name}\n")
