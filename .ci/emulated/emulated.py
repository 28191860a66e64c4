"""Runs a foreign build against a native node: emulated.py wine|qemu BUILD NATIVE_BUILD"""

import hashlib
import http.client
import os
import shutil
import signal
import ssl
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path

from fixture import (
    REMOTE_NAME,
    TIMEOUT,
    Echo,
    Node,
    Program,
    port_of,
    serve,
    serve_proxy,
)

# Larger than the initial flow control windows.
BODY = os.urandom(1 << 20)
INTERNET_SETTINGS = r"HKCU\Software\Microsoft\Windows\CurrentVersion\Internet Settings"
ROOT_STORE = r"HKLM\Software\Microsoft\SystemCertificates\Root\Certificates"


def login(pico: Program, node: Node) -> None:
    assert "Logged in" in pico.run("login", stdin=node.invite)
    assert node.url in pico.run("profile", "list")


def http_service(pico: Program, node: Node) -> None:
    agent = pico.start("http", "--public", str(serve(pico.stack, Echo)), "--json")
    endpoint = agent.expect(event="online")["endpoint"]
    assert node.request(endpoint, "/", BODY) == (200, BODY)
    agent.interrupt()
    agent.expect(event="stopped")


def folder(pico: Program, node: Node) -> None:
    site = pico.directory / "my site"
    (site / "sub").mkdir(parents=True)
    (site / "sub" / "a b.bin").write_bytes(BODY)
    (site / ".env").write_text("secret")
    agent = pico.start("http", "--public", "./my site", "--json")
    endpoint = agent.expect(event="online")["endpoint"]
    assert node.request(endpoint, "/sub/a%20b.bin") == (200, BODY)
    for path in ["/.env", "/sub%5c..%5c..%5cca.key", "/NUL", "/sub/a%20b.bin::$DATA"]:
        assert node.request(endpoint, path)[0] == 404, path
    agent.interrupt()


def forward(pico: Program, _: Node) -> None:
    agent = pico.start("tcp", str(serve(pico.stack, Echo)), "--json")
    endpoint = agent.expect(event="online")["endpoint"]
    # The first TLS handshake of an unoptimized build under QEMU can exceed the default timeout.
    forwarder = pico.start("forward", endpoint, "127.0.0.1:0", "--timeout", f"{TIMEOUT}s")
    port = port_of(forwarder.expect(message="forwarding"))
    client = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)
    client.request("POST", "/", BODY)
    with client.getresponse() as response:
        assert response.read() == BODY
    forwarder.interrupt()
    agent.interrupt()


def sizes(pico: Program, _: Node) -> None:
    show = ["config", "show", "server", "--upstream.limit.tunnel-window"]
    assert "3GiB" in pico.run(*show, "3GiB")
    assert "32-bit" in pico.run(*show, "5GiB", status=2)


def private_files(pico: Program, node: Node) -> None:
    # Wine derives a file's mode from its ACL, but adds the entries of the parent directory even to
    # a protected ACL. In a private directory, the mode therefore shows whether Pico has set one.
    directory = pico.directory / "secrets"
    directory.mkdir(0o700)
    pico.run("login", stdin=node.invite, PICO_CONFIG_DIR="secrets")
    for _ in range(2):
        pico.run("cert", "server", "a.test", "--dir", "secrets", "--force")
    for file in [
        next(directory.glob("profiles/*.json")),
        directory / "ca.key",
        directory / "a.test.key",
    ]:
        assert file.stat().st_mode & 0o007 == 0, file
    assert (directory / "a.test.pem").stat().st_mode & 0o004


def device_names(pico: Program, node: Node) -> None:
    assert "device" in pico.run("login", "--profile", "nul", stdin=node.invite, status=2)


def standard_input(pico: Program, node: Node) -> None:
    arguments = ["login", "--url", node.url, "--token-file", "/dev/stdin"]
    assert " as ann" in pico.run(*arguments, stdin=node.invite, PICO_CONFIG_DIR="other")


