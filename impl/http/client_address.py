"""Finds the client address that a request counts against in per-address limits.

Each proxy appends the address of its own peer to ``X-Forwarded-For``. The header is therefore read from the right, and
only while the address so far is a trusted proxy: anything further left is the client's own claim.

An IPv6 client counts as its /64 network, because one host can use all of those addresses.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, IPv6Network, ip_address, ip_network

from telegraft.impl.http.limits import ADDRESS_MAX_CHARACTERS

IPV6_CLIENT_BITS = 64

MAX_PROXIES = 16
"""The longest chain of trusted proxies that is followed."""

CACHE_SIZE = 4096
"""The number of parsed addresses that are kept."""

_WITH_PORT = re.compile(r"\[(.*)\](?::[0-9]+)?|([0-9.]+):[0-9]+")
"""Some load balancers append the client's port."""


def is_trusted(peer: str, proxies: frozenset[str]) -> bool:
    """Return whether the peer's address is among ``proxies``, which holds IP addresses and CIDR ranges."""
    return _classify(peer, proxies)[1]


def client_address(peer: str, headers: Iterable[tuple[bytes, bytes]], proxies: frozenset[str]) -> str:
    """Return the IPv4 address or IPv6 network of the client of a request from ``peer``. A proxy that names no client
    counts as the client itself."""
    client, is_proxy = _classify(peer, proxies)
    if is_proxy:
        forwarded = b",".join([value for name, value in headers if name == b"x-forwarded-for"])
        for entry in reversed(forwarded.rsplit(b",", MAX_PROXIES)[-MAX_PROXIES:]):
            address, is_proxy = _classify(entry.strip()[:ADDRESS_MAX_CHARACTERS].decode("latin-1"), proxies)
            client = address or client
            if not is_proxy:
                break
    return client


@lru_cache(CACHE_SIZE)
def _classify(text: str, proxies: frozenset[str]) -> tuple[str, bool]:
    """Return what an address counts as, and whether it is a trusted proxy. Any other identifier counts as itself."""
    if found := _WITH_PORT.fullmatch(text):
        text = found[1] or found[2] or ""
    try:
        address = ip_address(text)
    except ValueError:
        return text, False
    if isinstance(address, IPv6Address):
        address = address.ipv4_mapped or address
    if isinstance(address, IPv4Address):
        client = str(address)
        spellings = [address, IPv6Address(f"::ffff:{address}")]
    else:
        client = str(IPv6Network((int(address), IPV6_CLIENT_BITS), strict=False))
        spellings = [address]
    return client, any(one in network for network in map(ip_network, proxies) for one in spellings)
