"""A DNS server for the names of Services, and for the public records that a test creates."""

import fnmatch
import socket
import struct
import threading
import urllib.error

import apiserver
from host import NODE

A, CNAME = 1, 5


class NameServer:
    def __init__(self) -> None:
        # Maps a name, which may have a wildcard, to an IPv4 address or to a CNAME target.
        self.records: dict[str, str] = {}
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((NODE, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        while True:
            query, client = self.socket.recvfrom(512)
            self.socket.sendto(self.respond(query), client)

    def respond(self, query: bytes) -> bytes:
        labels, end = [], 12
        while length := query[end]:
            labels.append(query[end + 1 : end + 1 + length].decode().lower())
            end += 1 + length
        name, kind = ".".join(labels), int.from_bytes(query[end + 1 : end + 3], "big")
        values = self.look_up(name)
        answers = []
        if values and not values[0][0].isdigit():
            answers.append(record(name, CNAME, encode(values[0])))
            name, values = values[0], self.look_up(values[0])
        if kind == A:
            answers += [record(name, A, socket.inet_aton(address)) for address in values]
        flags = 0x8180 if answers or values else 0x8183
        header = query[:2] + struct.pack("!5H", flags, 1, len(answers), 0, 0)
        return header + query[12 : end + 5] + b"".join(answers)

    def look_up(self, name: str) -> list[str]:
        if name.endswith(".svc") and name.count(".") == 2:
            return service_addresses(*name.split(".")[:2])
        if name in self.records:
            return [self.records[name]]
        return [value for pattern, value in self.records.items() if fnmatch.fnmatch(name, pattern)]


def service_addresses(name: str, namespace: str) -> list[str]:
    try:
        address = apiserver.get(f"/api/v1/namespaces/{namespace}/services/{name}")["spec"][
            "clusterIP"
        ]
    except urllib.error.HTTPError:
        return []
    if address != "None":
        return [address]
    slices = apiserver.get(
        f"/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices"
        f"?labelSelector=kubernetes.io/service-name={name}"
    )["items"]
    return [
        endpoint["addresses"][0]
        for part in slices
        for endpoint in part["endpoints"] or []
        if endpoint["conditions"]["ready"]
    ]


def encode(name: str) -> bytes:
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0"


def record(name: str, kind: int, data: bytes) -> bytes:
    return encode(name) + struct.pack("!HHIH", kind, 1, 0, len(data)) + data
