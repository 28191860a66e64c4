"""Nodes and agents."""
import json
from collections.abc import Iterable, Iterator, Mapping

from processes import PORTS, Process

from features.client import DOMAIN, Address, Request, bearer, send, to
from features.errors import retry
from features.lab import Completed, Lab, new_address

Keys = Mapping[str, object]

# With the default, the heartbeats of thousands of idle tunnels would count toward each job.
HEARTBEAT = "10m"


class Node:
    """A running node with a state directory, whose admin port requires a token."""

    def __init__(self, lab: Lab, *flags: str) -> None:
        self.lab = lab
        addresses = {port: new_address() for port in PORTS}
        self.proxy = addresses["proxy"]
        self.upstream = addresses["upstream"]
        self.admin = addresses["admin"]
        self.gossip = addresses["gossip"]
        self._token = lab.token("--port=admin")
        self._token_file = lab.write("admin.token", [self._token])
        self._flags = [
            *(f"--{port}.bind-addr={address}" for port, address in addresses.items()),
            f"--state-dir={lab.directory}/state-{self.proxy.port}", f"--admin.auth.keys-file={lab.keys}",
            f"--cluster.keys-file={lab.keys}", f"--proxy.public-url=http://*.{DOMAIN}",
            f"--upstream.heartbeat={HEARTBEAT}", "--workers=1", *flags]
        self.process = self._start()

    def restart(self) -> None:
        stop(self.process)
        self.process = self._start()

    def request(self, method: str, path: str, body: object = None, status: int = 200) -> Request:
        """Returns a request to the admin API."""
        content = None if body is None else json.dumps(body).encode()
        return Request(path, bearer(self._token), method, content, status=status)

    def call(self, method: str, path: str, body: object = None, status: int = 200) -> bytes:
        return send(self.admin, self.request(method, path, body, status))

    def command(self, *arguments: str) -> Completed:
        return self.lab.run(self.lab.pico, *arguments, f"--url=http://{self.admin}",
                            f"--token-file={self._token_file}")

    def create_tenant(self, name: str) -> str:
        """Returns the token of a credential that can manage the tenant."""
        self.call("PUT", f"/tenants/{name}", {}, 201)
        credential = self.call("POST", f"/tenants/{name}/credentials", {"scope": "manage"}, 201)
        return str(json.loads(credential)["token"])

    def wait_for(self, request: Request) -> None:
        """Repeats a request to the proxy port until it succeeds."""
        retry(lambda: send(self.proxy, request))

    def _start(self) -> Process:
        return self.lab.start(self.lab.pico, "server", *self._flags, ready=(self.admin, Request("/ready")))


class Agent:
    """A running `pico agent start`, whose listeners are all online."""

    def __init__(self, node: Node, listeners: Iterable[Keys], *flags: str) -> None:
        self._lab = node.lab
        self.admin = new_address()
        self.config = self.configure(listeners)
        self.process = self._lab.start(
            self._lab.pico, "agent", "start", f"--config={self.config}", f"--connect.url=http://{node.upstream}",
            f"--admin.bind-addr={self.admin}", f"--connect.heartbeat={HEARTBEAT}", "--workers=1", *flags,
            ready=(self.admin, Request("/ready")))

    def configure(self, listeners: Iterable[Keys]) -> str:
        return self._lab.write(f"agent-{self.admin.port}.yaml", ["listeners:\n", *yaml_list(listeners)])


def listener(endpoint: str, service: Address | str, keys: Keys | None = None) -> Keys:
    """Returns a listener that is public, unless `keys` has another `access`."""
    return {"endpoint": endpoint, "addr": str(service), "access": {"public": True}, **(keys or {})}


def start_bystander(node: Node) -> Request:
    """Starts an endpoint that no job concerns. Returns a request for it."""
    Agent(node, [listener("bystander", node.lab.service)])
    return Request(headers=to("bystander"))


def stop(process: Process) -> None:
    process.kill()
    process.wait()


def yaml_list(items: Iterable[Keys]) -> Iterator[str]:
    return (f"- {json.dumps(item)}\n" for item in items)
