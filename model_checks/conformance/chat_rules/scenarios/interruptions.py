"""Repeats directed scenarios with rollbacks and restarts between their writes.

The random walks have these too, but seldom reach the rare branches of the rules.
"""

from functools import partial
from random import Random

from telegraft.model_checks.conformance.chat_rules.driver import Driver, Scenario
from telegraft.model_checks.conformance.chat_rules.scenarios import (
    boundaries,
    files,
    grants,
    join_links,
    notifications,
    push,
    sequences,
    walks,
)
from telegraft.model_checks.conformance.chat_rules.steps import Event

EVENTS = (Event.ROLL_BACK, Event.RESTART, Event.NEW_TERM)
RATE = 0.15
"""The share of the writes that follow one of these events."""


def interrupted(driver: Driver, scenario: Scenario, seed: str) -> None:
    random = Random(seed)
    driver.draw_interruption = lambda: random.choice(EVENTS) if random.random() < RATE else None
    scenario(driver)
    driver.take(Event.ROLL_BACK)
    driver.take(Event.SNAPSHOT)


def walk_on_file(driver: Driver, seed: str) -> None:
    """Take a random walk with the database in a file, which each restart closes and opens again."""
    driver.take(Event.USE_FILES)
    interrupted(driver, partial(walks.walk, seed=seed), seed)


def scenarios(seed: int, *, are_all: bool) -> list[Scenario]:
    """Return the short scenarios, and with ``are_all`` those for grants and limits too."""
    chosen: list[Scenario] = [
        *sequences.SCENARIOS,
        *files.SCENARIOS,
        *notifications.SCENARIOS,
        *push.SCENARIOS,
        *join_links.SCENARIOS,
    ]
    if are_all:
        chosen += [*grants.scenarios(), *boundaries.scenarios()]
    return [partial(interrupted, scenario=scenario, seed=f"{seed} {number}") for number, scenario in enumerate(chosen)]
