"""The ways to measure an operation."""
import concurrent.futures
import contextlib
import time
from collections.abc import Callable, Sequence

from processes import Process, cpu, memory

from features.client import Address, Client, Request
from features.deployment import Node
from features.errors import TIMEOUT_SECONDS, Failure
from features.lab import Completed, Lab
from features.model import Measurement, Metric, Sample

Processes = Sequence[Process]
# If an operation returns a completed command, the CPU time of that command counts too.
Operation = Callable[[], object]

# How long one round repeats a short operation. A round is longer if it would have too few units of
# work to outweigh the background work of the processes, as on a busy machine.
ROUND_SECONDS = 0.1
LONG_ROUND_SECONDS = 0.3
ROUND_UNITS = 100
# Processes are idle once they use less than a tenth of a core for this long.
IDLE_SECONDS = 0.02


def cpu_seconds(processes: Processes) -> float:
    return cpu(process.pid for process in processes) / 1e9


def peak_memory(*processes: Process) -> Sample:
    return {Metric.MEMORY: sum(memory(process.pid, "VmHWM") for process in processes) * 1024}


def since_start(process: Process) -> Sample:
    """Measures everything that a process has done."""
    wait_until_idle([process])
    return {Metric.CPU: cpu_seconds([process]), **peak_memory(process)}


def once(processes: Processes, operation: Operation, count: int = 1) -> Sample:
    """Measures `count` units of work, including what the processes do after their response."""
    before = cpu_seconds(processes)
    result = operation()
    wait_until_idle(processes)
    own = result.cpu_seconds if isinstance(result, Completed) else 0
    return {Metric.CPU: (cpu_seconds(processes) - before + own) / count}


def repeated(processes: Processes, operation: Operation, count: int = 1) -> Measurement:
    """Measures an operation that is too short to measure once, and does `count` units of work."""
    def measure() -> Sample:
        # The first call opens the connections.
        operation()
        before = cpu_seconds(processes)
        began = time.monotonic()
        calls = 0
        while time.monotonic() - began < (ROUND_SECONDS if calls * count >= ROUND_UNITS else LONG_ROUND_SECONDS):
            operation()
            calls += 1
        return {Metric.CPU: (cpu_seconds(processes) - before) / calls / count}

    return measure


def requests(processes: Processes, address: Address, request: Request, connections: int = 1) -> Measurement:
    """Measures one request, with as many in flight as there are connections."""
    def measure() -> Sample:
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(Client(address, request.source)) for _ in range(connections)]
            return repeated(processes, lambda: send_together(clients, request), connections)()

    return measure


def send_together(clients: list[Client], request: Request) -> None:
    for client in clients:
        client.begin(request)
    for client in clients:
        client.finish(request)


def command(lab: Lab, *arguments: str) -> Measurement:
    """Measures a command that needs no other process."""
    return lambda: usage(lab.run(*arguments))


def usage(completed: Completed) -> Sample:
    return {Metric.CPU: completed.cpu_seconds, Metric.MEMORY: completed.peak_bytes}


def beside_requests(node: Node, bystander: Request, operation: Operation) -> Measurement:
    """Measures a change or query, and then repeats it to find how long it holds up `bystander`."""
    def measure() -> Sample:
        began = time.monotonic()
        sample = once([node.process], operation)
        return {**sample, Metric.HELD_UP: longest_delay(node, bystander, operation, time.monotonic() - began)}

    return measure


def once_beside_requests(node: Node, bystander: Request, operation: Operation) -> Sample:
    """Measures a change that cannot be repeated. Its CPU time includes the requests of `bystander`."""
    before = cpu_seconds([node.process])
    delay = longest_delay(node, bystander, operation, IDLE_SECONDS)
    return {Metric.CPU: cpu_seconds([node.process]) - before, Metric.HELD_UP: delay}


def longest_delay(node: Node, bystander: Request, operation: Operation, min_seconds: float) -> float:
    """Sends one request after another, until the operation has ended and `min_seconds` have passed."""
    with Client(node.proxy) as client, concurrent.futures.ThreadPoolExecutor(1) as pool:
        client.send(bystander)
        deadline = time.monotonic() + min_seconds
        running = pool.submit(operation)
        longest = 0.0
        while not running.done() or time.monotonic() < deadline:
            began = time.monotonic()
            before = cpu_seconds([node.process])
            client.send(bystander)
            # The elapsed time includes other programs of a busy machine, and the CPU time includes
            # threads that hold up nothing. Both are upper bounds.
            longest = max(longest, min(time.monotonic() - began, cpu_seconds([node.process]) - before))
            time.sleep(0.001)
        running.result()
    return longest


def wait_until_idle(processes: Processes) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        before = cpu_seconds(processes)
        time.sleep(IDLE_SECONDS)
        if cpu_seconds(processes) - before < IDLE_SECONDS / 10:
            return
    raise Failure("a process does not become idle")
