"""Changes, queries and backups, through the API and the commands."""
import concurrent.futures
import itertools
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from processes import memory

from features import inputs, meters
from features.client import Client, Request, bearer, send, to
from features.deployment import Agent, Keys, Node, listener, start_bystander, stop
from features.errors import retry
from features.lab import Completed, Lab, new_address
from features.model import CONSTANT, LINEAR, Feature, Job, Jobs, Metric, Sample

# The paths of the API, and how their cost may grow. The metrics include those of each endpoint.
QUERIES = {
    "/metrics": LINEAR,
    "/status/problems": LINEAR,
    "/status/traffic": LINEAR,
    "/status/traffic/endpoints": LINEAR,
    "/status/traffic/endpoints/big-0": LINEAR,
    "/status/cluster": LINEAR,
    "/status/nodes": CONSTANT,
    "/status/endpoints": LINEAR,
    "/status/endpoints/big-0": CONSTANT,
    "/status/tunnels": LINEAR,
    "/status/agents": LINEAR,
    "/status/offline": LINEAR,
    "/status/history/big-0": CONSTANT,
    "/status/clients": LINEAR,
    "/status/failures": CONSTANT,
    "/status/access?url=big-0": CONSTANT,
    "/status/audit": CONSTANT,
    "/tenants": CONSTANT,
    "/rules": CONSTANT,
    "/domains": CONSTANT,
    "/usage": LINEAR,
}


class Call(NamedTuple):
    """A request to the API. In the path and the body, `{n}` is a number that differs each time."""

    method: str
    path: str
    body: Keys | None = None
    status: int = 200

    def request(self, node: Node, number: int) -> Request:
        request = node.request(self.method, self.path.format(n=number), self.body, self.status)
        return replace(request, body=request.body and request.body.replace(b"{n}", b"%d" % number))


NEW_TENANT = Call("PUT", "/tenants/customer{n}", {}, 201)
NEW_CREDENTIAL = Call("POST", "/tenants/customer{n}/credentials", {}, 201)
TENANT_LIFE = [Call("PUT", "/tenants/new{n}", {}, 201), Call("PATCH", "/tenants/new{n}", {"suspended": True}),
               Call("DELETE", "/tenants/new{n}?confirm=true")]
BAN = {"deny-networks": "192.0.2.{n}"}

# The calls of each change, and how their cost may grow.
CHANGES = {
    "PUT, PATCH and DELETE of a tenant": (TENANT_LIFE, CONSTANT),
    "POST of a credential": ([Call("POST", "/tenants/customer0/credentials", {}, 201)], CONSTANT),
    "PUT and DELETE of a rule": ([Call("PUT", "/rules/new-{n}", {"networks": "10.0.0.0/8"}, 201),
                                  Call("DELETE", "/rules/new-{n}?confirm=true")], CONSTANT),
    "PATCH of one endpoint's rule": ([Call("PATCH", "/rules/big-0?confirm=true", BAN)], CONSTANT),
    "PATCH of the rule for all endpoints": ([Call("PATCH", "/rules/big-*?confirm=true", BAN)], LINEAR),
    "PUT and DELETE of a domain": ([Call("PUT", "/domains/new{n}.example", {"endpoint": "big-0"}, 201),
                                    Call("DELETE", "/domains/new{n}.example?confirm=true")], CONSTANT),
    "POST of a revocation": ([Call("POST", "/revocations?subject=new{n}&confirm=true")], CONSTANT),
}

COMMANDS = {
    "status": LINEAR,
    "status top": LINEAR,
    "status endpoints": LINEAR,
    "status agents": LINEAR,
    "status tunnels": LINEAR,
    "status history": LINEAR,
    "status clients": LINEAR,
    "status audit": CONSTANT,
    "status certificates": CONSTANT,
    "explain big-0": CONSTANT,
    "usage": LINEAR,
    "tenant list": LINEAR,
    "rule list": LINEAR,
    "domain list": LINEAR,
    "tenant create other{n}": CONSTANT,
    "credential create customer0": CONSTANT,
    "domain add other{n}.example big-0": CONSTANT,
    "rule set big-0 --deny-networks 192.0.2.{n} --yes": CONSTANT,
    "rule set big-* --deny-networks 192.0.2.{n} --yes": LINEAR,
    "rule set big-* --networks {networks},127.0.0.1,192.0.2.{n} --yes": LINEAR,
    "revoke subject other{n} --yes": CONSTANT,
    "disconnect big-{n}": CONSTANT,
}

