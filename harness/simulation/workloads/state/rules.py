"""Drives the chat's rules with a random part of the scenarios of ``telegraft model chat``, amid rollbacks and restarts.

HTTP requests cost too much to reach the rules' rare branches and limits. Each step of this workload is one scenario.
"""

from __future__ import annotations

import math
import sqlite3
from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from itertools import islice
from random import Random
from typing import Any

from harness.chat.replay.differences import shortened
from harness.simulation.workloads.state.verdict import SHOWN_STEPS, Steps, require_equal
from harness.simulation.workloads.workload import Workload
from impl.chat.state_machine import ChatStateMachine
from impl.chat.store import derived
from impl.chat.store.database import DATABASE_VERSION, FORMAT_BY_TABLE, IN_MEMORY, read_pragma
from impl.chat.store.logical_state import ADDED_TABLES, LOGICAL_TABLES, SAVE_PROGRESS, ProgressRow
from impl.chat.store.snapshots import decode_header, prepare_state, read_blocks
from impl.runtime.formats import CHAT_VERSIONS
from model_checks.conformance.chat_lockstep import request_of
from model_checks.conformance.chat_rules import boundaries, grants, roles, sequences, steps, texts, timelines
from model_checks.conformance.chat_rules.branches import BranchCoverage
from model_checks.conformance.chat_rules.driver import Driver, Scenario
from model_checks.conformance.chat_rules.executor import Executor
from model_checks.conformance.chat_rules.steps import Event, Step
from spec.chat import RULES_V7, accounts
from spec.chat.account_types import Command

UNREPLICATED_TABLES = (*derived.TABLES, "open_chats", "custom_digests")

FAULTS = (Event.ROLL_BACK, Event.RESTART, Event.NEW_TERM)
FAULT_RATE = 0.01

MAIN_VARIANT = {"step_limit": 1, "administrators": 1, "granted_under": RULES_V7, "ended_under": RULES_V7}
"""The arguments with which a scenario takes the most branches. This variant always runs."""

OTHER_VARIANTS = 1

ROLE_PATHS = 4

LARGE = (boundaries.unread_segments, boundaries.many_direct_chats)
"""The scenarios that are left to ``telegraft model chat``: each costs as much as ten others, for one limit."""

SLOW = (boundaries.session_lifetime, boundaries.erase_scan_limit, boundaries.unread_window, timelines.random_changes)
"""Those that run as seldom as the other variants."""

UNSAMPLED_READS = 12
UNSAMPLED_TEXTS = 60
UNSAMPLED_EVENTS = 3
"""A scenario's nth read of one kind, text, or comparison of states has a chance of this number divided by n."""

MAX_TRIALS = 160
MAX_UNSAMPLED_TRIALS = 20
"""Of a longer list of commands to try, those with a common outcome are sampled."""


class _SamplingDriver(Driver):
    """Skips many of the steps that resemble earlier ones and on which no later step depends, and adds faults."""

    def __init__(self, random: Random) -> None:
        super().__init__(BranchCoverage([]), Counter())
        self._random = random
        self._seen: Counter[Hashable] = Counter()
        self._is_in_trial = False
        self._is_finishing = False

    def _is_sampled(self, kind: Hashable, certain: int, exponent: int = 1) -> bool:
        self._seen[kind] += 1
        return self._random.random() * math.pow(self._seen[kind], exponent) < certain

    def take(self, step: Step) -> Any:
        if not self._is_in_trial and isinstance(step, steps.Write) and self._random.random() < FAULT_RATE:
            super().take(self._random.choice(FAULTS))
        return super().take(step) if self._is_needed(step) else None

    def _is_needed(self, step: Step) -> bool:
        match step:
            case steps.Tokenize():
                return self._is_sampled("text", UNSAMPLED_TEXTS)
            case steps.CatchUp():
                return self._is_sampled("catch-up", UNSAMPLED_READS)
            case steps.Query(command) if not self._is_in_trial:
                return self._is_sampled(type(request_of(command)).__name__, UNSAMPLED_READS)
            case Event.COMPARE_STATES if self._is_finishing:
                return self._is_sampled(step, UNSAMPLED_EVENTS)
        return True

    def finish(self, command: Command) -> None:
        self._is_finishing = True
        super().finish(command)
        self._is_finishing = False

    @contextmanager
    def trial(self) -> Iterator[None]:
        self._is_in_trial = True
        with super().trial():
            yield
        self._is_in_trial = False

    def begin_scenario(self) -> None:
        """Empty the database. With a new one, preparing its statements would cost more than most scenarios."""
        database = self._executor.release().database
        with database.conn as connection:
            for table in (*(table.name for table in (*LOGICAL_TABLES, *ADDED_TABLES)), *UNREPLICATED_TABLES):
                connection.execute(f"DELETE FROM {table}")
            connection.execute(SAVE_PROGRESS, [0] * len(ProgressRow._fields))
            connection.execute(f"PRAGMA user_version = {DATABASE_VERSION}")
        self._executor = Executor(ChatStateMachine(database))
        self.trace.clear()
        self.step_limit = 0
        self.rules_version = RULES_V7
        self._seen.clear()

    def try_each(self, commands: Iterable[Command]) -> None:
        chosen = list(commands)
        if len(chosen) > MAX_UNSAMPLED_TRIALS:
            self._random.shuffle(chosen)
            chosen = [command for command in chosen[:MAX_TRIALS] if self._is_worth_trying(command)]
        super().try_each(chosen)

    @property
    def machine(self) -> ChatStateMachine:
        return self._executor.lockstep.machine

    def _is_worth_trying(self, command: Command) -> bool:
        request = request_of(command)
        after, reply = accounts.apply(self.state, command, self.step_limit, self.rules_version)
        outcome = (type(request), getattr(request, "kind", ""), type(reply), getattr(reply, "reason", ""))
        # A command with an effect needs a comparison of the states, which costs as much as twenty commands.
        has_effect = after._replace(chat=after.chat._replace(responses=self.state.chat.responses)) != self.state
        return self._is_sampled((outcome, has_effect), 1 if has_effect else 4, exponent=2)


