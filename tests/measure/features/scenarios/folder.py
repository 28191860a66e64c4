"""A folder that an agent serves."""
from pathlib import Path

from features import meters
from features.client import Request, open_stream, to
from features.deployment import Agent, Node, listener
from features.lab import Lab
from features.model import LINEAR, Feature, Job, Jobs, Metric

SMALL_FILE = Request("/index.html", to("site"), text="hello")
LARGE_FILE = Request("/large.bin", to("site"))
MEMORY_LIMIT_MIB = 64
# What the agent needs beside its buffers, which are all that `memory-limit` bounds.
OVERHEAD_MIB = 36


def create_site(lab: Lab, large_file_bytes: int = 0) -> Path:
    site = lab.directory / "site"
    site.mkdir()
    (site / "index.html").write_text("hello".ljust(1024))
    with (site / "large.bin").open("wb") as file:
        file.truncate(large_file_bytes)
    return site


def files(lab: Lab, count: int) -> Jobs:
    site = create_site(lab)
    (site / "files").mkdir()
    for number in range(count):
        (site / "files" / f"{number}.txt").write_text("hello".ljust(1024))
    node = Node(lab)
    agent = Agent(node, [listener("site", str(site)), listener("spa", str(site), {"spa": True})])
    processes = [node.process, agent.process]
    file = Request("/files/0.txt", to("site"), text="hello")
    yield Job("file of 1 KiB", meters.requests(processes, node.proxy, file))
    yield Job("file of 1 KiB, 32 connections", meters.requests(processes, node.proxy, file, 32))
    yield Job("missing file", meters.requests(processes, node.proxy, Request("/files/none", to("site"), status=404)))
    yield Job("page of a single-page app",
              meters.requests(processes, node.proxy, Request("/settings", to("spa"), text="hello")))
    yield Job("listing", meters.requests(processes, node.proxy, Request("/files/", to("site"), text="0.txt")), LINEAR)


def large_file(lab: Lab, mebibytes: int) -> Jobs:
    node = Node(lab)
    agent = Agent(node, [listener("site", str(create_site(lab, mebibytes << 20)))])
    processes = [node.process, agent.process]
    yield Job("download", meters.requests(processes, node.proxy, LARGE_FILE), LINEAR)
    last_bytes = Request(LARGE_FILE.path, to("site") | {"Range": "bytes=-1024"}, status=206)
    yield Job("range of 1 KiB", meters.requests(processes, node.proxy, last_bytes))


def paused_downloads(lab: Lab, count: int) -> Jobs:
    node = Node(lab)
    agent = Agent(node, [listener("site", str(create_site(lab, 1 << 30)))], f"--memory-limit={MEMORY_LIMIT_MIB}MiB")
    processes = [node.process, agent.process]

    def pause() -> None:
        for _ in range(count):
            lab.stack.enter_context(open_stream(node.proxy, LARGE_FILE))

    yield Job("start of a download", meters.once(processes, pause, count))
    yield Job("file for a new visitor", meters.requests(processes, node.proxy, SMALL_FILE))
    yield Job(f"agent with a memory limit of {MEMORY_LIMIT_MIB} MiB", meters.peak_memory(agent.process), LINEAR,
              {Metric.MEMORY: (MEMORY_LIMIT_MIB + OVERHEAD_MIB) << 20})


FEATURES = [
    Feature("folder", 1_000, "files", files),
    Feature("large-file", 5, "MiB", large_file),
    Feature("paused-downloads", 100, "downloads", paused_downloads),
]