# About as many networks as a managed rule can hold.
NETWORKS = ",".join(inputs.addresses(900))
# Concurrent changes share a write to the disk.
CONNECTIONS = 16


def create(node: Node, call: Call, numbers: Sequence[int]) -> Sample:
    """Makes a call for each number, and measures one call."""
    def send_share(first: int) -> None:
        with Client(node.admin) as client:
            for number in numbers[first::CONNECTIONS]:
                client.send(call.request(node, number))

    with concurrent.futures.ThreadPoolExecutor(CONNECTIONS) as pool:
        return meters.once([node.process], lambda: list(pool.map(send_share, range(CONNECTIONS))), len(numbers))


def visit_domains(node: Node, count: int) -> None:
    with Client(node.proxy) as client:
        for number in range(count):
            client.send(Request(headers={"Host": f"site{number}.example"}))


def change(node: Node, calls: list[Call], numbers: Iterator[int]) -> None:
    number = next(numbers)
    for call in calls:
        send(node.admin, call.request(node, number))


def run(node: Node, line: str, numbers: Iterator[int]) -> Completed:
    return node.command(*line.format(n=next(numbers), networks=NETWORKS).split())


def copies(node: Node, bystander: Request) -> Jobs:
    lab = node.lab
    file = str(lab.directory / "pico.backup")
    yield Job("pico backup", meters.beside_requests(node, bystander, partial(node.command, "backup", file)), LINEAR)
    yield Job("pico restore --check", meters.command(lab, lab.pico, "restore", "--check", file), LINEAR)
    empty = Node(lab)
    yield Job("pico restore, into an empty node",
              meters.once([empty.process], partial(empty.command, "restore", file)), LINEAR)
    empty.restart()
    empty.call("GET", "/tenants/customer0")
    yield Job("start from the state directory", meters.since_start(empty.process), LINEAR)
    joined = Node(lab, f"--cluster.join={empty.gossip}")
    joined.call("GET", "/tenants/customer0")
    yield Job("start of a node that joins", meters.since_start(joined.process), LINEAR)


def management(lab: Lab, count: int) -> Jobs:
    node = Node(lab, "--proxy.tenant-api=true", "--admin.endpoint-metrics=10000")
    bystander = start_bystander(node)
    create(node, NEW_TENANT, range(count))
    create(node, Call("PUT", "/rules/big-{n}", {"networks": "127.0.0.0/8"}, 201), range(count))
    new_domain = Call("PUT", "/domains/site{n}.example", {"endpoint": "big-{n}"}, 201)
    yield Job("creation of each domain", create(node, new_domain, range(count)))
    node.call("PUT", "/rules/big-*", {"methods": "GET"}, 201)
    before = meters.cpu_seconds([node.process])
    agent = Agent(node, (listener(f"big-{number}", lab.service) for number in range(count)))
    yield Job("registration of each endpoint", {Metric.CPU: (meters.cpu_seconds([node.process]) - before) / count})
    yield Job("first request for each domain", meters.once([node.process], partial(visit_domains, node, count), count))
    yield Job("node", meters.peak_memory(node.process), LINEAR)
    measure = partial(meters.beside_requests, node, bystander)
    for path, growth in QUERIES.items():
        yield Job(f"GET {path}", measure(partial(node.call, "GET", path)), growth)
    tenant = bearer(node.create_tenant("acme"))
    for path in ("/status/problems", "/status/traffic", "/status/endpoints", "/rules"):
        request = Request(f"/pico/v1/api{path}", tenant)
        yield Job(f"GET {path} by a tenant, on the proxy port", measure(partial(send, node.proxy, request)))
    for name, (calls, growth) in CHANGES.items():
        yield Job(name, measure(partial(change, node, calls, itertools.count())), growth)
    for line, growth in COMMANDS.items():
        name = f"pico {line.split(',')[0].removesuffix(' --yes').format(n='N', networks='LIST')}"
        yield Job(name, measure(partial(run, node, line, itertools.count())), growth)

    def lose_agent() -> None:
        stop(agent.process)
        only_bystander = replace(node.request("GET", "/status/tunnels?limit=1"), text='"total": 1,')
        retry(partial(send, node.admin, only_bystander), interval=0.1)

    yield Job("loss of all endpoints", meters.once_beside_requests(node, bystander, lose_agent), LINEAR)
    yield Job("GET /status/offline, afterward", measure(partial(node.call, "GET", "/status/offline")), LINEAR)
    yield from copies(node, bystander)