def local_time(pico: Program, _: Node) -> None:
    agent = pico.start("http", "--public", str(serve(pico.stack, Echo)))
    line = agent.lines.get(timeout=TIMEOUT) or ""
    printed = datetime.fromisoformat(line[:19] + "+09:00")
    assert abs(time.time() - printed.timestamp()) < 3600, line
    agent.child.kill()


def hidden_files(pico: Program, node: Node) -> None:
    (pico.directory / "site" / "private").mkdir(parents=True)
    for name in ["shown.txt", "hidden.txt", "private/a.txt"]:
        (pico.directory / "site" / name).write_text("text")
    for name in ["hidden.txt", "private"]:
        wine(pico).run("attrib", "+h", rf"site\{name}")
    agent = pico.start("http", "--public", r".\site", "--json")
    endpoint = agent.expect(event="online")["endpoint"]
    paths = ["/shown.txt", "/hidden.txt", "/private/a.txt"]
    assert [node.request(endpoint, path)[0] for path in paths] == [200, 404, 404]
    agent.interrupt()


def system_proxy(pico: Program, node: Node) -> None:
    proxy = f"127.0.0.1:{serve_proxy(pico.stack, node)}"
    set_value(pico, INTERNET_SETTINGS, "ProxyServer", "REG_SZ", f"https={proxy}")
    set_value(pico, INTERNET_SETTINGS, "ProxyEnable", "REG_DWORD", "1")
    server = ["--connect.url", f"https://{REMOTE_NAME}:{node.port}"]
    access = ["--connect.token", node.invite.strip(), "--connect.tls.root-cas", "ca.pem"]
    agent = pico.start("http", "--public", str(serve(pico.stack, Echo)), "--json", *server, *access)
    assert agent.expect(event="proxy")["from"] == "system settings"
    assert node.request(agent.expect(event="online")["endpoint"], "/", b"a") == (200, b"a")
    agent.interrupt()
    assert proxy in pico.run("config", "show", "agent", *server)
    set_value(pico, INTERNET_SETTINGS, "ProxyOverride", "REG_SZ", "<local>;*.test")
    assert proxy not in pico.run("config", "show", "agent", *server)


def service(pico: Program, node: Node) -> None:
    pico.run("service", "install", "http", str(serve(pico.stack, Echo)), "--name", "shop", "--public")
    deadline = time.monotonic() + TIMEOUT
    while node.request("ann-shop", "/", b"a") != (200, b"a"):
        assert time.monotonic() < deadline, pico.run("service", "status", "shop")
        time.sleep(0.2)
    assert "running" in pico.run("service", "status", "shop")
    assert "Restarted" in pico.run("service", "restart", "shop")
    pico.run("service", "uninstall", "shop")
    assert node.request("ann-shop", "/", b"a")[0] >= 400


def certificate_store(pico: Program, node: Node) -> None:
    port = serve(pico.stack, Echo, issue_chain(pico.stack, pico.directory))

    def status(*flags: str) -> int:
        agent = pico.start("http", "--public", f"https://localhost:{port}", "--json", *flags)
        status, _ = node.request(agent.expect(event="online")["endpoint"], "/", b"a")
        agent.interrupt()
        return status

    # Wine's own verifier would accept this chain without its root.
    assert status() == 502
    add_root(pico, "root.pem")
    assert status() == 200
    assert status("--service.tls.server-name", "other.test") == 502


