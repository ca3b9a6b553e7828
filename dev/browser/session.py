"""Runs seeds, one after the other, on one cluster and in two browser windows. Each seed has chats of its own."""

import time
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from importlib.resources import files
from pathlib import Path
from typing import Any

from playwright.sync_api import Error as BrowserError

from linearizability.verdict import Verdict
from telegraft.dev.browser import oracle
from telegraft.dev.browser.bot import Bot
from telegraft.dev.browser.model import Model, Violation
from telegraft.dev.browser.nodes import Nodes
from telegraft.dev.browser.patches import BUGS, NO_POLLS
from telegraft.dev.browser.person import Person, Window
from telegraft.dev.browser.plan import (
    BOT,
    CHATS,
    CLUSTER,
    DIRECT,
    DIRECT_PARTNER,
    GROUPS,
    PEOPLE,
    WEBHOOK,
    WEBHOOK_CREATOR,
    Action,
    Plan,
    draw_plan,
)
from telegraft.dev.browser.user import WAIT_MS, User
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.impl.client.credentials import session_of
from telegraft.impl.client.errors import TelegraftError
from telegraft.impl.client.sync import SyncClient

SETTLE_POLLS = 100
POLL_MS = 120
"""A difference that outlasts all polls is a violation. Each poll waits for the pages and the cluster, so a busy machine
gets more time."""

DIFFERENCES_SHOWN = 5
BOT_PASSWORD = "the password of the bot"


@dataclass
class SeedResult:
    seed: int
    verdict: Verdict = Verdict.VALID
    problem: str = ""
    duration_s: float = 0.0
    trace: list[str] = field(default_factory=list)
    performed: Counter[str] = field(default_factory=Counter)  # actions by kind
    checked: Counter[str] = field(default_factory=Counter)


def run_seeds(
    browser: Any, nodes: Nodes, seeds: Iterable[int], *, bug: str | None, pictures: Path | None
) -> Iterator[SeedResult]:
    """Yield the result of each seed. Stop after an unknown one, because the browser or the cluster may be broken."""
    for patch in [NO_POLLS, BUGS[bug]] if bug else [NO_POLLS]:
        nodes.replace_script(patch.script, patch.apply())

    with SyncClient(nodes.direct_urls, timeout_s=WAIT_MS / 1000) as client:
        bot_id = client.register(BOT, BOT_PASSWORD).user_id
        bot = client.log_in(BOT, BOT_PASSWORD)
        bot.set_administrator(bot_id)  # nobody else can delete a direct chat
        bot.set_registration(is_open=True)
        windows = []
        for name, node_id, size in zip(PEOPLE, (1, 2), ("desk", "phone"), strict=True):
            user = User(browser, nodes.urls[node_id], name, size)
            user.register()
            windows.append(Window(user, node_id, client.in_session(user.token())))
            user.page.add_init_script(files(__package__).joinpath("probe.js").read_text(encoding="utf-8"))
            windows[-1].reset(nodes)

        for seed in seeds:
            session = Session(seed, nodes, bot, windows)
            result = session.run()
            if pictures and result.verdict == Verdict.INVALID:
                for window in windows:
                    window.user.page.screenshot(path=pictures / f"seed-{seed}-{window.user.name}.png")
            yield result
            if result.verdict == Verdict.UNKNOWN:
                return
            session.clean_up()


