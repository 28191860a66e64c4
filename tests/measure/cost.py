#!/usr/bin/env python3
"""Measures the CPU time that nodes and agents use per request.

Run it manually on Linux, with `wrk`, `h2load` and `nginx` installed:

    ./cost.py PICO [--seconds S] [--rounds R] [--connections C]
                   [--against OTHER | --endpoints N | --tls | --nginx | --tcp | --latency | --workers
                    | --idle N]

By default, these cases alternate in slices of 50 ms, so that background load affects them equally.
Compare their ratios, not the absolute figures. Each ratio is the median over the rounds.

  local    the entry node holds the tunnel
  remote   another node holds the tunnel, so that each request crosses a link
  relayed  like local, with the tunnel passing through `haproxy` in TCP mode, if it is installed
  other    like local, with the binary OTHER, to measure the effect of a change
  other2   like remote, with the binary OTHER
  peers    like local, in a cluster with as many nodes as crowded, but without the N endpoints
  crowded  like local, in a cluster that serves N more endpoints

The ratio of crowded to peers isolates the cost of N endpoints from that of a larger cluster. The
script changes no system limits: it spreads the endpoints over as many nodes and agents as the file
descriptor limit requires, and does so evenly to avoid rebalancing. Heartbeats are infrequent, so
that those of N tunnels do not dominate. Each node and agent has one worker. Idle CPU time is measured
in every round, and subtracted from the cost of a request.

Other modes:

  --tls      The cost of TLS for a node and its agent, compared with an nginx proxy. It measures small
             requests on C keep-alive connections, and one request per connection.
  --nginx    The cost of several kinds of requests, compared with a chain of two nginx proxies.
  --tcp      The cost of the same requests as raw bytes through a fixed port, compared with a chain of
             two HAProxy processes in TCP mode.
  --latency  The latency of one request at a time: direct, through Pico and through two nginx proxies.
  --workers  The cost of the same requests on nodes with more workers, compared with one worker.
  --idle N   The memory and CPU time of N idle tunnels.
"""
import argparse
import http.client
import operator
import os
import re
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time

from processes import cpu, memory

ARGS = argparse.ArgumentParser(description=__doc__.splitlines()[0])
ARGS.add_argument("pico")
ARGS.add_argument("--seconds", type=int, default=5)
ARGS.add_argument("--rounds", type=int, default=5)
ARGS.add_argument("--connections", type=int, default=64)
ARGS.add_argument("--against")
ARGS.add_argument("--endpoints", type=int, default=0)
ARGS.add_argument("--tls", action="store_true")
ARGS.add_argument("--nginx", action="store_true")
ARGS.add_argument("--tcp", action="store_true")
ARGS.add_argument("--latency", action="store_true")
ARGS.add_argument("--workers", action="store_true")
ARGS.add_argument("--idle", type=int)
ARGS = ARGS.parse_args()
PATIENCE = 600
BODY = 1024
IDLE = 2
# The length of one time slice, and the time allowed for its last requests to finish, in seconds.
TURN, SETTLE = 0.05, ARGS.connections / 10_000
HEARTBEAT = "10s" if ARGS.idle else "10m"
# The number of connections to one address for which Linux finds an ephemeral port quickly, with
# default settings.
PORTS = 14_000
PORT = 24_000
FOLDER = tempfile.mkdtemp(prefix="pico-cost-")
PROCESSES = []
NGINX = """daemon off; worker_processes 1; user root; pid {folder}/nginx.pid; error_log stderr error;
events {{ worker_connections 4096; }}
http {{ access_log off; keepalive_requests 1000000000; keepalive_timeout 300s;
client_max_body_size 0; proxy_request_buffering off; tcp_nodelay on;
client_body_temp_path {folder}/1; proxy_temp_path {folder}/2; fastcgi_temp_path {folder}/3;
uwsgi_temp_path {folder}/4; scgi_temp_path {folder}/5;
server {{ listen 127.0.0.1:{port}; location / {{ return 200 "{body}"; }}
location /large {{ root {folder}; }}
# Respond only after the whole request body has arrived.
location /upload {{ client_body_buffer_size 2m; proxy_request_buffering on; proxy_pass_request_body off;
proxy_set_header Content-Length ''; proxy_pass http://127.0.0.1:{port}/; }} }} {more} }}
"""
# The nginx configuration for a reverse proxy.
PASSING = """upstream service {{ server 127.0.0.1:{port}; keepalive 512; keepalive_requests 1000000000; }}
server {{ listen 127.0.0.1:{plain} backlog=4096; {more}
proxy_buffer_size 16k; proxy_buffers 16 16k; proxy_busy_buffers_size 64k;
location / {{ proxy_max_temp_file_size 0; proxy_pass http://service; proxy_http_version 1.1; proxy_set_header Connection ''; }} }}
"""


