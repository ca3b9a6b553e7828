"""A specification in which everything that can be a text is hostile: names, values, guards, sources, bounds."""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from telegraft.model_checks.explorer.result import Path
from telegraft.spec.language import Always, Disabled, Property, Sometimes

TEXTS = (
    "</script><script>alert(1)</script>",
    "<img src=x onerror=alert(1)>",
    "'\"><svg/onload=alert(1)>",
    "<!--",
    "]]>",
    "${x} $title $$",
    "\u2028\u2029\u0000\u001b[31m\u202e\ud800",
    "&lt;b&gt; &amp;",
    "javascript:alert(1)//",
    "wide 漢字 " * 40,
)

ALL = " ".join(TEXTS)


class Constants(NamedTuple):
    servers: int = 2
    label: str = ALL


class Message(NamedTuple):
    source: int
    dest: int
    text: str


class Heard(NamedTuple):
    text: str


class State(NamedTuple):
    servers: tuple[str, ...]
    heard: tuple[Heard, ...]
    messages: tuple[Message, ...]
    explanation: frozenset[str]


class Action(NamedTuple):
    name: str
    server: int
    text: str


def initial(constants: Constants) -> Iterator[State]:
    yield State((ALL, "a"), (Heard(ALL),), (), frozenset())


def actions(constants: Constants, state: State) -> Iterator[Action]:
    for position, text in enumerate(TEXTS):
        if text not in state.explanation:
            yield Action(f"Say{text}", position % 2 + 1, text)


def step(constants: Constants, state: State, action: Action) -> State:
    if action.text in state.explanation:
        raise Disabled(f"not said yet: {action.text}")
    servers = (*state.servers[: action.server - 1], action.text, *state.servers[action.server :])
    messages = (*state.messages, Message(action.server, 3 - action.server, action.text))
    return State(servers, (Heard(action.text),), messages, state.explanation | {action.text})


def properties(constants: Constants) -> Sequence[Property]:
    return (
        Always(f"Silence {ALL}", ALL, lambda _, state: len(state.explanation) < 2),
        Sometimes(f"Speech {ALL}", ALL, lambda _, state: bool(state.explanation)),
    )


def within(constants: Constants, state: State) -> str | None:
    return ALL if len(state.explanation) > 3 else None


def server_names(constants: Constants) -> Mapping[int, str]:
    return {1: ALL, 2: TEXTS[1]}


def message_label(constants: Constants, message: Message) -> str:
    return message.text


def describe(constants: Constants, action: Action) -> str:
    return f"says {action.text}"


def path() -> Path:
    """Everything is said."""
    states = list(initial(Constants()))
    taken = []
    for _ in TEXTS:
        action = next(actions(Constants(), states[-1]))
        taken.append(action)
        states.append(step(Constants(), states[-1], action))
    return Path(tuple(states), tuple(taken))
