"""Measures how long the web UI takes to show a chat over a poor link.

Run it with ``python -m telegraft.dev.browser.page_load``.

It exits with 1 if a median misses its target. It needs Chromium and Playwright, as ``check`` does.
"""

import json
import shutil
import sys
import time
from statistics import median
from typing import Any, NamedTuple

import httpx2
import trio
lazy from playwright.sync_api import sync_playwright

from linearizability.verdict import EXIT_CODES, Verdict
from telegraft.dev.browser.nodes import Nodes, run_with_nodes
from telegraft.dev.browser.user import OFFLINE_FLAGS, SIZES, WAIT_MS
from telegraft.harness.cluster.network.wire import Distance, Wire
from telegraft.impl.client.sync import SyncClient
from telegraft.impl.runtime.extras import missing_extra

LINK = Distance(round_trip_ms=300, bandwidth_mbit=0.2)
TARGETS_S = {"first visit": 12.0, "later visit": 3.0}
ROUNDS = 3
MESSAGES = 100
LAST_TEXT = "The pears are ripe."

SETTLE_S = 2.0
"""The time after a visit in which its remaining requests end. Their bytes count."""

SHOWN_AT_MS = "(text) => document.querySelector('.messages')?.textContent.includes(text) && performance.now()"


class Visit(NamedTuple):
    duration_s: float
    carried_bytes: int


def prepare_chat(url: str) -> tuple[dict[str, Any], int]:
    """Return the session of a new user, and the id of a chat with more than a page of messages."""
    login = {"username": "ann", "password": "a password for a poor link"}
    with httpx2.Client(base_url=url, trust_env=False, timeout=WAIT_MS / 1000) as http:
        with SyncClient([url]) as client:
            client.register(login["username"], login["password"])
        session = http.post("/v1/sessions", json=login).raise_for_status().json()

    with SyncClient([url], token=session["token"]) as ann:
        chat_id = ann.create_chat("orchard").chat_id
        for number in range(1, MESSAGES):
            ann.send(chat_id, f"Row {number} of the orchard is picked, and its crates are in the barn.")
        ann.send(chat_id, LAST_TEXT)
    return session, chat_id


def visit(context: Any, nodes: Nodes, url: str, wires: list[Wire]) -> Visit:
    """Open the chat in a new tab, with no connection left from an earlier visit."""
    nodes.reset_connections()
    page = context.new_page()
    before_bytes = sum(wire.carried_bytes for wire in wires)
    page.goto(url, wait_until="commit")
    shown_ms = page.wait_for_function(SHOWN_AT_MS, arg=LAST_TEXT, timeout=WAIT_MS).json_value()

    time.sleep(SETTLE_S)
    page.close()
    return Visit(shown_ms / 1000, sum(wire.carried_bytes for wire in wires) - before_bytes)


def measure(nodes: Nodes) -> dict[str, list[Visit]]:
    session, chat_id = prepare_chat(nodes.direct_urls[1])
    wires = nodes.set_distance(LINK)
    visits: dict[str, list[Visit]] = {name: [] for name in TARGETS_S}
    with sync_playwright() as playwright:
        browser: Any = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=OFFLINE_FLAGS)
        for _ in range(ROUNDS):
            context = browser.new_context(viewport=SIZES["phone"])
            context.add_init_script(f"localStorage.setItem('telegraft.session', JSON.stringify({json.dumps(session)}))")
            for results in visits.values():
                results.append(visit(context, nodes, f"{nodes.urls[1]}/#{chat_id}", wires))
            context.close()
    return visits


def main() -> int:
    missing = missing_extra("browser", "playwright")
    if missing or not shutil.which("chromium"):
        print(missing or "this needs Chromium (Debian: apt install chromium)", file=sys.stderr)
        return EXIT_CODES[Verdict.UNKNOWN]

    verdict = Verdict.VALID
    print(f"Until a chat is shown at {LINK}; medians of {ROUNDS} rounds:")
    for name, visits in trio.run(run_with_nodes, measure).items():
        durations_s = [one.duration_s for one in visits]
        size_kb = median(one.carried_bytes for one in visits) / 1000
        is_met = median(durations_s) <= TARGETS_S[name]
        print(
            f"{name}: {median(durations_s):.1f} s ({min(durations_s):.1f} to {max(durations_s):.1f}), "
            f"{size_kb:.0f} kB; the target of {TARGETS_S[name]:g} s is {'met' if is_met else 'MISSED'}"
        )
        if not is_met:
            verdict = Verdict.INVALID
    return EXIT_CODES[verdict]


if __name__ == "__main__":
    sys.exit(main())