class Session:
    """The run of one seed."""

    def __init__(self, seed: int, nodes: Nodes, client: SyncClient, windows: list[Window]) -> None:
        self._result = SeedResult(seed)
        self._nodes = nodes
        self._client = client
        self._windows = windows
        self._clients = {BOT: client} | {window.user.name: window.client for window in windows}
        self._model = Model({name: one.me().user_id for name, one in self._clients.items()})
        self._bot = Bot(client, self._model, nodes.direct_urls)
        self._people = [Person(window, nodes, self._model) for window in windows]

    def run(self) -> SeedResult:
        result = self._result
        started = time.monotonic()
        try:
            self._play(draw_plan(result.seed))
        except Violation as violation:
            result.verdict = Verdict.INVALID
            result.problem = str(violation)
        except (BrowserError, NodeFailed, TelegraftError) as error:
            result.verdict = Verdict.UNKNOWN
            result.problem = "\n".join([str(error), *self._page_errors()])
        result.duration_s = time.monotonic() - started
        return result

    def clean_up(self) -> None:
        self._nodes.restart()
        for window in self._windows:
            window.reset(self._nodes)
        for chat_id in self._model.chat_ids.values():
            self._client.delete_chat(chat_id)
        for token in self._bot.webhook_tokens.values():
            self._clients[WEBHOOK_CREATOR].end_session(session_of(token))

    def _create_chats(self) -> None:
        for chat in GROUPS:
            chat_id = self._client.create_chat(chat).chat_id
            for window in self._windows:
                window.client.join(chat_id)
            self._model.record_chat(chat, chat_id, BOT, PEOPLE)
            token = self._clients[WEBHOOK_CREATOR].make_token(WEBHOOK, scope="webhook", chat_id=chat_id)
            self._bot.webhook_tokens[chat] = token

        direct = self._client.open_direct(self._model.user_ids[DIRECT_PARTNER])
        self._model.record_direct(DIRECT, direct.chat_id, BOT, DIRECT_PARTNER)

    def _play(self, plan: Plan) -> None:
        self._create_chats()
        for action in plan.history:
            self._perform(action)

        for person in self._people:
            person.arrive()
        for actions in plan.rounds:
            for action in actions:
                self._perform(action)
            self._settle()
        self._result.checked["log entries"] = sum(self._model.chat(chat).as_of for chat in CHATS)
        self._result.checked["notifications"] = sum(person.announcements.count for person in self._people)

    def _perform(self, action: Action) -> None:
        actors = {BOT: self._bot.perform, CLUSTER: self._inject_fault} | {one.name: one.perform for one in self._people}
        trace = self._result.trace
        trace.append(f"{action.actor}: {action.kind}")  # first, in case it fails
        details = actors[action.actor](action)
        if details is None:
            trace.pop()
        else:
            trace[-1] = f"{trace[-1]} {details}".rstrip()
            self._result.performed[action.kind] += 1

    def _inject_fault(self, action: Action) -> str | None:
        if action.kind == "restart":
            self._nodes.restart()
            return ""
        leader = self._client.status().leader_id
        victims = [window.node_id for window in self._windows]
        if leader:
            victims.append(leader)
        victim = victims[action.choice % len(victims)]
        self._nodes.kill(victim)
        return f"node {victim}, the leader" if victim == leader else f"node {victim}"

    # --- Checks ---

    def _settle(self) -> None:
        """Wait until the log has every write and both pages equal the specification. Raises ``Violation``."""
        self._result.trace.append("check")
        for _ in range(SETTLE_POLLS):
            self._windows[0].user.page.wait_for_timeout(POLL_MS)  # unlike a sleep, this handles the browser's events
            differences = self._compare()
            if not differences:
                return
        raise Violation("\n".join(differences[:DIFFERENCES_SHOWN]))

    def _compare(self) -> list[str]:
        """Return the differences that may be temporary. Raises ``Violation`` for those that no waiting can undo."""
        # Markers are read first, so the logs and the observations include whatever has moved them.
        markers = {person.name: person.markers() for person in self._people}
        pages = {person.name: person.observe() for person in self._people}
        for chat in CHATS:  # last, so the model has every message that a page has shown
            self._bot.read_log(chat)
        if crashes := self._nodes.take_crashes():
            raise NodeFailed("\n".join(crashes))
        if errors := self._page_errors():
            raise Violation("\n".join(errors))

        differences = self._model.missing_writes()
        for person in self._people:
            name = person.name
            self._check_markers(person, markers[name], pages[name])
            person.announcements.check_shown(pages[name])
            found = [
                *oracle.differences(self._model, name, person.shown_chat, markers[name], pages[name]),
                *person.announcements.missing(markers[name], pages[name]),
            ]
            differences += [f"{name}'s page {difference}" for difference in found]

        if not differences:
            for person in self._people:
                person.announcements.settle(markers[person.name])
            for page in pages.values():
                self._result.checked.update({"pages": 1, "rows": len(page.rows), "unread counts": len(page.entries)})
        return differences

    def _check_markers(self, person: Person, markers: dict[str, int], page: oracle.Observation) -> None:
        for chat, marker in markers.items():
            if passed := range(person.justified[chat] + 1, marker + 1):
                levels = person.announcements.levels(chat)
                count = oracle.check_marker(self._model, person.name, chat, passed, levels, page)
                self._result.checked["messages marked read"] += count
                person.justified[chat] = marker

    def _page_errors(self) -> list[str]:
        return [f"{person.name}'s page reported: {error}" for person in self._people for error in person.errors]
