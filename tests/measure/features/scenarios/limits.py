"""Input beyond a limit, which Pico must refuse in little time and memory."""
import contextlib
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial

from features import meters
from features.client import connect, encode_head, expect_head
from features.deployment import Node, yaml_list
from features.errors import Failure
from features.lab import Lab
from features.model import LINEAR, Feature, Job, Jobs, Metric, Sample

TARGETS = {Metric.CPU: 1.0, Metric.MEMORY: 100 << 20}
# Distinguishes the refusal from that of a file with another error.
NAMES_A_LIMIT = re.compile(r"limit|at most|up to|more than|longer than|larger than|exceeds|too ")


@dataclass(frozen=True)
class Oversized:
    # The command that reads `{file}`, or the endpoints file `{rules}` that names it in `rule_key`.
    command: str
    # The file has `head`, and then repeats `part`. `@` and `%` together are a distinct number.
    head: str
    part: str
    rule_key: str = ""


SERVER = "config show server --proxy.endpoints-file="
AGENT = "config check --for=agent {file}"

FILES = {
    "denylist": Oversized(SERVER + "{rules}", "", "2001:@:%::1\n", "deny-networks-file"),
    "allowlist": Oversized(SERVER + "{rules}", "", "2001:@:%::1\n", "networks-file"),
    "users file": Oversized(SERVER + "{rules}", "", "u@x%:secret\n", "users-file"),
    "endpoints file": Oversized(SERVER + "{file}", "", "- {endpoint: a@x%, methods: GET}\n"),
    "routes": Oversized(AGENT, "listeners:\n- endpoint: app\n  addr: 80\n  routes:\n", "  - {path: /@/%, addr: 81}\n"),
    "one value": Oversized(AGENT, "workers: ", "x"),
    "nesting": Oversized(AGENT, "workers: ", "["),
    "token file": Oversized("agent http app 80 --connect.token-file={file}", "", "x"),
    "line of a backup": Oversized("restore --check {file}", '{"pico_backup": 1, "time": 0}\n', "x"),
}


def contents(kind: Oversized, size: int) -> Iterator[str]:
    block = "".join(kind.part.replace("%", f"{number:x}") for number in range(1 << 16))
    yield kind.head
    for number in range(size // len(block) + 1):
        yield block.replace("@", f"{number:x}")


def refuse(lab: Lab, kind: Oversized, file: str) -> Sample:
    rules = lab.write("rules.yaml", yaml_list([{"endpoint": "app", kind.rule_key: file}]))
    arguments = [word.format(file=file, rules=rules) for word in kind.command.split()]
    completed = lab.run(lab.pico, *arguments, status=2)
    if not NAMES_A_LIMIT.search(completed.output):
        raise Failure(f"the error names no limit: {completed.output[:400]}")
    return meters.usage(completed)


def upload(node: Node, size: int) -> None:
    """Sends a body to the API until the node stops reading."""
    request = node.request("PUT", "/rules/app", status=413)
    headers = request.headers | {"Host": str(node.admin), "Content-Length": str(size)}
    with connect(node.admin) as connection:
        connection.sendall(encode_head(replace(request, headers=headers)))
        with contextlib.suppress(ConnectionError):
            for _ in range(size >> 20):
                connection.sendall(bytes(1 << 20))
        expect_head(connection, request)


def limits(lab: Lab, megabytes: int) -> Jobs:
    size = megabytes * 1_000_000
    for name, kind in FILES.items():
        yield Job(name, partial(refuse, lab, kind, lab.write("input", contents(kind, size))), LINEAR, TARGETS)
    node = Node(lab)
    yield Job("body of an API request",
              lambda: meters.once([node.process], partial(upload, node, size)) | meters.peak_memory(node.process),
              LINEAR, TARGETS)


# The smaller files exceed the limits on their contents, and the larger ones those on their size.
FEATURES = [Feature("limits", 20, "MB of input", limits, is_scalable=False)]
