"""A minimal HTTP/2 client with one stream per connection (RFC 9113)."""
import socket
import struct

DATA, HEADERS, RST_STREAM, SETTINGS, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 7, 8
END_STREAM, END_HEADERS, ACK = 1, 4, 1
INITIAL_WINDOW_SIZE = 4
DEFAULT_WINDOW = 65_535
FRAME_MAX = 16_384
# The HPACK index of `:status: 200`.
STATUS_200 = b"\x88"


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack("!BBI", kind, flags, stream) + payload


class Stream:
    """A request whose windows never limit the response. A reset raises `ConnectionResetError`."""

    def __init__(self, peer: socket.socket, fields: dict[str, str], has_body: bool) -> None:
        self.peer = peer
        # The windows of the connection and of the stream.
        self.windows = [DEFAULT_WINDOW, DEFAULT_WINDOW]
        texts = [[len(text).to_bytes(1, "big") + text.encode() for text in field] for field in fields.items()]
        block = b"".join(b"\0" + name + value for name, value in texts)
        peer.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
                     + frame(SETTINGS, 0, 0, struct.pack("!HI", INITIAL_WINDOW_SIZE, 1 << 30))
                     + frame(WINDOW_UPDATE, 0, 0, struct.pack("!I", 1 << 30))
                     + frame(HEADERS, END_HEADERS | (0 if has_body else END_STREAM), 1, block))

    def is_accepted(self) -> bool:
        """Waits for the response, and returns whether its status is 200."""
        while True:
            kind, payload = self.read_frame()
            if kind == HEADERS:
                return STATUS_200 in payload[:4]

    def send(self, count: int) -> None:
        """Sends `count` zeros as the windows allow."""
        while count:
            length = min(count, FRAME_MAX, *self.windows)
            if length <= 0:
                if self.read_frame()[0] == HEADERS:
                    raise ConnectionResetError
                continue
            self.peer.sendall(frame(DATA, 0, 1, bytes(length)))
            self.windows = [window - length for window in self.windows]
            count -= length

    def read_frame(self) -> tuple[int, bytes]:
        header = self.read(9)
        kind, flags, stream = struct.unpack("!BBI", header[3:])
        payload = self.read(int.from_bytes(header[:3], "big"))
        if kind in (RST_STREAM, GOAWAY):
            raise ConnectionResetError
        if kind == WINDOW_UPDATE:
            self.windows[stream] += int.from_bytes(payload, "big")
        elif kind == SETTINGS and not flags & ACK:
            settings = dict(struct.iter_unpack("!HI", payload))
            self.windows[1] += settings.get(INITIAL_WINDOW_SIZE, DEFAULT_WINDOW) - DEFAULT_WINDOW
            self.peer.sendall(frame(SETTINGS, ACK, 0, b""))
        return kind, payload

    def read(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            if not (piece := self.peer.recv(count - len(data))):
                raise ConnectionResetError
            data += piece
        return data
