"""The services behind the agents: `service.py HTTP_PORT ECHO_PORT`.

An HTTP response names the address at which the request has arrived, which identifies a replica.
`/large` has 1 MiB, `/slow` takes 50 ms and closes its connection, and an upgrade leads to an echo.
"""
import asyncio
import contextlib
import re
import socket
import sys
import threading

LARGE = bytes(1 << 20)
BACKLOG = 4096


async def serve_http(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    greeting = f"hello from {writer.get_extra_info('sockname')[0]}\n".encode()
    with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
        while True:
            head = (await reader.readuntil(b"\r\n\r\n")).lower()
            if length := re.search(rb"\ncontent-length: *(\d+)", head):
                await reader.readexactly(int(length[1]))
            if b"\nupgrade:" in head:
                writer.write(b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
                await serve_echo(reader, writer)
                return
            path = head.split()[1]
            if path == b"/slow":
                await asyncio.sleep(0.05)
                writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
                return
            body = LARGE if path == b"/large" else greeting
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))


async def serve_echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(1 << 18):
            writer.write(data)


def serve_datagrams(server: socket.socket) -> None:
    while True:
        server.sendto(*server.recvfrom(1 << 16))


async def main(http_port: int, echo_port: int) -> None:
    datagrams = socket.socket(type=socket.SOCK_DGRAM)
    datagrams.bind(("127.0.0.1", echo_port))
    threading.Thread(target=serve_datagrams, args=[datagrams], daemon=True).start()
    async with await asyncio.start_server(serve_echo, "127.0.0.1", echo_port, backlog=BACKLOG):
        # The namespace has only loopback addresses.
        server = await asyncio.start_server(serve_http, "0.0.0.0", http_port, backlog=BACKLOG)
        await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), int(sys.argv[2])))