def start(*command):
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    PROCESSES.append(subprocess.Popen(command, **quiet))
    return PROCESSES[-1].pid


def answers(port, path, endpoint="-"):
    conn = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        conn.request("GET", path, headers={"x-pico-endpoint": endpoint})
        got = conn.getresponse()
        return got.status, got.read()
    except OSError:
        return 0, b""
    finally:
        conn.close()


def wait(what, holds):
    end = time.time() + PATIENCE
    while not holds():
        for process in PROCESSES:
            if (process.poll() or 0) > 0:
                sys.exit(f"cost.py: process exited with {process.returncode}: {' '.join(process.args)}")
        if time.time() > end:
            sys.exit(f"cost.py: timed out after {PATIENCE} s waiting until {what}")
        time.sleep(0.1)


class Node:
    """One `pico server` process."""

    def __init__(self, number, join=None, more=(), workers=1, pico=ARGS.pico):
        self.pico = pico
        base = PORT + 10 + 10 * number
        self.proxy, self.upstream, self.admin, self.gossip = range(base, base + 4)
        command = [pico, "server", "--workers", str(workers), "--log.level", "error"]
        for name in ("proxy", "upstream", "admin"):
            command += [f"--{name}.bind-addr", f"127.0.0.1:{getattr(self, name)}"]
        command += ["--gossip.bind-addr", f"127.0.0.1:{self.gossip}"]
        command += ["--cluster.node-id", f"node-{number}", "--upstream.heartbeat", HEARTBEAT]
        command += ["--state-dir", tempfile.mkdtemp(dir=FOLDER), *more]
        if join:
            command += ["--cluster.join", f"127.0.0.1:{join.gossip}"]
        self.pid = start(*command)
        wait("a node is ready", lambda: answers(self.admin, "/ready")[0] == 200)

    def agent(self, *endpoints, port=None, protocol="auto"):
        name = os.path.join(FOLDER, f"{self.proxy}.{len(PROCESSES)}.yaml")
        with open(name, "w") as file:
            file.write("listeners:\n")
            keys = f"protocol: {protocol}, addr: '127.0.0.1:{PORT}'"
            if protocol != "tcp":
                keys += ", access: {public: true}"
            file.writelines(f"  - {{endpoint: {endpoint}, {keys}}}\n" for endpoint in endpoints)
        url = f"http://127.0.0.1:{port or self.upstream}"
        rest = ["--connect.url", url, "--connect.heartbeat", HEARTBEAT, "--log.level", "error"]
        return start(self.pico, "agent", "start", "--config", name, *rest)

    def endpoints(self):
        for line in answers(self.admin, "/metrics")[1].decode().splitlines():
            if line.startswith("pico_endpoints "):
                return int(line.split()[1])
        return 0


def quiet(pids):
    """Returns the idle CPU usage of the processes, in nanoseconds per second."""
    before, begun = cpu(pids), time.monotonic()
    time.sleep(IDLE)
    return (cpu(pids) - before) / (time.monotonic() - begun)


def load(url, pids, connections=ARGS.connections, fields=(), script=None):
    """Runs `wrk`. Returns the CPU nanoseconds of `pids`, the request count and the elapsed
    seconds."""
    command = ["wrk", "-t1", f"-c{connections}", f"-d{ARGS.seconds}s", url]
    command += ["-s", script] if script else []
    for field in ("x-pico-endpoint: web", *fields):
        command += ["-H", field]
    before, begun = cpu(pids), time.monotonic()
    out = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    spent, took = cpu(pids) - before, time.monotonic() - begun
    return spent, requests(out), took


def requests(out):
    """Returns the request count from the output of `wrk`. Exits if any request failed."""
    if "Non-2xx" in out or "Socket errors" in out:
        sys.exit(f"cost.py: some requests failed:\n{out}")
    return next(int(line.split()[0]) for line in out.splitlines() if " requests in " in line)


