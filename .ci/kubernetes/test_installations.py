"""The installations that the manual describes, with its values files."""

import json
import pathlib
import re
import unittest

import apiserver
from cluster import ACME_DIRECTORY, APP, IMAGE, SHOP, Release, cluster
from host import DEPLOY, NODE, PICO, CommandError, run, start, until
from kubelet import Pod

VALUES = DEPLOY / "kubernetes"
# Traefik's entry points: for the private network, for Pico's agent, and for the internet.
ENTRY_POINTS = [
    "--entrypoints.web.address=:8080",
    "--entrypoints.web.asdefault=true",
    "--entrypoints.pico.address=:8081",
    "--entrypoints.pico.forwardedheaders.trustedips=10.244.0.0/16",
    "--entrypoints.websecure.address=:443",
    "--entrypoints.websecure.asdefault=true",
    "--entrypoints.websecure.http.tls=true",
]


def setUpModule() -> None:
    """Starts Traefik as the ingress controller, with a middleware that admits private addresses."""
    cluster()
    pathlib.Path("middlewares.yaml").write_text(
        json.dumps(
            {"http": {"middlewares": {"private": {"ipAllowList": {"sourceRange": ["10.0.0.0/8"]}}}}}
        )
    )
    provider = "--providers.kubernetesingress"
    traefik = start(
        "traefik",
        "traefik",
        *ENTRY_POINTS,
        "--providers.file.filename=middlewares.yaml",
        f"{provider}.endpoint=https://{NODE}:6443",
        f"{provider}.token=admin",
        f"{provider}.certauthfilepath=ca.pem",
        "--global.checknewversion=false",
    )
    unittest.addModuleCleanup(traefik.kill)
    add_service("kube-system", "traefik", 8081)
    add_service("default", "app", 3000)


def add_service(namespace: str, name: str, port: int) -> None:
    """Creates a Service for a port of the node."""
    apiserver.create(
        f"/api/v1/namespaces/{namespace}/services",
        {"metadata": {"name": name}, "spec": {"ports": [{"name": "http", "port": port}]}},
    )
    apiserver.create(
        f"/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices",
        {
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4",
            "ports": [{"name": "http", "port": port}],
            "endpoints": [{"addresses": [NODE], "conditions": {"ready": True}}],
        },
    )


def add_ingress(host: str, **router: str) -> None:
    """Creates an Ingress for the app, with settings for Traefik's router."""
    annotations = {
        f"traefik.ingress.kubernetes.io/router.{key}": value for key, value in router.items()
    }
    backend = {"service": {"name": "app", "port": {"name": "http"}}}
    paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
    apiserver.create(
        "/apis/networking.k8s.io/v1/namespaces/default/ingresses",
        {
            "metadata": {"name": host, "annotations": annotations},
            "spec": {"rules": [{"host": host, "http": {"paths": paths}}]},
        },
    )


class User:
    """An invited user on the internet."""

    def __init__(self, node: Pod, name: str, *flags: str) -> None:
        self.invite = node.execute("invite", name, *flags).strip()
        self.pico = [
            *cluster().other_visitor.enter,
            "env",
            "SSL_CERT_FILE=trusted.pem",
            f"PICO_CONFIG_DIR={node.namespace}-{name}",
            str(PICO),
        ]
        run(*self.pico, "login", self.invite)


class PublicServer(unittest.TestCase):
    node: Pod

    @classmethod
    def setUpClass(cls) -> None:
        release = Release("public")
        config = {
            "acme": {"directory": ACME_DIRECTORY},
            "proxy": {
                "ports": ["20000-20031", 25565],
                "tcp": [{"bind-addr": ":25", "endpoint": "bob-app"}],
            },
        }
        release.deploy(
            "--values",
            VALUES / "public-values.yaml",
            values={"image": IMAGE, "server": {"config": config}},
        )
        cls.addClassCleanup(release.uninstall)
        release.publish("198.51.100.7", "example.com")
        cls.node = release.wait_for_pods(3)[0]
        until("the certificate", lambda: cluster().visitor.get("https://example.com/"))

    def test_a_user_opens_ports_and_bans_a_visitor(self) -> None:
        visitor, other = cluster().visitor, cluster().other_visitor
        # Bob adopts the endpoint of the fixed port.
        bob = User(self.node, "bob", "--adopt")
        run(*bob.pico, "port", "add", "bob-app")
        port = re.findall(r"\b2\d{4}\b", run(*bob.pico, "port", "list"))[0]
        run(*bob.pico, "rule", "set", "bob-app", "--access", "public")
        for listener in [("tcp", "bob-app", APP), ("http", "bob-site", APP, "--public")]:
            self.addCleanup(start("bob", *bob.pico, "agent", *listener).terminate)
        site = "https://bob-site.example.com/"
        for url in (f"http://example.com:{port}/", "http://example.com:25/", site):
            visitor.wait_for(url)
        run(*bob.pico, "rule", "set", "bob-site", "--deny-networks", visitor.address)
        visitor.wait_for(site, 403)
        self.assertEqual(other.get(site)[0], 200)

    def test_an_agent_with_an_invite_publishes_the_sites_of_traefik(self) -> None:
        visitor = cluster().visitor
        alice = User(self.node, "alice")
        release = Release("home")
        release.add_secret("pico-agent", {"token": alice.invite})
        release.deploy("--values", VALUES / "invite-values.yaml", values={"image": IMAGE})
        self.addCleanup(release.uninstall)
        release.wait_for_pods(2)
        cluster().dns.records |= {
            "*.home.example.org": "alice-home.example.com",
            "_acme-challenge.home.example.org": "home.example.org._acme-challenge.example.com",
        }
        run(*alice.pico, "domain", "add", "*.home.example.org", "alice-home")
        add_ingress("unlisted.home.example.org")
        add_ingress("nas.lan", entrypoints="pico")
        add_ingress("allowlist.home.example.org", entrypoints="pico", middlewares="private@file")
        add_ingress("git.home.example.org", entrypoints="pico")

        url = "https://git.home.example.org/"
        visitor.wait_for(url)
        headers = json.loads(visitor.get(url)[1])
        self.assertEqual(headers["x-forwarded-proto"], "https")
        self.assertEqual(headers["x-forwarded-for"].split(",")[0], visitor.address)

        # Traefik serves these two sites, but not through Pico.
        self.assertEqual(
            visitor.get(f"http://{NODE}:8080/", "-HHost: unlisted.home.example.org")[0], 200
        )
        self.assertEqual(visitor.get("https://unlisted.home.example.org/")[0], 404)
        self.assertEqual(visitor.get(f"http://{NODE}:8081/", "-HHost: nas.lan")[0], 200)
        self.assertEqual(
            visitor.get(url, "-HHost: nas.lan", "-Hx-pico-endpoint: alice-home")[0], 404
        )

        # The manual warns that Traefik's allowlist checks the agent's address.
        self.assertEqual(
            visitor.get(f"http://{NODE}:8081/", "-HHost: allowlist.home.example.org")[0], 403
        )
        self.assertEqual(visitor.get("https://allowlist.home.example.org/")[0], 200)


