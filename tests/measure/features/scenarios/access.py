"""The protections that both a rule and an agent can have, private links, and client tokens."""
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from features import inputs, meters
from features.client import Client, Request, basic, bearer, to
from features.deployment import Agent, Keys, Node, listener, yaml_list
from features.lab import Lab
from features.model import CONSTANT, LINEAR, Feature, Job, Jobs

# The keys of a protection at a size, and the requests to time, without their `Host`.
Protection = tuple[Keys, dict[str, Request]]

OTHER_NETWORK = ["192.0.2.0/24"]
SESAME_HASH = "$apr1$saltsalt$1wcO0UXrrrYuRqru5simD1"


def passwords(lab: Lab, size: int) -> Protection:
    users = lab.write("users", inputs.lines(inputs.users(size), ["ann:sesame", f"bob:{SESAME_HASH}"]))
    return {"users-file": users}, {
        "password": Request(headers=basic("ann:sesame")),
        "hashed password": Request(headers=basic("bob:sesame")),
        "API key": Request(headers=bearer("ann:sesame")),
        "wrong API key": Request(headers=bearer("ann:wrong"), status=401),
    }


def networks(_: Lab, size: int) -> Protection:
    return {"networks": [*inputs.addresses(size), "127.0.0.1"]}, {
        "admitted": Request(),
        "refused": Request(source="127.0.0.2", status=403),
    }


def deny_networks(_: Lab, size: int) -> Protection:
    return {"deny-networks": [*inputs.addresses(size), "127.0.0.2"]}, {
        "admitted": Request(),
        "refused": Request(source="127.0.0.2", status=403),
    }


def paths(_: Lab, size: int) -> Protection:
    return {"paths": inputs.paths(size)}, {
        "admitted": Request("/last/page"),
        "refused": Request("/other", status=404),
    }


def public_paths(lab: Lab, size: int) -> Protection:
    return {"users-file": lab.write("users", ["ann:sesame\n"]), "public-paths": inputs.paths(size)}, {
        "admitted": Request("/last/page"),
        "refused": Request("/other", status=401),
    }


def open_paths(_: Lab, size: int) -> Protection:
    return {"networks": OTHER_NETWORK, "open-paths": inputs.paths(size)}, {
        "admitted": Request("/last/page"),
        "refused": Request("/other", status=403),
    }


def protected_paths(_: Lab, size: int) -> Protection:
    return {"networks": OTHER_NETWORK, "protected-paths": inputs.paths(size)}, {
        "admitted": Request("/other/page"),
        "refused": Request("/last/page", status=403),
    }


def long_path(_: Lab, size: int) -> Protection:
    return {"networks": OTHER_NETWORK, "protected-paths": inputs.paths(100)}, {
        "admitted": Request("/abcdefg" * (size // 8)),
    }


def in_rule_and_agent(protection: Callable[[Lab, int], Protection], lab: Lab, size: int,
                      growth: float = CONSTANT) -> Jobs:
    keys, requests = protection(lab, size)
    rules = lab.write("rules.yaml", yaml_list([{"endpoint": "rule", **keys}]))
    node = Node(lab, f"--proxy.endpoints-file={rules}")
    # A denylist or a list of paths opens nothing.
    is_public = keys.keys() <= {"deny-networks", "paths"}
    access = {**keys, "public": True} if is_public else keys
    agent = Agent(node, [listener("rule", lab.service), listener("agent", lab.service, {"access": access})])
    yield Job("start of the agent", meters.since_start(agent.process), LINEAR)
    for endpoint in ("rule", "agent"):
        for name, request in requests.items():
            addressed = replace(request, headers=request.headers | to(endpoint))
            yield Job(f"{endpoint}: {name}", meters.requests([node.process, agent.process], node.proxy, addressed),
                      growth)


def private_links(lab: Lab, count: int) -> Jobs:
    node = Node(lab)
    private = {"access": {"private": True}}
    agent = Agent(node, (listener(f"app-{number}", lab.service, private) for number in range(count)), "--json")
    link = lab.find(agent.process, r"//app-0\.[^/]+(/pico/v1/link\?key=\w+)")
    opening = Request(link, to("app-0"), status=303)
    with Client(node.proxy) as client:
        client.send(opening)
        cookie = {"Cookie": client.headers["Set-Cookie"].split(";")[0]}
    for name, request in (("opening of a link", opening),
                          ("request with the cookie", Request(headers=to("app-0") | cookie)),
                          ("request without it", Request(headers=to("app-0"), status=403))):
        yield Job(name, meters.requests([node.process, agent.process], node.proxy, request))


def tokens(lab: Lab, revocations: int) -> Jobs:
    node = Node(lab, f"--proxy.auth.keys-file={lab.keys}")
    agent = Agent(node, [listener("acme-app", lab.service)])
    processes = [node.process, agent.process]
    revoked = lab.token("--port=proxy", "--subject=user0", "acme-app")

    def revoke() -> None:
        for number in range(revocations):
            node.call("POST", f"/revocations?subject=user{number}&confirm=true")

    yield Job("POST /revocations", meters.once([node.process], revoke, revocations))
    for name, token, status in (("signed token", lab.token("--port=proxy", "acme-app"), 200),
                                ("revoked token", revoked, 401)):
        request = Request(headers=to("acme-app") | bearer(token), status=status)
        yield Job(f"request with a {name}", meters.requests(processes, node.proxy, request))
    yield Job("pico status revocations", partial(meters.once, processes, lambda: node.command("status", "revocations")),
              LINEAR)


FEATURES = [
    Feature("passwords", 5_000, "users", partial(in_rule_and_agent, passwords)),
    Feature("networks", 2_000, "addresses", partial(in_rule_and_agent, networks)),
    Feature("deny-networks", 2_000, "addresses", partial(in_rule_and_agent, deny_networks)),
    Feature("paths", 100, "patterns", partial(in_rule_and_agent, paths)),
    Feature("public-paths", 100, "patterns", partial(in_rule_and_agent, public_paths)),
    Feature("open-paths", 100, "patterns", partial(in_rule_and_agent, open_paths)),
    Feature("protected-paths", 100, "patterns", partial(in_rule_and_agent, protected_paths)),
    Feature("long-path", 800, "bytes, with protected-paths", partial(in_rule_and_agent, long_path, growth=LINEAR),
            is_scalable=False),
    Feature("private-links", 20, "listeners", private_links),
    Feature("tokens", 100, "revocations", tokens),
]
