"""Upgrades of installed releases."""

import contextlib
import json
import pathlib
import re
import threading
import unittest
from collections.abc import Callable, Iterator

import apiserver
import yaml
from apiserver import Object
from cluster import ACME_DIRECTORY, IMAGE, RELEASED_IMAGE, SHOP, Release, cluster
from host import PICO, CommandError, run, until

RELEASED_CHART = "released-chart"
# The chart of 0.1.4, whose installations can have lost ports of their Service.
OLD_CHART = "old-chart"


@contextlib.contextmanager
def traffic(send: Callable[[], tuple[int, str]]) -> Iterator[None]:
    """Sends requests on new connections while the block runs. None of them may fail."""
    until("the endpoint", lambda: send()[0] == 200)
    results: list[tuple[int, str]] = []
    done = threading.Event()

    def repeat() -> None:
        while not done.wait(0.05):
            try:
                results.append(send())
            except CommandError as error:
                results.append((0, str(error)))

    sender = threading.Thread(target=repeat)
    sender.start()
    try:
        yield
    finally:
        done.set()
        sender.join()
    failures = [result for result in results if result[0] != 200]
    print(f"{len(failures)} of {len(results)} requests failed ... ", end="", flush=True)
    assert len(results) > 100 and not failures, failures[:10]


def cluster_name(release: Release) -> str:
    data = apiserver.get(f"{release.api}/configmaps/pico-server")["data"]
    return str(yaml.safe_load(data["server.yaml"])["cluster"]["name"])


def service_ports(release: Release) -> list[str]:
    return sorted(
        f"{port['port']}/{port['protocol']}>{port['targetPort']}"
        for port in release.service()["ports"]
    )


class UnderTraffic(unittest.TestCase):
    def upgrade(
        self, release: Release, server: Object, domain: str, address: str, url: str, *flags: str
    ) -> None:
        """Installs the released chart with three nodes and two agents, and upgrades all of them."""
        keys = pathlib.Path(f"{release.namespace}.keys")
        keys.write_text(run(PICO, "keygen"))
        release.add_secret("keys", {"keys": keys.read_text()})
        release.add_secret(
            "agent", {"token": run(PICO, "token", "create", "shop", "--keys-file", keys)}
        )
        values = {
            "image": RELEASED_IMAGE,
            "server": {
                "secrets": {"tokens": "keys"},
                "service": {"type": "LoadBalancer"},
                **server,
            },
            "agent": {
                "listeners": [SHOP],
                "secrets": {"token": "agent"},
            },
        }
        release.deploy(values=values, chart=RELEASED_CHART)
        self.addCleanup(release.uninstall)
        release.publish(address, domain)
        release.wait_for_pods(5, RELEASED_IMAGE)
        visitor = cluster().visitor
        with traffic(lambda: visitor.get(url)):
            release.deploy(*flags, values=values | {"image": IMAGE})
            release.wait_for_pods(5)
        self.assertEqual(json.loads(visitor.get(url)[1])["x-forwarded-for"], visitor.address)

    def test_a_deployment_upgrades_with_helm_4(self) -> None:
        self.upgrade(
            Release("deployment"), {}, "plain.example", "198.51.100.1", "http://shop.plain.example/"
        )

    def test_a_public_server_upgrades_with_helm_3_and_reused_values(self) -> None:
        config = {"acme": {"directory": ACME_DIRECTORY}, "proxy": {"ports": "20000-20003"}}
        server = {"domain": "old.example", "acceptTerms": True, "config": config}
        self.upgrade(
            Release("stateful", "helm3"),
            server,
            "old.example",
            "198.51.100.2",
            "https://shop.old.example/",
            "--reuse-values",
        )


