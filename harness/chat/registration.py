"""Lets a load or a test register its users at a new cluster that requires logins."""

from __future__ import annotations

import secrets
import time
from collections.abc import Sequence
from pathlib import Path

from harness.cluster.fault_interface import NodeFailed
from impl.chat.secrets import CLAIM_FILE
from impl.client.sync import SyncClient

ADMINISTRATOR = "operator"
TIMEOUT_S = 60.0
POLL_S = 0.05


def open_registration(urls: Sequence[str], data_dirs: Sequence[Path]) -> None:
    """Create the first administrator, who opens registration. Raises ``NodeFailed``, and the errors of a client."""
    claim = _claim_secret(data_dirs)
    password = secrets.token_urlsafe()
    with SyncClient(list(urls), timeout_s=TIMEOUT_S) as client:
        client.register(ADMINISTRATOR, password)
        administrator = client.log_in(ADMINISTRATOR, password)
        administrator.claim_administration(claim)
        administrator.set_registration(is_open=True)


def _claim_secret(data_dirs: Sequence[Path]) -> str:
    deadline_s = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline_s:
        for data_dir in data_dirs:
            if (file := data_dir / CLAIM_FILE).exists():
                return file.read_text(encoding="ascii").strip()
        time.sleep(POLL_S)
    raise NodeFailed(f"no node wrote a claim secret within {TIMEOUT_S:g} s")
