"""Reads the claim secrets of a new cluster that requires logins, and opens its registration."""

import secrets
import ssl
from collections.abc import Sequence
from pathlib import Path

import trio

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.impl.chat.secrets import CLAIM_FILE, CLAIM_REQUEST_FILE
from telegraft.impl.client.sync import SyncClient

ADMINISTRATOR = "operator"
TIMEOUT_S = 60.0
POLL_S = 0.05


def open_registration(urls: Sequence[str], data_dirs: Sequence[Path], tls: ssl.SSLContext | None = None) -> None:
    """Create the first administrator, who opens registration. Raises ``NodeFailed``, and the errors of a client."""
    claim = trio.run(claim_secret, data_dirs)
    if not claim:
        raise NodeFailed(f"no node wrote a claim secret within {TIMEOUT_S:g} s")

    password = secrets.token_urlsafe()
    with SyncClient(list(urls), tls=tls, timeout_s=TIMEOUT_S) as client:
        client.register(ADMINISTRATOR, password, join_link=claim)
        administrator = client.log_in(ADMINISTRATOR, password)
        administrator.set_registration(is_open=True)


async def claim_secret(data_dirs: Sequence[Path]) -> str:
    """Wait until one of these nodes has a claim secret and no request for a new one. Return it, or "" on a timeout."""
    with trio.move_on_after(TIMEOUT_S):
        while True:
            for data_dir in data_dirs:
                if not (data_dir / CLAIM_REQUEST_FILE).exists() and (data_dir / CLAIM_FILE).exists():
                    return (data_dir / CLAIM_FILE).read_text().strip()
            await trio.sleep(POLL_S)
    return ""