def tenants(lab: Lab, count: int) -> Jobs:
    """Without endpoints, `--scale` is not bounded by the file descriptors."""
    node = Node(lab)
    measure = partial(meters.beside_requests, node, start_bystander(node))
    empty_kib = memory(node.process.pid)
    new_rule = Call("PUT", "/rules/customer{n}-api", {"networks": "10.0.0.0/8"}, 201)
    for name, call in (("tenant", NEW_TENANT), ("credential", NEW_CREDENTIAL), ("rule", new_rule)):
        yield Job(f"creation of each {name}", create(node, call, range(count)))
    yield Job("tenant with one token and one rule",
              {Metric.MEMORY: (memory(node.process.pid) - empty_kib) * 1024 / count})
    yield Job("GET /credentials", measure(partial(node.call, "GET", "/credentials")))
    yield Job("PUT, PATCH and DELETE of a tenant", measure(partial(change, node, TENANT_LIFE, itertools.count())))


def ports(lab: Lab, count: int) -> Jobs:
    numbers = [new_address().port for _ in range(count + 1)]
    node = Node(lab, f"--proxy.ports={numbers[0]}-{numbers[-1]}")
    measure = partial(meters.beside_requests, node, start_bystander(node))
    call = Call("PUT", "/ports/{n}", {"endpoint": "db-{n}", "protocols": ["tcp", "udp"]}, 201)
    yield Job("creation of each port", create(node, call, numbers[1:]))
    yield Job("pico port list", measure(partial(node.command, "port", "list")), LINEAR)
    calls = [Call("PUT", f"/ports/{numbers[0]}", {"endpoint": "other", "protocols": ["tcp"], "force": True}, 201),
             Call("DELETE", f"/ports/{numbers[0]}")]
    yield Job("PUT and DELETE of a port", measure(partial(change, node, calls, itertools.count())))


def recent_clients(lab: Lab, count: int) -> Jobs:
    """Each request has another address. The node's lists of clients and rates are bounded."""
    node = Node(lab, "--proxy.trusted-proxies=127.0.0.1", "--proxy.quota.address.requests=1000")
    endpoints = [f"app-{number}" for number in range(30)]
    Agent(node, (listener(endpoint, lab.service) for endpoint in endpoints))
    # The node refuses the requests, which is faster than the service.
    node.call("PUT", "/rules/app-*", {"paths": "/other"}, 201)

    def visit() -> None:
        with Client(node.proxy) as client:
            for address, endpoint in zip(inputs.addresses(count), itertools.cycle(endpoints)):
                client.send(Request(headers=to(endpoint) | {"X-Forwarded-For": address}, status=404))

    yield Job("request", meters.once([node.process], visit, count))
    yield Job("node", meters.peak_memory(node.process))
    query = partial(node.call, "GET", "/status/clients")
    yield Job("GET /status/clients", meters.beside_requests(node, start_bystander(node), query))


FEATURES = [
    Feature("management", 1_000, "tenants, rules, domains and endpoints", management),
    Feature("tenants", 1_000, "tenants, credentials and rules", tenants),
    Feature("ports", 100, "public ports", ports),
    Feature("recent-clients", 5_000, "addresses", recent_clients),
]
