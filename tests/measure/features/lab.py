"""The files and processes of one feature at one size."""
import contextlib
import functools
import itertools
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from processes import Process, memory, start

from features.client import Address, Request, send
from features.errors import TIMEOUT_SECONDS, Failure, Skipped, retry

# The optional programs, with the commands that build them.
BUILD_COMMANDS = {
    "pico-async-std": "cargo build --release -p pico-runtime-async-std",
    "pico-sim": "cargo build --release -p pico-sim",
    "benchmark": "cargo build --release -p pico-examples --bin benchmark",
    "benchmark-go": "go -C go build -o ../target/release/benchmark-go ./internal/benchmark",
}

# The namespace has no other users, and the kernel chooses higher numbers.
_PORTS = itertools.count(10_000)


@dataclass(frozen=True)
class Completed:
    output: str
    cpu_seconds: float
    peak_bytes: int


class Lab:
    """Has a temporary directory, and starts processes that stop with `stack`."""

    def __init__(self, stack: contextlib.ExitStack, programs: dict[str, Path]) -> None:
        self.stack = stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=Path.home())))
        self.pico = str(programs["pico"])
        self._programs = programs
        self._logs: dict[int, Path] = {}

    def program(self, name: str) -> str:
        if not self._programs[name].is_file():
            raise Skipped(f"{self._programs[name]} is not built: {BUILD_COMMANDS[name]}")
        return str(self._programs[name])

    def write(self, name: str, parts: Iterable[str]) -> str:
        """Replaces a file in one step. Returns its path."""
        draft = self.directory / "draft"
        with draft.open("w") as file:
            file.writelines(parts)
        # A starting process would wait until a new file has stopped changing.
        long_ago = time.time() - 3600
        os.utime(draft, (long_ago, long_ago))
        return str(draft.replace(self.directory / name))

    def start(self, *command: str, ready: tuple[Address, Request] | None = None) -> Process:
        """Starts a process, and waits until the request in `ready` succeeds."""
        with tempfile.NamedTemporaryFile(dir=self.directory, suffix=".log", delete=False) as log:
            process = start(self.stack, *command, stdout=log.fileno(), stderr=log.fileno())
        self._logs[process.pid] = Path(log.name)
        if ready:
            retry(lambda: process.poll() is not None or send(*ready))
        if process.poll() is not None:
            raise Failure(f"{describe(command)} has exited: {Path(log.name).read_text()[-400:].strip()}")
        return process

    def find(self, process: Process, pattern: str) -> str:
        """Waits until the output of a process matches `pattern`. Returns the first group."""
        def search() -> str:
            if match := re.search(pattern, self._logs[process.pid].read_text()):
                return match[1]
            raise Failure(f"the output has no {pattern}")

        return retry(search)

    def run(self, *command: str, status: int = 0) -> Completed:
        """Runs a command, which must exit with `status`."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        with tempfile.TemporaryFile("w+") as stdout, tempfile.TemporaryFile("w+") as stderr:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr)
            peak = 0
            while True:
                # The peak that wait4 reports includes the memory of this script.
                peak = max(peak, memory(process.pid, "VmHWM"))
                pid, result, usage = os.wait4(process.pid, os.WNOHANG)
                if pid:
                    break
                if time.monotonic() > deadline:
                    os.kill(process.pid, signal.SIGKILL)
                time.sleep(0.002)
            process.returncode = os.waitstatus_to_exitcode(result)
            stdout.seek(0)
            stderr.seek(0)
            output = stderr.read(1000) + stdout.read(1000) if process.returncode else stdout.read()
        if process.returncode != status:
            raise Failure(f"{describe(command)} has exited with {process.returncode}: {output[:400].strip()}")
        return Completed(output.strip(), usage.ru_utime + usage.ru_stime, peak * 1024)

    @functools.cached_property
    def keys(self) -> str:
        """The file with the keys of this lab's tokens."""
        return self.write("tokens.keys", [self.run(self.pico, "keygen").output])

    def token(self, *arguments: str) -> str:
        return self.run(self.pico, "token", "create", f"--keys-file={self.keys}", *arguments).output

    @functools.cached_property
    def service(self) -> Address:
        """The address of the HTTP service."""
        address = new_address()
        script = str(Path(__file__).with_name("service.py"))
        self.start(sys.executable, script, str(address.port), str(new_address().port), ready=(address, Request()))
        return address

    @property
    def echo(self) -> Address:
        """The address of the service that returns TCP data and UDP datagrams."""
        return Address(self.service.host, self.service.port + 1)


def new_address() -> Address:
    return Address("127.0.0.1", next(_PORTS))


def describe(command: tuple[str, ...]) -> str:
    return " ".join([Path(command[0]).name, *command[1:3]])
