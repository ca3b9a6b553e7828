"""Reads the claim secrets of a new cluster that requires logins, and opens its registration."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from pathlib import Path

import trio

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.impl.chat.secrets import CLAIM_FILE
from telegraft.impl.client.sync import SyncClient

ADMINISTRATOR = "operator"
TIMEOUT_S = 60.0
POLL_S = 0.05


def open_registration(urls: Sequence[str], data_dirs: Sequence[Path]) -> None:
    """Create the first administrator, who opens registration. Raises ``NodeFailed``, and the errors of a client."""
    claims = trio.run(claim_secrets, data_dirs)
    if not claims:
        raise NodeFailed(f"no node wrote a claim secret within {TIMEOUT_S:g} s")

    password = secrets.token_urlsafe()
    with SyncClient(list(urls), timeout_s=TIMEOUT_S) as client:
        client.register(ADMINISTRATOR, password)
        administrator = client.log_in(ADMINISTRATOR, password)
        administrator.claim_administration(claims[0])
        administrator.set_registration(is_open=True)


async def claim_secrets(data_dirs: Sequence[Path]) -> list[str]:
    """Wait until a node has a secret for claiming the first administrator, and return all that exist then."""
    files = [data_dir / CLAIM_FILE for data_dir in data_dirs]
    with trio.move_on_after(TIMEOUT_S):
        while not any(file.exists() for file in files):  # noqa: ASYNC110 - no event to wait on
            await trio.sleep(POLL_S)
    return [file.read_text().strip() for file in files if file.exists()]
