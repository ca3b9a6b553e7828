"""Log-ins beside a load: somebody logs in at one node, again and again, while others are served.

The node hashes a password for each of them, which keeps one core busy for some tens of milliseconds. The same load with
and without them, in turns, shows whether other requests notice.

A node limits the log-ins of one address. Each request therefore names another client in ``X-Forwarded-For``, which a
node believes if it knows this machine as a proxy; those that ``bench load`` starts for such a load do. At any other
node, somebody who is refused waits for as long as the answer says.
"""

from __future__ import annotations

import http.client
import json
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from time import perf_counter
from typing import NamedTuple

from harness.bench.load.generator import Address

TIMEOUT_S = 10.0

PAUSE_S = 0.1
"""The pause after an error."""


class Account(NamedTuple):
    """A user who can log in."""

    username: str
    password: str


@contextmanager
def beside(address: Address, account: Account, tls: ssl.SSLContext | None) -> Iterator[list[float]]:
    """Log in at this node until the end of the block, one log-in after the other. The list gets the seconds that each
    took."""
    taken_s: list[float] = []
    is_over = threading.Event()
    thread = threading.Thread(target=_log_in, args=(address, account, tls, taken_s, is_over), daemon=True)
    thread.start()
    try:
        yield taken_s
    finally:
        is_over.set()
        thread.join(TIMEOUT_S)


def _log_in(
    address: Address, account: Account, tls: ssl.SSLContext | None, taken_s: list[float], is_over: threading.Event
) -> None:
    body = json.dumps(account._asdict() | {"label": "load"})
    connection = (
        http.client.HTTPConnection(*address, timeout=TIMEOUT_S)
        if tls is None
        else http.client.HTTPSConnection(*address, timeout=TIMEOUT_S, context=tls)
    )
    for number in count():
        if is_over.is_set():
            break
        client = f"10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}"
        began_s = perf_counter()
        try:
            connection.request(
                "POST", "/v1/sessions", body, {"Content-Type": "application/json", "X-Forwarded-For": client}
            )
            answer = connection.getresponse()
            answer.read()
        except (OSError, http.client.HTTPException):
            connection.close()
            is_over.wait(PAUSE_S)
            continue
        if answer.status == 201:
            taken_s.append(perf_counter() - began_s)
        else:
            is_over.wait(float(answer.getheader("Retry-After") or PAUSE_S))
    connection.close()