def load_in_turns(cases):
    """Returns the result of `load` for each case. Each case has its own `wrk`, which is paused
    outside its time slice, because the speed of a shared machine varies from second to second."""
    command = ["wrk", "-t1", f"-c{ARGS.connections}", "-d1h", "-H", "x-pico-endpoint: web"]
    loaders, spent, took = {}, dict.fromkeys(cases, 0), dict.fromkeys(cases, 0)
    for left in reversed(range(round(ARGS.seconds / TURN))):
        for name, (node, pids) in cases.items():
            before, begun = cpu(pids), time.monotonic()
            if name not in loaders:
                url = f"http://127.0.0.1:{node.proxy}/"
                loaders[name] = subprocess.Popen([*command, url], stdout=subprocess.PIPE, text=True)
                PROCESSES.append(loaders[name])
            loaders[name].send_signal(signal.SIGCONT)
            time.sleep(TURN)
            loaders[name].send_signal(signal.SIGSTOP if left else signal.SIGINT)
            if not left:
                loaders[name].wait()
            time.sleep(SETTLE)
            spent[name] += cpu(pids) - before
            took[name] += time.monotonic() - begun
    return {name: (spent[name], requests(loaders[name].stdout.read()), took[name]) for name in cases}


def load_by_http2(url, pids, connections, streams):
    """Like `load`, but over HTTP/2, with `streams` concurrent requests per connection."""
    command = ["h2load", f"-c{connections}", f"-m{streams}", f"-D{ARGS.seconds}", url]
    before, begun = cpu(pids), time.monotonic()
    out = subprocess.check_output([*command, "-H", "x-pico-endpoint: web"], text=True)
    spent, took = cpu(pids) - before, time.monotonic() - begun
    if " 0 failed, 0 errored" not in out:
        sys.exit(f"cost.py: some requests failed:\n{out}")
    return spent, int(out.split(" succeeded")[0].split()[-1]), took


def crowd(first, nodes, endpoints):
    """Starts a node with an agent, plus `nodes` more nodes that serve `endpoints` endpoints in
    total. Returns the first node, and the PIDs of that node and its agent."""
    holder = Node(first)
    agent = holder.agent("web")
    for at in range(nodes):
        some = endpoints * (at + 1) // nodes - endpoints * at // nodes
        Node(first + 1 + at, holder).agent(*(f"crowd-{at}-{one}" for one in range(some)))
    begun = time.time()
    wait("all endpoints are known", lambda: holder.endpoints() > endpoints)
    print(f"{endpoints} endpoints are known after {time.time() - begun:.0f} s", flush=True)
    return holder, [holder.pid, agent]


def haproxy(port: int, to: int) -> int:
    """Starts HAProxy in TCP mode, which relays connections from `port` to `to`. Returns its PID."""
    name = f"{FOLDER}/haproxy.{port}.cfg"
    with open(name, "w") as file:
        file.write("global\n  nbthread 1\n  maxconn 2048\n  tune.bufsize 65536\n")
        file.write(f"listen relay\n  mode tcp\n  bind 127.0.0.1:{port}\n  server next 127.0.0.1:{to}\n")
    return int(start("haproxy", "-db", "-f", name))


def relayed():
    node, port = Node(2), PORT + 9
    return node, [node.pid, haproxy(port, node.upstream), node.agent("web", port=port)]


