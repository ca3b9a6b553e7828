"""Draws the actions of a seed. They come in rounds, and the pages are checked after each."""

import random
from typing import NamedTuple

from telegraft.harness.randomness import substream

PEOPLE = ("ann", "bob")
BOT = "bot"
CLUSTER = "cluster"
GROUPS = ("tea", "milk", "sugar")
DIRECT = BOT
"""The bot's direct chat with ``DIRECT_PARTNER``, whose page names it after the bot."""

CHATS = (*GROUPS, DIRECT)
CHAT_WEIGHTS = (3, 2, 1, 1)
"""Uneven, so that the actors often meet."""

WEBHOOK = "monitor"
WEBHOOK_CREATOR, DIRECT_PARTNER = PEOPLE

ROUNDS = 4
ACTIONS_PER_ROUND = 9
OUTAGE_SHARE = 0.35
"""The share of the rounds in which a person goes offline."""

ABSENCE_SHARE = 0.6
"""The share of the rounds that end with a person in another window, or on the page Nodes."""

ABSENCES = ("blur", "nodes")

CHURNED_HISTORY_SHARE = 0.25
HISTORY_LENGTHS = (0, 5, 40, 90, 260)
"""From less than a screen to more than the web UI draws at once."""

WRITES = {"send": 3, "mention": 3, "reply": 3, "edit": 3, "react": 3, "delete": 2}
BOT_ACTIONS = WRITES | {"burst": 3, "churn": 1, "alert": 4}
PERSON_ACTIONS = WRITES | {"open": 6, "scroll": 9, "quote": 2, "button": 5, "reload": 2, "level": 4}
"""The weights of the kinds of actions. A churn is more than a page of edits and reactions."""

AMOUNTS = {
    "burst": (3, 12, 30, 70, 200),  # messages
    "churn": (65,),  # log entries
    "scroll": (-20_000, -1500, -600, -600, -250, 400, 600, 20_000),  # pixels down
}


class Action(NamedTuple):
    actor: str
    kind: str
    chat: str  # that the bot writes to, or that a person opens
    amount: int
    choice: int  # selects the text, and one of the messages, buttons or nodes that exist when the action runs


class Plan(NamedTuple):
    history: list[Action]  # before the pages are loaded
    rounds: list[list[Action]]


def draw_plan(seed: int) -> Plan:
    rng = substream(seed, "browser")
    history = [_draw(rng, BOT, "burst")._replace(chat=chat, amount=rng.choice(HISTORY_LENGTHS)) for chat in CHATS]
    history += [_draw(rng, BOT) for _ in range(ACTIONS_PER_ROUND)]
    if rng.random() < CHURNED_HISTORY_SHARE:
        history.append(_draw(rng, BOT, "churn"))
    rounds = [_draw_round(rng) for _ in range(ROUNDS)]

    # The node stays down for at least one check.
    for number, kind in zip(sorted(rng.sample(range(ROUNDS), 2)), ("kill", "restart"), strict=True):
        rounds[number].insert(rng.randrange(ACTIONS_PER_ROUND), _draw(rng, CLUSTER, kind))
    rounds.insert(0, [_draw(rng, person, "open") for person in PEOPLE])
    return Plan(history, _with_arrivals(rng, rounds))


def _with_arrivals(rng: random.Random, rounds: list[list[Action]]) -> list[list[Action]]:
    """Make the bot write to a chat in which someone has just scrolled up or looked away. Chance seldom does."""
    open_chats = {}
    extended: list[list[Action]] = []
    for actions in rounds:
        extended.append([])
        for action in actions:
            extended[-1].append(action)
            if action.kind == "open":
                open_chats[action.actor] = action.chat
            elif action.kind == "scroll" and action.amount < 0:
                arrival = _draw(rng, BOT, rng.choice(list(WRITES)))
                extended[-1].append(arrival._replace(chat=open_chats[action.actor]))
            elif action.kind in ABSENCES:
                arrival = _draw(rng, BOT, rng.choice(("send", "mention", "reply", "alert")))
                extended[-1].append(arrival._replace(chat=open_chats[action.actor]))
    return extended


def _draw_round(rng: random.Random) -> list[Action]:
    actions = [_draw(rng, rng.choice((*PEOPLE, BOT))) for _ in range(ACTIONS_PER_ROUND)]
    if rng.random() < OUTAGE_SHARE:
        person = rng.choice(PEOPLE)
        start = rng.randrange(len(actions))
        actions[start:start] = [_draw(rng, person, "offline"), _draw(rng, person, rng.choice(("open", "scroll")))]
        actions.append(_draw(rng, person, "online"))
    if rng.random() < ABSENCE_SHARE:
        actions.append(_draw(rng, rng.choice(PEOPLE), rng.choice(ABSENCES)))
    return actions


def _draw(rng: random.Random, actor: str, kind: str = "") -> Action:
    if not kind:
        weights = BOT_ACTIONS if actor == BOT else PERSON_ACTIONS
        (kind,) = rng.choices(list(weights), list(weights.values()))
    chats = CHATS if actor in (BOT, DIRECT_PARTNER) else GROUPS
    (chat,) = rng.choices(chats, CHAT_WEIGHTS[: len(chats)])
    return Action(actor, kind, chat, rng.choice(AMOUNTS.get(kind, (0,))), rng.randrange(1_000_000))


def text_of(action: Action) -> str:
    """Return what an action writes: a reaction, or a text of one or several lines without formatting."""
    rng = random.Random(action.choice)
    if action.kind == "delete":
        return ""
    if action.kind == "react":
        return rng.choice(("👍", "🎉"))

    text = f"{action.kind} {action.choice}" + " and so on" * rng.choice((0, 0, 3, 30))
    if action.kind == "alert" and rng.random() < 0.7:
        return f"@channel {text}"
    if action.kind == "mention" or rng.random() < 0.15:
        return f"@{rng.choice((*PEOPLE, 'all'))} {text}"
    return text