def issue_chain(stack: ExitStack, directory: Path) -> ssl.SSLContext:
    """Creates root.pem, and returns the TLS settings of a server under an intermediate CA."""

    # Without a CRL, Wine's verifier would reject every chain, trusted or not.
    class Crl(Echo):
        def do_GET(self) -> None:
            self.respond((directory / "crl.der").read_bytes())

    openssl = Program(stack, directory, "openssl")
    ca = ["-addext", "keyUsage=keyCertSign,cRLSign"]
    leaf = ["-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=DNS:localhost"]
    leaf += ["-addext", f"crlDistributionPoints=URI:http://127.0.0.1:{serve(stack, Crl)}/crl"]
    for name, arguments in [
        ("root", ca),
        ("middle", [*ca, "-CA", "root.pem", "-CAkey", "root.key"]),
        ("leaf", [*leaf, "-CA", "middle.pem", "-CAkey", "middle.key"]),
    ]:
        files = ["-keyout", f"{name}.key", "-out", f"{name}.pem"]
        openssl.run("req", "-x509", "-noenc", "-subj", f"/CN={name}", *files, *arguments)
    (directory / "ca.conf").write_text("[ca]\ndefault_ca=ca\ndatabase=index\ndefault_md=sha256\n")
    (directory / "index").touch()
    issuer = ["-config", "ca.conf", "-cert", "middle.pem", "-keyfile", "middle.key"]
    crl = openssl.run("ca", "-gencrl", "-crldays", "1", *issuer)
    openssl.run("crl", "-outform", "DER", "-out", "crl.der", stdin=crl)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    chain = directory / "chain.pem"
    chain.write_text("".join((directory / f"{it}.pem").read_text() for it in ["leaf", "middle"]))
    tls.load_cert_chain(chain, directory / "leaf.key")
    return tls


def add_root(pico: Program, file: str) -> None:
    der = ssl.PEM_cert_to_DER_cert((pico.directory / file).read_text())
    key = rf"{ROOT_STORE}\{hashlib.sha1(der).hexdigest().upper()}"
    # A serialized certificate: the property ID, the encoding and the length.
    set_value(pico, key, "Blob", "REG_BINARY", (struct.pack("<III", 32, 1, len(der)) + der).hex())


def wine(pico: Program) -> Program:
    return Program(pico.stack, pico.directory, "wine", **pico.variables)


def set_value(pico: Program, key: str, name: str, kind: str, value: str) -> None:
    wine(pico).run("reg", "add", key, "/v", name, "/t", kind, "/d", value, "/f")


def under_wine(stack: ExitStack, directory: Path, build: str) -> Program:
    program = shutil.copy(build, directory)
    source, library = Path(__file__).with_name("prng.c"), directory / "bcryptprimitives.dll"
    subprocess.run(
        ["x86_64-w64-mingw32-gcc", "-shared", source, "-ladvapi32", "-o", library], check=True
    )
    variables = {
        "WINEPREFIX": str(directory / "wine"),
        "WINEDEBUG": "-all",
        "WINEDLLOVERRIDES": "mscoree,mshtml=",
        "TZ": "Asia/Tokyo",
    }
    (directory / "wine").mkdir()

    # Wine's background processes would keep the pipes of `Program.run` open.
    def run(*command: str, check: bool = True) -> None:
        null, environment = subprocess.DEVNULL, pico.variables
        subprocess.run(command, env=environment, stdout=null, stderr=null, check=check)

    pico = Program(stack, directory, "wine", str(program), **variables)
    run("wineserver", "--persistent")
    stack.callback(run, "wineserver", "--wait", check=False)
    stack.callback(run, "wineserver", "--kill", check=False)
    run("wine", "wineboot", "--init")
    # A service runs from a copy of the program in another directory.
    shutil.copy(library, directory / "wine/drive_c/windows/system32")
    # In the session that has created its prefix, Wine cannot start a new service.
    for flag in ["--kill", "--wait", "--persistent"]:
        run("wineserver", flag)
    run("wine", "wineboot")
    return pico


def main() -> None:
    emulator, (build, native) = sys.argv[1], map(os.path.abspath, sys.argv[2:])
    # A background job ignores SIGINT, and its children would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    checks: list[Callable[[Program, Node], None]] = [login, http_service, folder, forward]
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        node = Node(Program(stack, directory, native))
        if emulator == "wine":
            pico = under_wine(stack, directory, build)
            checks += [service, private_files, device_names, standard_input, local_time]
            checks += [hidden_files, system_proxy, certificate_store]
        else:
            pico = Program(stack, directory, "qemu-arm", "-L", "/usr/arm-linux-gnueabihf", build)
            checks += [sizes]
        for check in checks:
            started = time.monotonic()
            check(pico, node)
            print(f"{check.__name__}: ok, {time.monotonic() - started:.0f} s", flush=True)


if __name__ == "__main__":
    main()