class OtherServers(unittest.TestCase):
    def test_behind_an_ingress_a_revocation_outlasts_all_pods(self) -> None:
        visitor = cluster().visitor
        release = Release("ingress")
        run(PICO, "cert", "server", "example.com", "*.example.com")
        release.add_secret(
            "pico-tls",
            {
                "tls.crt": pathlib.Path("example.com.pem").read_text(),
                "tls.key": pathlib.Path("example.com.key").read_text(),
            },
        )
        release.deploy("--values", VALUES / "ingress-values.yaml", values={"image": IMAGE})
        self.addCleanup(release.uninstall)
        cluster().dns.records |= {"example.com": NODE, "*.example.com": NODE}
        old = release.wait_for_pods(3)

        until(
            "the Ingress", lambda: visitor.get("https://example.com/pico/v1/api/tenants")[0] == 401
        )
        carol = User(old[0], "carol")
        self.addCleanup(start("carol", *carol.pico, "agent", "http", "carol-site", APP, "--public").terminate)
        url = "https://carol-site.example.com/"
        visitor.wait_for(url)
        self.assertEqual(
            json.loads(visitor.get(url)[1])["x-forwarded-for"].split(",")[0], visitor.address
        )

        keys = old[0].directory / "pico/tokens.keys"
        token = run(
            PICO, "token", "create", "shop", "--subject=leaked", "--keys-file", keys
        ).strip()
        old[0].execute("revoke", "subject", "leaked", "--yes")
        apiserver.request("DELETE", f"{release.api}/pods")
        until("the pods to exit", lambda: all(pod.process.poll() is not None for pod in old))
        release.wait_for_pods(3)
        visitor.wait_for(url)
        with self.assertRaisesRegex(CommandError, "revoked"):
            run(
                "env",
                "SSL_CERT_FILE=trusted.pem",
                f"PICO_CONNECT_TOKEN={token}",
                "timeout",
                "60",
                PICO,
                "agent",
                "http",
                "shop",
                APP,
                "--connect.url=https://example.com",
            )

    def test_an_agent_registers_with_its_service_account(self) -> None:
        release = Release("shop-a")
        apiserver.create(f"{release.api}/serviceaccounts", {"metadata": {"name": "web"}})
        release.deploy(
            "--values",
            VALUES / "service-account-values.yaml",
            values={"image": IMAGE, "server": {"replicas": 1}, "agent": {"replicas": 1}},
        )
        self.addCleanup(release.uninstall)
        _, node = release.wait_for_pods(2)
        self.assertIn("web.shop-a", node.execute("status", "endpoints"))

    def test_an_agent_connects_to_nodes_with_a_public_certificate(self) -> None:
        release = Release("tls")
        run(PICO, "cert", "server", "tls.example", "*.tls.example")
        release.add_secret(
            "tls",
            {
                "tls.crt": pathlib.Path("tls.example.pem").read_text(),
                "tls.key": pathlib.Path("tls.example.key").read_text(),
            },
        )
        release.deploy(
            values={
                "image": IMAGE,
                "agent": {"replicas": 1, "listeners": [SHOP]},
                "server": {
                    "replicas": 1,
                    "secrets": {"tls": "tls"},
                    "config": {"proxy": {"public-url": "https://*.tls.example"}},
                },
            }
        )
        self.addCleanup(release.uninstall)
        release.wait_for_pods(2)
        cluster().dns.records["shop.tls.example"] = release.service()["clusterIP"]
        cluster().visitor.wait_for("https://shop.tls.example/")

    def test_the_api_server_accepts_the_values_for_each_cloud(self) -> None:
        for file in sorted(VALUES.glob("clouds/*.yaml")):
            release = Release(file.stem)
            release.deploy("--values", VALUES / "public-values.yaml", "--values", file)
            self.assertEqual(release.service()["externalTrafficPolicy"], "Local")