class Ports(unittest.TestCase):
    def change(self, release: Release, *flags: str) -> bool:
        """Upgrades, following the chart's advice if necessary. Returns whether it was necessary."""
        try:
            release.deploy(*flags)
            return False
        except CommandError as error:
            advice = re.search(r"with: (--force\S* .*=\d+)", str(error))
            assert advice, error
            release.deploy(*flags, *advice[1].split())
            return True

    def test_changed_ports_reach_the_service(self) -> None:
        tcp = '--set-json=server.config.proxy.tcp=[{"bind-addr": ":5060", "endpoint": "sip"}]'
        udp = tcp.replace("tcp", "udp")
        public = "--set=server.domain=a.example,server.acceptTerms=true,server.secrets.tokens=keys"
        own = ["80/TCP>clients", "8002/TCP>agents"]
        # The flags, the resulting ports, and whether a client-side patch cannot produce them.
        steps = [
            (
                ["--set=server.config.proxy.ports=20000"],
                [*own, "20000/TCP>20000", "20000/UDP>20000"],
                True,
            ),
            ([tcp], [*own, "5060/TCP>5060"], False),
            ([tcp, udp], [*own, "5060/TCP>5060", "5060/UDP>5060"], True),
            ([udp], [*own, "5060/UDP>5060"], True),
            ([tcp], [*own, "5060/TCP>5060"], False),
            (
                [public],
                ["443/TCP>clients", "80/TCP>redirect", "53/TCP>dns", "53/UDP>dns-udp"],
                True,
            ),
            (
                [public, "--set=server.replicas=5"],
                ["443/TCP>clients", "80/TCP>redirect", "53/TCP>dns", "53/UDP>dns-udp"],
                False,
            ),
        ]
        for installer, upgrader in [("helm3", "helm3"), ("helm3", "helm"), ("helm", "helm")]:
            release = Release(f"ports-{installer}-{upgrader}", installer)
            balancer = "--set=server.service.type=LoadBalancer,server.secrets.tokens=keys"
            release.deploy(balancer, chart=OLD_CHART)
            address = release.service()["clusterIP"]
            release.helm = upgrader
            for flags, expected, needs_force in steps:
                with self.subTest(installer=installer, upgrader=upgrader, flags=flags):
                    was_forced = self.change(release, balancer, *flags)
                    self.assertEqual(service_ports(release), sorted(expected))
                    self.assertEqual(was_forced, needs_force and installer == "helm3")
            self.assertEqual(release.service()["clusterIP"], address)

    def test_a_release_that_has_lost_ports_upgrades_with_a_warning(self) -> None:
        release = Release("lost-ports", "helm3")
        ports = "--set=server.config.proxy.ports=20000"
        release.deploy(chart=OLD_CHART)
        release.deploy(ports, chart=OLD_CHART)
        advice = re.search(r"with: (--force\S* .*=\d+)", release.deploy(ports))
        assert advice
        self.assertNotIn("WARNING", release.deploy(ports, *advice[1].split()))
        self.assertIn("20000/TCP>20000", service_ports(release))


class Agents(unittest.TestCase):
    def test_an_agent_keeps_a_server_that_was_installed_without_helm(self) -> None:
        release = Release("plain-server")
        service = {"metadata": {"name": "pico"}, "spec": {"ports": [{"port": 8002}]}}
        apiserver.create(f"{release.api}/services", service)
        agent = {"listeners": [SHOP], "secrets": {"token": "agent"}}
        values = {"server": {"replicas": 0}, "agent": agent}
        release.deploy(values=values, chart=OLD_CHART)
        release.deploy(values=values)
        data = apiserver.get(f"{release.api}/configmaps/pico-agent")["data"]
        self.assertEqual(yaml.safe_load(data["agent.yaml"])["connect"]["url"], "http://pico:8002")


class ClusterNames(unittest.TestCase):
    def test_a_new_release_gets_its_own_name_and_keeps_it(self) -> None:
        release = Release("named")
        release.deploy()
        release.deploy("--set=server.replicas=5")
        self.assertEqual(cluster_name(release), "pico.named")

    def test_a_long_name_is_shortened(self) -> None:
        release = Release("n" * 63)
        release.deploy()
        self.assertRegex(cluster_name(release), r"^pico\.n{50}-[0-9a-f]{8}$")

    def test_a_release_without_a_name_keeps_the_default(self) -> None:
        release = Release("unnamed")
        chart = pathlib.Path("unnamed-chart")
        (chart / "templates").mkdir(parents=True)
        (chart / "Chart.yaml").write_text("{ apiVersion: v2, name: pico, version: 0.1.0 }")
        (chart / "templates/server.yaml").write_text(
            yaml.safe_dump(
                {
                    "apiVersion": "v1",
                    "kind": "ConfigMap",
                    "metadata": {"name": "pico-server"},
                    "data": {"server.yaml": "cluster: { join: [pico-nodes:8004] }"},
                }
            )
        )
        release.deploy(chart=chart)
        release.deploy()
        self.assertEqual(cluster_name(release), "pico")
