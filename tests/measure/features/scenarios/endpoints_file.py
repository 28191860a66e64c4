"""The endpoints file of a node, and the lists that its rules name."""
import itertools
import signal
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial

from features import inputs, meters
from features.client import Request, basic, bearer, to
from features.deployment import Agent, Keys, Node, listener, start_bystander, yaml_list
from features.lab import Lab
from features.model import LINEAR, Feature, Job, Jobs

# The endpoints that a list of any length covers, and the length of a list that many rules share.
COVERED_ENDPOINTS = 200
SHARED_ENTRIES = 5_000

APP = Request(headers=to("app-0"))


@dataclass(frozen=True)
class ListFile:
    key: str
    entries: Callable[[int], Iterable[str]]
    # Returns a further entry for a number from 1, and a request whose status shows that it applies.
    addition: Callable[[int], tuple[str, Request]]
    # These requests assume the first addition.
    requests: dict[str, Request]


def add_address(status: int, number: int) -> tuple[str, Request]:
    address = f"127.0.1.{number}"
    return address, replace(APP, source=address, status=status)


def add_user(number: int) -> tuple[str, Request]:
    return f"ann{number}:sesame", Request(headers=to("app-0") | basic(f"ann{number}:sesame"))


ALLOWLIST = ListFile("networks-file", inputs.addresses, partial(add_address, 200), {
    "admitted request": replace(APP, source="127.0.1.1"),
    "refused request": replace(APP, status=403),
})
DENYLIST = ListFile("deny-networks-file", inputs.addresses, partial(add_address, 403), {
    "admitted request": APP,
    "refused request": replace(APP, source="127.0.1.1", status=403),
})
USERS = ListFile("users-file", inputs.users, add_user, {
    "request with a password": Request(headers=to("app-0") | basic("ann1:sesame")),
    "request with an API key": Request(headers=to("app-0") | bearer("ann1:sesame")),
    "request with a wrong password": Request(headers=to("app-0") | basic("ann1:wrong"), status=401),
})


def reload_job(name: str, node: Node, write: Callable[[int], Request]) -> Job:
    """`write` writes a numbered version of a file, and returns a request that shows its effect."""
    versions = itertools.count(2)

    def reload() -> None:
        request = write(next(versions))
        node.process.send_signal(signal.SIGHUP)
        node.wait_for(request)

    return Job(name, meters.beside_requests(node, start_bystander(node), reload), LINEAR)


def list_file(kind: ListFile, lab: Lab, entries: int, patterns: list[str], endpoints: int) -> Jobs:
    text = "".join(inputs.lines(kind.entries(entries)))

    def write(version: int) -> Request:
        additions = [kind.addition(number) for number in range(1, version + 1)]
        lab.write("list", [text, *inputs.lines(entry for entry, _ in additions)])
        return additions[-1][1]

    write(1)
    rules = lab.write("rules.yaml", yaml_list({"endpoint": pattern, kind.key: "list"} for pattern in patterns))
    node = Node(lab, f"--proxy.endpoints-file={rules}")
    yield Job("start", meters.since_start(node.process), LINEAR)
    agent = Agent(node, (listener(f"app-{number}", lab.service) for number in range(endpoints)))
    for name, request in kind.requests.items():
        yield Job(name, meters.requests([node.process, agent.process], node.proxy, request))
    yield reload_job("reload with one more line", node, write)


def long_list(kind: ListFile, lab: Lab, entries: int) -> Jobs:
    return list_file(kind, lab, entries, ["app-*"], COVERED_ENDPOINTS)


def shared_list(kind: ListFile, lab: Lab, rules: int) -> Jobs:
    return list_file(kind, lab, SHARED_ENTRIES, [f"app-{number}" for number in range(rules)], rules)


def many_rules(has_wildcards: bool, lab: Lab, count: int) -> Jobs:
    """Each endpoint is online, and has a rule and a domain."""
    def rule(number: int) -> Keys:
        if has_wildcards:
            return {"endpoint": f"team{number}-*", "methods": ["GET"]}
        hosts = [f"site{number}.example", f"*.site{number}.example"]
        return {"endpoint": f"team{number}-app", "methods": ["GET"], "hosts": hosts}

    text = "".join(yaml_list(rule(number) for number in range(count)))

    def write(version: int) -> Request:
        host = f"version{version}.example"
        lab.write("rules.yaml", [*yaml_list([{"endpoint": "marker", "hosts": [host]}]), text])
        return Request(headers={"Host": host})

    write(1)
    flag = f"--proxy.endpoints-file={lab.directory}/rules.yaml"
    yield Job("pico config show", meters.command(lab, lab.pico, "config", "show", "server", flag), LINEAR)
    node = Node(lab, flag)
    yield Job("start", meters.since_start(node.process), LINEAR)
    endpoints = ["marker", *(f"team{number}-app" for number in range(count))]
    agent = Agent(node, (listener(endpoint, lab.service) for endpoint in endpoints))
    requests = {
        "admitted request": Request(headers=to(endpoints[-1])),
        "refused request": Request(headers=to(endpoints[-1]), method="DELETE", status=405),
    }
    if not has_wildcards:
        requests |= {
            "request by domain": Request(headers={"Host": f"site{count - 1}.example"}),
            "request by wildcard domain": Request(headers={"Host": f"www.site{count - 1}.example"}),
            "request for an unknown host": Request(headers={"Host": "www.unknown.example"}, status=400),
        }
    for name, request in requests.items():
        yield Job(name, meters.requests([node.process, agent.process], node.proxy, request))
    yield reload_job("reload with another domain", node, write)


FEATURES = [
    Feature("rules", 1_000, "endpoints, rules and domains", partial(many_rules, False)),
    Feature("wildcard-rules", 1_000, "endpoints and rules", partial(many_rules, True)),
    Feature("users", 10_000, "users", partial(long_list, USERS)),
    Feature("allowlist", 19_000, "addresses", partial(long_list, ALLOWLIST)),
    Feature("denylist", 19_000, "addresses", partial(long_list, DENYLIST)),
    Feature("shared-allowlist", 1_000, "endpoints and rules", partial(shared_list, ALLOWLIST)),
]
