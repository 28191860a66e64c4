"""The request inspector and its API."""
import gzip
import json

from features import meters
from features.client import Client, Request, send, to
from features.deployment import Agent, Node, listener
from features.errors import retry
from features.lab import Lab, new_address
from features.model import CONSTANT, LINEAR, Feature, Job, Jobs

JSON = {"Content-Type": "application/json"}
GZIP = {"Content-Encoding": "gzip"}


class Inspector:
    def __init__(self, lab: Lab) -> None:
        self.node = Node(lab)
        self.address = new_address()
        self.agent = Agent(self.node, [listener("app", lab.service)], "--inspect", "--json",
                           f"--inspector.port={self.address.port}")
        self.requests = f"/{lab.find(self.agent.process, rf':{self.address.port}/([0-9a-f]+)')}/api/requests"

    def forwarding(self, name: str, request: Request, growth: float) -> Job:
        return Job(name, meters.requests([self.node.process, self.agent.process], self.node.proxy, request), growth)

    def api(self, name: str, request: Request, growth: float) -> Job:
        return Job(name, meters.requests([self.agent.process], self.address, request), growth)

    def capture(self, path: str, headers: dict[str, str], body: bytes) -> str:
        """Sends a request with a path of its own. Returns the path of that request in the API."""
        send(self.node.proxy, Request(path, to("app") | headers, "POST", body))
        query = Request(f"{self.requests}?path={path}&status=200", text=path)
        listed = json.loads(retry(lambda: send(self.address, query)))
        return f"{self.requests}/{listed['requests'][0]['id']}"


def document(size: int) -> bytes:
    """Returns JSON of about `size` bytes, with secrets to mask."""
    items = [{"id": f"{number:08}", "note": "x" * 40, "password": f"secret{number:08}"}
             for number in range(size // 100)]
    return json.dumps(items).encode()


def history(lab: Lab, count: int) -> Jobs:
    inspector = Inspector(lab)
    oldest = inspector.capture("/oldest", JSON, b'{"needle": 1}')
    webhook = Request("/hook", to("app") | JSON, "POST", document(1_000))
    with Client(inspector.node.proxy) as client:
        for _ in range(count):
            client.send(webhook)
    yield inspector.api("list", Request(inspector.requests, text="/hook"), CONSTANT)
    yield inspector.api("list without the key", Request("/api/requests", text="/hook"), CONSTANT)
    yield inspector.api("filter by path", Request(f"{inspector.requests}?path=/oldest", text="/oldest"), LINEAR)
    yield inspector.api("search", Request(f"{inspector.requests}?q=needle", text="/oldest"), LINEAR)
    yield inspector.api("view", Request(oldest, text="needle"), CONSTANT)
    yield Job("agent", meters.peak_memory(inspector.agent.process), LINEAR)
    # These jobs add requests, so they come last.
    yield inspector.api("replay", Request(f"{oldest}/replay", method="POST", text="hello"), CONSTANT)
    yield inspector.forwarding("request", webhook, CONSTANT)


def bodies(lab: Lab, size: int) -> Jobs:
    inspector = Inspector(lab)
    body = document(size)
    plain = inspector.capture("/json", JSON, body)
    compressed = inspector.capture("/gzip", JSON | GZIP, gzip.compress(body))
    empty_member = gzip.compress(b"")
    members = inspector.capture("/members", GZIP, empty_member * (size // len(empty_member)))
    yield inspector.api("view JSON", Request(plain, text="[masked-"), LINEAR)
    yield inspector.api("view compressed JSON", Request(compressed, text="[masked-"), LINEAR)
    yield inspector.api("view empty gzip members", Request(members), LINEAR)
    yield inspector.api("replay", Request(f"{plain}/replay", method="POST", text="hello"), LINEAR)
    yield inspector.forwarding("request", Request("/", to("app") | JSON, "POST", body), LINEAR)


FEATURES = [
    Feature("inspector", 500, "captured requests", history),
    Feature("inspector-bodies", 100_000, "bytes", bodies, is_scalable=False),
]