def cases():
    holder = Node(0)
    no_shortcuts = ["--cluster.shortcut-requests", "off"]
    other = Node(1, holder, no_shortcuts)
    agent = holder.agent("web")
    made = {"local": (holder, [holder.pid, agent])}
    made["remote"] = (other, [holder.pid, other.pid, agent])
    if shutil.which("haproxy"):
        made["relayed"] = relayed()
    if ARGS.against:
        node = Node(5, pico=ARGS.against)
        first, pids = Node(6, node, no_shortcuts, pico=ARGS.against), [node.pid, node.agent("web")]
        made["other"], made["other2"] = (node, pids), (first, [first.pid, *pids])
    elif ARGS.endpoints:
        room = min(resource.getrlimit(resource.RLIMIT_NOFILE)[1] - 200, PORTS)
        nodes = -(-ARGS.endpoints // room)
        made["peers"] = crowd(5, nodes, nodes)
        made["crowded"] = crowd(6 + nodes, nodes, ARGS.endpoints)
    for node, _ in made.values():
        wait("requests succeed", lambda node=node: answers(node.proxy, "/", "web")[0] == 200)
    return made


def nginx(name, port, more=""):
    os.makedirs(f"{FOLDER}/{name}")
    with open(f"{FOLDER}/{name}/nginx.conf", "w") as file:
        file.write(NGINX.format(folder=FOLDER, port=port, body="x" * BODY, more=more))
    # Return the PID of the single worker. The master process handles no requests.
    master = start("nginx", "-e", "stderr", "-p", FOLDER, "-c", f"{FOLDER}/{name}/nginx.conf")
    wait("nginx responds", lambda: answers(port, "/")[0] == 200)
    with open(f"/proc/{master}/task/{master}/children") as file:
        return int(file.read().split()[0])


def compare_tls():
    pem = f"{FOLDER}/both.pem"
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    command += f" -subj /CN=localhost -keyout {pem} -out {pem}.cert"
    subprocess.run(command.split(), check=True, capture_output=True)
    with open(pem, "a") as both, open(f"{pem}.cert") as cert:
        both.write(cert.read())
    node = Node(0, more=["--proxy.tls.cert", pem, "--proxy.tls.accept-plain", "true"])
    agent = node.agent("web")
    wait("requests succeed", lambda: answers(node.proxy, "/", "web")[0] == 200)
    ports = {"plain": PORT + 2, "tls": PORT + 3}
    tls = f"""listen 127.0.0.1:{ports['tls']} ssl; ssl_certificate {pem}; ssl_certificate_key {pem};
    ssl_protocols TLSv1.3;"""
    passing = nginx("passing", PORT + 1, PASSING.format(port=PORT, plain=ports["plain"], more=tls))
    systems = {
        "pico": ([node.pid, agent], {"plain": node.proxy, "tls": node.proxy}),
        "nginx": ([passing], ports),
    }
    kinds = {"request": ("/", ARGS.connections, ()),
             "connection": ("/", 32, ("Connection: close",))}
    for kind, (path, connections, fields) in kinds.items():
        costs = {}
        for _ in range(ARGS.rounds):
            for name, (pids, at) in systems.items():
                for wire, scheme in (("plain", "http"), ("tls", "https")):
                    url = f"{scheme}://127.0.0.1:{at[wire]}{path}"
                    spent, count, _ = load(url, pids, connections, fields)
                    costs.setdefault((name, wire), []).append(spent / count / 1000)
        cost = {key: statistics.median(all) for key, all in costs.items()}
        adds = [cost[name, "tls"] - cost[name, "plain"] for name in systems]
        told = "; ".join(f"{name} {cost[name, 'plain']:.0f} us plain, {cost[name, 'tls']:.0f} us TLS"
                         for name in systems)
        total = cost["pico", "tls"] / cost["nginx", "tls"]
        print(f"{kind:10} {told}; relative to nginx: TLS overhead {adds[0] / adds[1]:.2f}, "
              f"total {total:.2f}", flush=True)


def pair(number=0, workers=1):
    """Starts a node and its agent. Returns their PIDs, and the ports for HTTP/1 and HTTP/2."""
    node = Node(number, workers=workers)
    agent = node.agent("web")
    wait("requests succeed", lambda: answers(node.proxy, "/", "web")[0] == 200)
    return [node.pid, agent], node.proxy, node.proxy


def two_nginx():
    """Starts a chain of two nginx proxies. Returns the same values as `pair`."""
    second = nginx("second", PORT + 1, PASSING.format(port=PORT, plain=PORT + 2, more=""))
    more = f"listen 127.0.0.1:{PORT + 5} http2;"
    first = nginx("first", PORT + 3, PASSING.format(port=PORT + 2, plain=PORT + 4, more=more))
    return [first, second], PORT + 4, PORT + 5


def compare_tcp() -> None:
    fixed, first, second = PORT + 1, PORT + 2, PORT + 3
    node = Node(0, more=["--proxy.tcp", f"bind-addr=127.0.0.1:{fixed},endpoint=web"])
    systems = {"two haproxy": ([haproxy(first, second), haproxy(second, PORT)], first, None),
               "pico": ([node.pid, node.agent("web", protocol="tcp")], fixed, None)}
    wait("requests succeed", lambda: answers(fixed, "/")[0] == answers(first, "/")[0] == 200)
    compare(systems)


def compare(systems):
    """Prints the cost of each kind of request for each system, and its ratio to the first
    system."""
    upload = f"{FOLDER}/upload.lua"
    with open(upload, "w") as file:
        file.write('wrk.method = "POST" wrk.body = string.rep("x", 1048576)')
    kinds = {
        "one at a time": (load, "/", 1),
        "64 connections": (load, "/", 64),
        "512 connections": (load, "/", 512),
        "without keep-alive": (load, "/", 32, ["Connection: close"]),
        "64 KiB response": (load, "/large.64", 64),
        "1 MiB response": (load, "/large", 8),
        "1 MiB request": (load, "/upload", 8, [], upload),
        "HTTP/2, one at a time": (load_by_http2, "/", 1, 1),
        "HTTP/2, 32 streams": (load_by_http2, "/", 1, 32),
        "HTTP/2, 32 connections": (load_by_http2, "/", 32, 1),
    }
    print("initial memory, KiB:", {name: memory(pids[0]) for name, (pids, *_) in systems.items()})
    for kind, (by, path, *how) in kinds.items():
        if by is load_by_http2 and ARGS.tcp:
            continue
        costs = {name: [] for name in systems}
        for _ in range(ARGS.rounds):
            for name, (pids, http1, http2) in systems.items():
                url = f"http://127.0.0.1:{http1 if by is load else http2}{path}"
                spent, count, _ = by(url, pids, *how)
                costs[name].append(spent / count / 1000)
        print(f"{kind:22}", end="")
        for name, own in costs.items():
            ratio = statistics.median(map(operator.truediv, own, next(iter(costs.values()))))
            print(f"   {name} {statistics.median(own):5.0f} us, {ratio:.2f}", end="")
        print(flush=True)


def percentiles(port: int) -> list[float]:
    """Returns the median and the 99th percentile of the latency, in microseconds."""
    command = ["wrk", "-t1", "-c1", f"-d{ARGS.seconds}s", "--latency", "-H", "x-pico-endpoint: web"]
    out = subprocess.check_output([*command, f"http://127.0.0.1:{port}/"], text=True)
    requests(out)
    found = re.findall(r"^ +(?:50|99)% +([\d.]+)(\w+)", out, re.MULTILINE)
    return [float(number) * {"us": 1, "ms": 1e3, "s": 1e6}[unit] for number, unit in found]


def compare_latency() -> None:
    holder = Node(0)
    entry = Node(1, holder, ["--cluster.shortcut-requests", "off"])
    holder.agent("web")
    wait("requests succeed", lambda: answers(entry.proxy, "/", "web")[0] == 200)
    ports = {"direct": PORT, "one node": holder.proxy, "two nodes": entry.proxy,
             "two nginx": two_nginx()[1]}
    rounds = [[percentiles(port) for port in ports.values()] for _ in range(ARGS.rounds)]
    for name, results in zip(ports, zip(*rounds)):
        median, tail = map(statistics.median, zip(*results))
        print(f"{name:10} median {median:5.0f} us, p99 {tail:5.0f} us")


def at_rest():
    few, *_ = pair(1)
    node = Node(0)
    many = [node.pid, node.agent(*(f"e{one}" for one in range(ARGS.idle)))]
    wait("all endpoints are known", lambda: node.endpoints() >= ARGS.idle)
    # Wait for the tunnels to become idle, then measure over four heartbeats.
    time.sleep(80)
    before = [cpu([pid]) for pid in many]
    time.sleep(60)
    for name, pid, alone, spent in zip(("node", "agent"), many, few, before):
        each = (memory(pid) - memory(alone)) / ARGS.idle
        print(f"{name:5} {each:.1f} KiB per tunnel, {(cpu([pid]) - spent) / 60e9:.1%} of a core in total")


def main():
    for name, size in (("large", 1 << 20), ("large.64", 1 << 16)):
        with open(f"{FOLDER}/{name}", "wb") as file:
            file.write(bytes(size))
    nginx("service", PORT)
    if ARGS.nginx:
        return compare({"two nginx": two_nginx(), "pico": pair()})
    if ARGS.tcp:
        return compare_tcp()
    if ARGS.latency:
        return compare_latency()
    if ARGS.workers:
        return compare({f"{some}:": pair(at, some) for at, some in enumerate((1, 2, 16, 64))})
    if ARGS.idle:
        return at_rest()
    if ARGS.tls:
        return compare_tls()
    made = cases()
    idle, costs, rates = ({name: [] for name in made} for _ in range(3))
    for at in range(ARGS.rounds):
        # Reverse the order in every other round, so that no case always follows the same case.
        order = dict(list(made.items())[:: -1 if at % 2 else 1])
        for name, (spent, count, took) in load_in_turns(order).items():
            idle[name].append(quiet(made[name][1]))
            costs[name].append((spent - idle[name][-1] * took) / count / 1000)
            rates[name].append(count / took)
    for name in made:
        of = {"crowded": "peers", "other2": "remote"}.get(name, "local")
        ratio = statistics.median(map(operator.truediv, costs[name], costs[of]))
        cost, rate = statistics.median(costs[name]), statistics.median(rates[name])
        spread = " ".join(f"{cost:.1f}" for cost in costs[name])
        rest = statistics.median(idle[name]) / 1e6
        print(f"{name:8} {cost:6.1f} us per request, {ratio:.2f} of {of}, {rate:6.0f} requests/s, "
              f"idle CPU {rest:.1f} ms/s   ({spread})")


try:
    main()
finally:
    for process in PROCESSES:
        process.terminate() if process.args[0] == "nginx" else process.kill()
    shutil.rmtree(FOLDER, ignore_errors=True)
