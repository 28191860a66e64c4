"""Generated lists."""
import ipaddress
from collections.abc import Iterable, Iterator

FIRST_ADDRESS = ipaddress.IPv4Address("11.0.0.0")


def addresses(count: int) -> Iterator[str]:
    """Returns IP addresses with gaps between them, so that they cannot be merged into ranges."""
    return (str(FIRST_ADDRESS + 7 * number) for number in range(count))


def users(count: int) -> Iterator[str]:
    return (f"user{number}:secret{number}" for number in range(count))


def paths(count: int) -> list[str]:
    """Returns patterns, of which the last matches `/last/page`."""
    return [*(f"/section{number}/*" for number in range(count - 1)), "/last/*"]


def lines(*groups: Iterable[str]) -> Iterator[str]:
    return (f"{entry}\n" for group in groups for entry in group)
