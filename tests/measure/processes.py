"""Starts the processes of a benchmark, and reads their CPU time and memory."""
import contextlib
import json
import subprocess
import tempfile
import time
from collections.abc import Iterable

Process = subprocess.Popen[str]

PORTS = ("proxy", "upstream", "admin", "gossip")


def start(stack: contextlib.ExitStack, *command: str, stdout: int | None = None,
          stderr: int | None = None) -> Process:
    process = stack.enter_context(subprocess.Popen(command, text=True, stdout=stdout, stderr=stderr))
    stack.callback(process.kill)
    return process


def start_node(stack: contextlib.ExitStack, pico: str, *flags: str) -> tuple[Process, dict[str, str]]:
    """Starts a node on free ports. Returns the node, and the addresses of its ports by name."""
    ports = [f"--{port}.bind-addr=127.0.0.1:0" for port in PORTS]
    # Without a state directory, the node would be a trial server.
    state = stack.enter_context(tempfile.TemporaryDirectory())
    node = start(stack, pico, "server", *ports, *flags, f"--state-dir={state}", "--workers=1",
                 "--log.format=json", "--log.level=warn,process=info", stderr=subprocess.PIPE)
    assert node.stderr
    addresses: dict[str, str] = {}
    while not addresses.keys() >= set(PORTS):
        line = json.loads(node.stderr.readline())
        if line["message"] == "listening":
            addresses[line["port"]] = line["address"]
    return node, addresses


def cpu(pids: Iterable[int]) -> int:
    """Returns the CPU time of the processes in nanoseconds, including that of threads that have exited."""
    # Python lacks `clock_getcpuclockid`. This is the clock ID that it returns on Linux.
    return sum(time.clock_gettime_ns((~pid << 3) | 2) for pid in pids)


def memory(pid: int, field: str = "VmRSS") -> int:
    """Returns the resident memory of a process, or with `VmHWM` its peak, in KiB. It is 0 after the exit."""
    with open(f"/proc/{pid}/status") as file:
        return next((int(line.split()[1]) for line in file if line.startswith(field)), 0)
