"""The address that a request counts against, with and without trusted proxies."""

import pytest

from telegraft.impl.http.client_address import MAX_PROXIES, client_address

PROXIES = frozenset({"10.0.0.5", "10.1.0.0/16", "fd00::/8"})


@pytest.mark.parametrize(
    ("peer", "forwarded", "client"),
    [
        ("192.0.2.1", ["192.0.2.9"], "192.0.2.1"),
        ("10.0.0.6", ["192.0.2.9, 10.0.0.5"], "10.0.0.6"),
        ("10.0.0.5", [], "10.0.0.5"),
        ("10.0.0.5", ["192.0.2.9,"], "10.0.0.5"),
        ("10.0.0.5", ["192.0.2.9"], "192.0.2.9"),
        ("10.1.2.3", ["192.0.2.8, 192.0.2.9"], "192.0.2.9"),
        ("10.0.0.5", ["192.0.2.8", "192.0.2.9, 10.1.0.1", "fd00::1"], "192.0.2.9"),
        ("10.0.0.5", ["192.0.2.8, unknown"], "unknown"),
        ("::ffff:10.0.0.5", ["::ffff:192.0.2.9"], "192.0.2.9"),
        ("fd00::1%eth0", ["192.0.2.9:4711"], "192.0.2.9"),
        ("10.0.0.5", ["[2001:DB8::1]:4711"], "2001:db8::/64"),
        ("2001:db8:0:1::2", ["192.0.2.9"], "2001:db8:0:1::/64"),
        ("10.0.0.5", ["192.0.2.9" + ", 10.1.0.1" * MAX_PROXIES], "10.1.0.1"),
    ],
)
def test_only_trusted_proxies_name_the_client(peer, forwarded, client):
    headers = [(b"x-real-ip", b"192.0.2.77"), *((b"x-forwarded-for", value.encode()) for value in forwarded)]
    assert client_address(peer, headers, PROXIES) == client
