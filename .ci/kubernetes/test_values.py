"""What the chart renders from its values."""

import json
import pathlib
import tempfile
import unittest
from typing import Any

import yaml
from apiserver import Object
from host import CHART, DEPLOY, PICO, Argument, CommandError, run

PUBLIC = ("--values", DEPLOY / "kubernetes/public-values.yaml")
LISTENERS = [{"endpoint": "shop", "addr": "shop:80"}]


def render(values: Object, *flags: Argument, helm: str = "helm") -> dict[str, Object]:
    """Returns the chart's objects by KIND/NAME."""
    text = run(helm, "template", "pico", CHART, *flags, "--values", "-", stdin=json.dumps(values))
    return {
        f"{item['kind']}/{item['metadata']['name']}": item
        for item in yaml.safe_load_all(text)
        if item
    }


def flatten(config: Object, prefix: str = "") -> dict[str, Any]:
    keys: dict[str, Any] = {}
    for key, value in config.items():
        keys |= (
            flatten(value, f"{prefix}{key}.") if isinstance(value, dict) else {prefix + key: value}
        )
    return keys


def configuration(objects: dict[str, Object], part: str) -> dict[str, Any]:
    return flatten(yaml.safe_load(objects[f"ConfigMap/pico-{part}"]["data"][f"{part}.yaml"]))


def ports(proxy: Object, *flags: Argument) -> list[str]:
    service = render({"server": {"config": {"proxy": proxy}}}, *flags)["Service/pico"]
    return sorted(f"{port['port']}/{port['protocol']}" for port in service["spec"]["ports"])


def both(*numbers: int) -> list[str]:
    return [f"{number}/{protocol}" for number in numbers for protocol in ("TCP", "UDP")]


