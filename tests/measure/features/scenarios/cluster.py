"""Requests, changes and queries that involve other nodes."""
import itertools
import json
from functools import partial

from features import meters
from features.client import Request, to
from features.deployment import Agent, Node, listener
from features.errors import Failure, retry
from features.lab import Lab
from features.model import LINEAR, Feature, Job, Jobs


def cluster(lab: Lab, count: int) -> Jobs:
    owner = Node(lab)
    others = [Node(lab, f"--cluster.join={owner.gossip}") for _ in range(count - 1)]
    entry = others[-1]
    agent = Agent(owner, [listener("app", lab.service)])
    request = Request(headers=to("app"))
    entry.wait_for(request)
    numbers = itertools.count()

    def change() -> None:
        response = json.loads(entry.call("PUT", f"/rules/new-{next(numbers)}", {"methods": "GET"}, 201))
        if "nodes_unreachable" in response.get("warning_codes", []):
            raise Failure(f"not all nodes have confirmed the change: {response['warnings']}")

    retry(change)
    nodes = [node.process for node in (owner, *others)]
    meters.wait_until_idle(nodes)
    yield Job("request through another node",
              meters.requests([entry.process, owner.process, agent.process], entry.proxy, request))
    yield Job("PUT /rules/N, on all nodes together", meters.repeated(nodes, change), LINEAR)
    yield Job("pico status, on all nodes together", meters.repeated(nodes, partial(entry.command, "status")), LINEAR)


FEATURES = [Feature("cluster", 2, "nodes", cluster, is_scalable=False)]
