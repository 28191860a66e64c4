"""An agent's listeners, routes, header rules, replicas and connections to its service."""
import contextlib
import itertools
import signal
import time
from functools import partial

from features import meters
from features.client import Address, Client, Request, send, to
from features.deployment import Agent, Keys, Node, listener, start_bystander
from features.lab import Lab
from features.model import LINEAR, Feature, Job, Jobs, Metric, Sample


def listeners(lab: Lab, count: int) -> Jobs:
    node = Node(lab)
    all_listeners = [listener(f"app-{number}", lab.service) for number in range(count)]
    agent = Agent(node, all_listeners, "--watch")
    yield Job("start", meters.since_start(agent.process), LINEAR)
    yield Job("request", meters.requests([node.process, agent.process], node.proxy,
                                         Request(headers=to(f"app-{count - 1}"))))
    yield Job("GET /metrics of the node", meters.requests([node.process], node.admin, node.request("GET", "/metrics")),
              LINEAR)
    yield Job("GET /metrics of the agent", meters.requests([agent.process], agent.admin, Request("/metrics")), LINEAR)
    yield Job("pico config check", meters.command(lab, lab.pico, "config", "check", agent.config), LINEAR)
    # Without the node's public URL, the command needs no DNS.
    keys = {"proxy.bind-addr": node.proxy, "upstream.bind-addr": node.upstream, "admin.bind-addr": node.admin,
            "admin.auth.keys-file": lab.keys}
    config = lab.write("pico.yaml", (f"{key}: {value}\n" for key, value in keys.items()))
    doctor = partial(lab.run, lab.pico, "doctor", f"--config={config}")
    yield Job("pico doctor", meters.beside_requests(node, start_bystander(node), doctor), LINEAR)
    versions = itertools.count()

    def reload() -> None:
        endpoint = f"new-{next(versions)}"
        agent.configure([*all_listeners, listener(endpoint, lab.service)])
        agent.process.send_signal(signal.SIGHUP)
        node.wait_for(Request(headers=to(endpoint)))

    yield Job("reload with another listener", partial(meters.once, [agent.process], reload), LINEAR)


def health_checks(lab: Lab, count: int) -> Jobs:
    node = Node(lab)
    keys = {"health-check": "/healthz", "health-check-interval": "500ms"}
    agent = Agent(node, (listener(f"app-{number}", replica_address(lab, number), keys) for number in range(count)))

    def interval() -> Sample:
        before = meters.cpu_seconds([agent.process])
        time.sleep(0.5)
        used = meters.cpu_seconds([agent.process]) - before
        send(agent.admin, Request("/ready"))
        return {Metric.CPU: used / count}

    yield Job("check", interval)


def one_endpoint(lab: Lab, replicas: list[Keys], requests: dict[str, Request]) -> Jobs:
    node = Node(lab)
    agent = Agent(node, (listener("app", lab.service, keys) for keys in replicas))
    for name, request in requests.items():
        yield Job(name, meters.requests([node.process, agent.process], node.proxy, request))


def replica_address(lab: Lab, number: int) -> str:
    """Returns another address of the service, which appears in its responses."""
    return str(Address(f"127.1.{number // 250}.{number % 250 + 1}", lab.service.port))


def routes(lab: Lab, count: int) -> Jobs:
    table = [{"path": f"/part{number}", "addr": replica_address(lab, number), "strip-prefix": True}
             for number in range(count)]
    return one_endpoint(lab, [{"routes": table}], {
        "request for the last route": Request(f"/part{count - 1}/page", to("app"), text="from 127.1."),
        "request without a route": Request("/other", to("app"), text="from 127.0.0.1"),
    })


def header_rules(lab: Lab, count: int) -> Jobs:
    rules = {f"X-Rule-{number}": "value" for number in range(count)}
    keys = {"request-headers": rules, "response-headers": rules, "host-header": "rewrite"}
    return one_endpoint(lab, [keys], {"request": Request(headers=to("app"))})


def replicas(keys: Keys, lab: Lab, count: int, text: str = "") -> Jobs:
    """Adds replicas with `keys` to an ordinary one."""
    others: list[Keys] = [{"addr": replica_address(lab, number), **keys} for number in range(count)]
    return one_endpoint(lab, [{}, *others], {"request": Request(headers=to("app"), text=text)})


def pacing(lab: Lab, count: int) -> Jobs:
    """One client sends a burst of requests, each of which needs a new connection to the service."""
    node = Node(lab)
    agent = Agent(node, [listener("app", lab.service)])
    request = Request("/slow", to("app"))

    def burst() -> None:
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(Client(node.proxy)) for _ in range(count)]
            meters.send_together(clients, request)

    def elapsed() -> Sample:
        began = time.monotonic()
        burst()
        return {Metric.TIME: time.monotonic() - began}

    yield Job("request in a burst", partial(meters.once, [node.process, agent.process], burst, count))
    yield Job("whole burst, to a service that takes 50 ms", elapsed, LINEAR)


FEATURES = [
    Feature("listeners", 200, "listeners", listeners),
    Feature("health-checks", 20, "listeners", health_checks),
    Feature("routes", 25, "routes", routes, is_scalable=False),
    Feature("header-rules", 6, "rules in each direction", header_rules, is_scalable=False),
    Feature("replicas", 10, "replicas", partial(replicas, {})),
    Feature("standby", 10, "standby replicas", partial(replicas, {"standby": True}, text="from 127.0.0.1")),
    Feature("sticky", 10, "replicas", partial(replicas, {"sticky": True})),
    Feature("pacing", 30, "requests at once", pacing),
]