def _added_rows(connection: sqlite3.Connection) -> dict[str, Counter[object]]:
    return {table.name: Counter(connection.execute(f"SELECT * FROM {table.name}")) for table in ADDED_TABLES}


def _check_snapshot(machine: ChatStateMachine, covered: set[str | int]) -> None:
    """Export and import a state, unless its format and all its tables are ``covered`` by earlier snapshots."""
    before = _added_rows(machine.database.conn)
    tables = [name for name, rows in before.items() if rows]
    needed_format = max((FORMAT_BY_TABLE.get(name, 2) for name in tables), default=1)
    if covered.issuperset([needed_format, *tables]):
        return
    covered.update([needed_format, *tables])

    blocks: list[bytes] = []
    machine.export_snapshot(blocks.append)
    imported = prepare_state(IN_MEMORY, blocks, machine.origin).database
    assert imported is not None
    with closing(imported):
        for name, rows in _added_rows(imported).items():
            require_equal("snapshot-content", f"the table {name} after a snapshot", rows, before[name])
        versions = (decode_header(next(read_blocks(blocks))).format, read_pragma(imported, "user_version"))

    # A release must refuse rows that it would ignore, and during an upgrade it must accept all other states.
    needed = CHAT_VERSIONS[needed_format]
    what = f"the versions of a snapshot and of its database, for a state of format {needed_format}"
    require_equal("snapshot-content", what, versions, (needed.snapshot, needed.database))


def _is_main_variant(scenario: Scenario) -> bool:
    arguments = scenario.keywords if isinstance(scenario, partial) else {}
    return all(arguments.get(name, value) == value for name, value in MAIN_VARIANT.items())


def draw_scenarios(random: Random) -> list[Scenario]:
    """Return the main variants of the scenarios and a sample of the others, in random order."""
    drawn: list[Scenario] = [texts.longest_texts, partial(texts.random_texts, seed=str(random.random()))]
    drawn += [partial(roles.random_roles, random=random)] * ROLE_PATHS
    other_variants = []
    for scenarios in (
        sequences.SCENARIOS,
        timelines.SCENARIOS,
        grants.scenarios(),
        roles.caller_scenarios(),
        boundaries.scenarios(),
    ):
        for scenario in scenarios:
            if _is_main_variant(scenario) and scenario not in (*SLOW, *LARGE):
                drawn.append(scenario)
            elif scenario not in LARGE:
                other_variants.append(scenario)

    drawn += random.sample(other_variants, OTHER_VARIANTS)
    return random.sample(drawn, len(drawn))


async def run(workload: Workload) -> None:
    recent = Steps(workload)
    covered: set[str | int] = set()
    with recent.judging(), closing(_SamplingDriver(workload.random)) as driver:
        for scenario in islice(draw_scenarios(workload.random), workload.steps):
            driver.begin_scenario()
            try:
                scenario(driver)
                driver.take(Event.COMMIT)
                driver.take(Event.COMPARE_STATES)
                _check_snapshot(driver.machine, covered)
            finally:
                for step in driver.trace[-SHOWN_STEPS:]:
                    recent.note(shortened(steps.describe(step)))