class Values(unittest.TestCase):
    def test_a_public_server_has_the_keys_of_pico_init(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            run(
                PICO,
                "init",
                "example.com",
                "--accept-terms",
                "--address=192.0.2.1",
                "--web-server=none",
                "--dir",
                directory,
            )
            text = pathlib.Path(directory, "pico.yaml").read_text()
        expected = flatten(yaml.safe_load(text.replace(directory, "/etc/pico")))
        # A pod listens on unprivileged ports, keeps its state on a volume, and joins a cluster.
        del expected["proxy.bind-addr"]
        # No pico init runs on a new volume, so a first start would look like a lost state.
        del expected["require-state"]
        expected |= {
            "proxy.redirect-addr": ":8080",
            "proxy.redirect-port": 443,
            "acme.dns.bind-addr": ":8053",
            "state-dir": "/var/lib/pico/state",
            "admin.bind-addr": ":8003",
            "gossip.bind-addr": ":8004",
            "cluster.name": "pico",
            "cluster.join": ["pico-nodes:8004"],
        }
        self.assertEqual(configuration(render({}, *PUBLIC), "server"), expected)

    def test_misspelled_values_are_refused(self) -> None:
        for helm in ("helm", "helm3"):
            for value, key in [
                ("server.secrets.token=keys", "token"),
                ("sever.domain=a", "sever"),
                ("server.secret.tokens=keys", "secret"),
                ("server.tokenRules.upstreams[0].issuer=a", "upstreams"),
                ("server.storage.enable=true", "enable"),
                ("agent.secrets.tokens=token", "tokens"),
            ]:
                with (
                    self.subTest(helm=helm, value=value),
                    self.assertRaisesRegex(CommandError, f"(?i)additional propert.* '?{key}'? "),
                ):
                    render({}, "--set", value, helm=helm)

    def test_an_image_with_repository_and_tag_is_refused(self) -> None:
        with self.assertRaisesRegex(CommandError, "image.*string"):
            render({"image": {"repository": "registry.example.com/pico", "tag": "1"}})

    def test_the_schema_accepts_what_the_released_chart_used(self) -> None:
        render(
            {
                "global": {"a": 1},
                "enabled": True,
                "x-anchor": [],
                "server": {
                    "replicas": "2",
                    "acceptTerms": "true",
                    "resources": None,
                    "tokenRules": None,
                },
                "agent": {"automountServiceAccountToken": True, "listeners": LISTENERS},
            },
            "--values",
            "released-chart/values.yaml",
        )

    def test_sections_of_the_configuration_can_be_empty(self) -> None:
        server = {"config": {"upstream": None, "acme": {"dns": None}, "gossip": None}}
        render({"server": server, "agent": {"listeners": LISTENERS, "config": {"connect": None}}})
        render({"server": {"replicas": 0, "config": None}, "agent": {"listeners": LISTENERS}})

    def test_a_null_configuration_is_an_empty_one(self) -> None:
        tokens = {"secrets": {"tokens": "tokens"}}
        for server in ({}, tokens, {"domain": "example.com", "acceptTerms": True, **tokens}):
            null, empty = (
                {
                    "server": {"config": config, **server},
                    "agent": {"config": config, "listeners": LISTENERS},
                }
                for config in (None, dict[str, object]())
            )
            for helm in ("helm", "helm3"):
                with self.subTest(server=server, helm=helm):
                    self.assertEqual(render(null, helm=helm), render(empty, helm=helm))

    def test_a_public_server_accepts_an_empty_acme_section(self) -> None:
        for acme in (None, {"dns": None}):
            with self.subTest(acme=acme):
                render({"server": {"config": {"acme": acme}}}, *PUBLIC)

    def test_the_health_checks_for_gke_match_the_readiness_probe(self) -> None:
        gke = DEPLOY / "kubernetes/clouds/gke"
        objects = render(
            {},
            *("--values", DEPLOY / "kubernetes/ingress-values.yaml"),
            *("--values", gke / "ingress-values.yaml"),
        )
        [container] = objects["StatefulSet/pico-server"]["spec"]["template"]["spec"]["containers"]
        probe = container["readinessProbe"]["httpGet"]
        numbers = {port["name"]: port["containerPort"] for port in container["ports"]}
        expected = (numbers[probe["port"]], probe["path"])
        service = objects["Service/pico"]["metadata"]

        backend = yaml.safe_load((gke / "backend-config.yaml").read_text())
        selected = json.loads(service["annotations"]["cloud.google.com/backend-config"])
        self.assertEqual(selected["default"], backend["metadata"]["name"])
        policies = list(yaml.safe_load_all((gke / "gateway-policies.yaml").read_text()))
        for policy in policies:
            self.assertEqual(policy["spec"]["targetRef"]["name"], service["name"])
        for check in (
            backend["spec"]["healthCheck"],
            policies[0]["spec"]["default"]["config"]["httpHealthCheck"],
        ):
            self.assertEqual((check["port"], check["requestPath"]), expected)

    def test_every_form_of_public_ports_reaches_the_service(self) -> None:
        own = ["80/TCP", "8002/TCP"]
        forms: list[tuple[object, list[int]]] = [
            (25565, [25565]),
            (":20000-20001", [20000, 20001]),
            ("[::]:20000-20001", [20000, 20001]),
            ("0.0.0.0:25, 20000-20001", [25, 20000, 20001]),
            ([25, "20000-20001", 20001], [25, 20000, 20001]),
            (["8000-8005"], [8000, 8005]),
        ]
        for form, numbers in forms:
            with self.subTest(form=form):
                self.assertEqual(ports({"ports": form}), sorted(own + both(*numbers)))

    def test_fixed_ports_reach_the_service_once(self) -> None:
        proxy = {
            "ports": "5432-5433",
            "udp": ["bind-addr=:51820,endpoint=vpn"],
            "tcp": [
                {"bind-addr": ":5432", "endpoint": "db"},
                {"bind-addr": "127.0.0.1:6379", "endpoint": "local"},
            ],
        }
        others = ["80/TCP", "8002/TCP", *both(5433)]
        self.assertEqual(ports(proxy), sorted([*others, "5432/TCP", "51820/UDP"]))
        self.assertEqual(ports(proxy, "--set=server.service.fixedPorts=false"), sorted(others))

    def test_a_published_service_preserves_the_addresses_of_clients(self) -> None:
        for kind, given, expected in [
            ("ClusterIP", "", None),
            ("LoadBalancer", "", "Local"),
            ("NodePort", "", "Local"),
            ("NodePort", "Cluster", "Cluster"),
        ]:
            with self.subTest(kind=kind, given=given):
                service = {"type": kind, "externalTrafficPolicy": given}
                objects = render({"server": {"service": service, "secrets": {"tokens": "tokens"}}})
                spec = objects["Service/pico"]["spec"]
                self.assertEqual(spec.get("externalTrafficPolicy"), expected)

    def test_other_pods_read_the_status_only_if_the_configuration_allows_it(self) -> None:
        configs: list[tuple[Object, bool]] = [
            ({}, True),
            ({"admin": None}, True),
            ({"admin": {"endpoint-metrics": 10}}, True),
            ({"admin": {"bind-addr": ":8003"}}, False),
            ({"admin": {"remote-status": True}}, False),
            ({"admin.remote-status": True}, False),
        ]
        for config, is_closed in configs:
            with self.subTest(config=config):
                server = render({"server": {"config": config}})["Deployment/pico-server"]
                [container] = server["spec"]["template"]["spec"]["containers"]
                variable = {"name": "PICO_ADMIN_REMOTE_STATUS", "value": "false"}
                self.assertEqual(variable in container["env"], is_closed)

    def test_port_53_is_closed_with_a_dns_command(self) -> None:
        self.assertEqual(
            ports({}, *PUBLIC, "--set=server.config.acme.dns.command=/hook"), ["443/TCP", "80/TCP"]
        )

    def test_an_agent_verifies_a_public_certificate_by_a_public_name(self) -> None:
        values = {
            "agent": {"listeners": LISTENERS},
            "server": {
                "secrets": {"tls": "tls"},
                "config": {"proxy": {"public-url": "https://*.example.com:8443"}},
            },
        }
        agent = configuration(render(values), "agent")
        self.assertEqual(agent["connect.url"], "https://pico:8002")
        self.assertEqual(agent["connect.tls.server-name"], "pico.example.com")
        private = configuration(render(values, "--set=agent.secrets.ca=ca"), "agent")
        self.assertNotIn("connect.tls.server-name", private)

    def test_pod_settings_apply_and_cannot_break_the_selector(self) -> None:
        affinity: Object = {
            "podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": []}
        }
        settings = {
            "podAnnotations": {"prometheus.io/scrape": "false"},
            "affinity": affinity,
            "podLabels": {"team": "edge", "app.kubernetes.io/name": "other"},
        }
        objects = render({"server": settings, "agent": {"listeners": LISTENERS, **settings}})
        for part in ("server", "agent"):
            spec = objects[f"Deployment/pico-{part}"]["spec"]
            metadata = spec["template"]["metadata"]
            self.assertEqual(metadata["labels"], spec["selector"]["matchLabels"] | {"team": "edge"})
            self.assertEqual(metadata["annotations"]["prometheus.io/scrape"], "false")
            self.assertEqual(spec["template"]["spec"]["affinity"], affinity)

    def test_the_port_for_agents_is_published_only_with_authentication(self) -> None:
        self.assertEqual(configuration(render({}), "server")["upstream.bind-addr"], ":8002")
        agents = {"proxy": {"agents": True}}
        published: list[Object] = [
            {"service": {"type": "LoadBalancer"}},
            {"service": {"type": "NodePort"}},
            {"ingress": {"enabled": True, "hosts": ["example.com"]}, "config": agents},
            {"httpRoute": {"enabled": True, "parentRefs": [{"name": "a"}]}, "config": agents},
        ]
        rule = {"issuer": "https://id.example.com", "audience": "pico", "endpoints": ["*"]}
        certificates = "--set=server.config.upstream.tls.client-ca=/ca.pem"
        optional = "--set=server.config.upstream.tls.client-auth=optional"
        for server in published:
            with self.subTest(server=server):
                for flags in ([], [certificates, optional]):
                    with self.assertRaisesRegex(CommandError, "server.secrets.tokens"):
                        render({"server": server}, *flags)
                render({"server": {**server, "secrets": {"tokens": "tokens"}}})
                render({"server": {**server, "tokenRules": {"upstream": [rule]}}})
                render({"server": server}, certificates)

    def test_the_http_route_leads_to_the_port_for_clients(self) -> None:
        route = {
            "enabled": True,
            "parentRefs": [{"name": "public"}],
            "hostnames": ["*.example.com"],
            "timeouts": {"request": "0s"},
        }
        self.assertEqual(
            render({"server": {"httpRoute": route}})["HTTPRoute/pico"]["spec"],
            {
                "parentRefs": route["parentRefs"],
                "hostnames": route["hostnames"],
                "rules": [
                    {"backendRefs": [{"name": "pico", "port": 80}], "timeouts": route["timeouts"]}
                ],
            },
        )
