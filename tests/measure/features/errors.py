"""The reasons for which a job has no result."""
import http.client
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

TIMEOUT_SECONDS = 60


class Failure(Exception):
    """Pico has not done what the job was meant to time."""


class Skipped(Exception):
    """A program that the feature needs is missing."""


FAILURES = (Failure, OSError, http.client.HTTPException)


def retry(attempt: Callable[[], T], interval: float = 0.02) -> T:
    """Repeats `attempt` until it succeeds, or raises its error after the timeout."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            return attempt()
        except FAILURES:
            if time.monotonic() > deadline:
                raise
        time.sleep(interval)
