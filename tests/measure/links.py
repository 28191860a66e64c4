"""Network namespaces, connected by emulated links.

This needs root, and Debian's `vde-switch` and `vde-wirefilter`. No traffic leaves the namespaces, and
they are removed when the process exits.
"""
import contextlib
import ctypes
import dataclasses
import os
import subprocess
import tempfile
import time
from pathlib import Path

LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_NEWNET = 0x40000000


def succeed(result: int) -> None:
    if result:
        raise OSError(ctypes.get_errno(), "network namespaces require root")


def sh(line: str) -> None:
    subprocess.run(line.split(), check=True)


class Namespace:
    """A new network namespace. Sockets and processes created in its `with` block belong to it."""

    def __init__(self) -> None:
        self.home = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        succeed(LIBC.unshare(CLONE_NEWNET))
        self.here = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        sh("ip link set lo up")
        succeed(LIBC.setns(self.home, CLONE_NEWNET))

    def __enter__(self) -> None:
        succeed(LIBC.setns(self.here, CLONE_NEWNET))

    def __exit__(self, *_: object) -> None:
        succeed(LIBC.setns(self.home, CLONE_NEWNET))


@dataclasses.dataclass(frozen=True)
class Wire:
    round_trip_ms: float
    mbit: float
    queue_seconds: float = 0.05


def connect(stack: contextlib.ExitStack, device: str, ends: dict[str, Namespace], wire: Wire) -> None:
    """Connects two namespaces. The keys of `ends` are their addresses, in one /24 network."""

    def start(*command: str) -> None:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL,
                                   stderr=subprocess.DEVNULL)
        stack.callback(process.wait)
        stack.callback(process.kill)

    first, second = ends.values()
    switch = stack.enter_context(tempfile.TemporaryDirectory()) + "/switch"
    with first:
        start("vde_switch", "--hub", "--tap", device, "--sock", switch)
    while not Path(switch, "ctl").exists():
        time.sleep(0.01)
    rate = wire.mbit * 1e6 / 8
    capacity = rate * (wire.round_trip_ms / 2000 + wire.queue_seconds)
    with second:
        start("wirefilter", "-v", f"{switch}:tap://{device}", "-d", str(wire.round_trip_ms / 2),
              "-b", str(int(rate)), "-c", str(int(capacity)))
    for address, side in ends.items():
        with side:
            while f"{device}:" not in Path("/proc/thread-self/net/dev").read_text():
                time.sleep(0.01)
            sh(f"ip addr add {address}/24 dev {device}")
            sh(f"ip link set {device} up")
