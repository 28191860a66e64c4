"""An ordinary request, on both runtimes and through both libraries."""
import json
from functools import partial

from features import meters
from features.client import Request, to
from features.deployment import Node
from features.errors import Failure
from features.lab import Lab, new_address
from features.model import Feature, Job, Jobs, Metric, Sample


def requests(label: str, processes: meters.Processes, node: Node, endpoint: str, connections: int) -> Jobs:
    for name, request in (("small response", Request(headers=to(endpoint), text="hello")),
                          ("1 MiB response", Request("/large", to(endpoint)))):
        yield Job(f"{label}, {name}", meters.requests(processes, node.proxy, request, connections))


def bench(processes: meters.Processes, lab: Lab, *arguments: str) -> Sample:
    before = meters.cpu_seconds(processes)
    result = json.loads(lab.run(lab.pico, "bench", "http", "--json", "--duration=200ms", *arguments).output)
    if result["failures"]:
        raise Failure(f"pico bench: {result['statuses']} {result['errors']}")
    return {Metric.CPU: (meters.cpu_seconds(processes) - before) / result["answers"]}


def runtime(program: str, lab: Lab, connections: int) -> Jobs:
    lab.pico = lab.program(program)
    node = Node(lab)
    yield Job("start of a node", meters.since_start(node.process))
    agent = lab.start(lab.pico, "http", str(lab.service), "--name=app", "--public", "--workers=1",
                      f"--connect.url=http://{node.upstream}", ready=(node.proxy, Request(headers=to("app"))))
    yield Job("start of pico http", meters.since_start(agent))
    processes = [node.process, agent]
    yield from requests("HTTP/1", processes, node, "app", connections)
    yield Job("HTTP/2, small response", partial(bench, processes, lab, f"http://{node.proxy}", "--endpoint=app",
                                                "--http2", "--connections=1", f"--streams={connections}"))


def library(program: str, lab: Lab, connections: int) -> Jobs:
    """Compares a service that embeds its tunnel with the same service behind an agent."""
    benchmark = lab.program(program)
    node = Node(lab)
    url = f"http://{node.upstream}"
    embedded = lab.start(benchmark, url, "embedded", ready=(node.proxy, Request(headers=to("embedded"))))
    yield from requests("node and program", [node.process, embedded], node, "embedded", connections)
    address = new_address()
    service = lab.start(benchmark, str(address), ready=(address, Request()))
    agent = lab.start(lab.pico, "http", str(address), "--name=app", "--public", "--workers=1", "--quiet",
                      f"--connect.url={url}", ready=(node.proxy, Request(headers=to("app"))))
    yield from requests("node, agent and program", [node.process, agent, service], node, "app", connections)


FEATURES = [
    Feature("tokio", 8, "concurrent requests", partial(runtime, "pico")),
    Feature("async-std", 8, "concurrent requests", partial(runtime, "pico-async-std")),
    Feature("rust-library", 8, "concurrent requests", partial(library, "benchmark")),
    Feature("go-library", 8, "concurrent requests", partial(library, "benchmark-go")),
]
