"""Bugs injected into the chat specification, ``telegraft.spec.chat``."""

from typing import Any

from telegraft.model_checks.mutants import Bug, Original, Replacement, wrap
from telegraft.spec.chat import chats as spec


def _without_stored_responses(original: Original, state: spec.State, stamp_ms: int) -> Any:
    return original(state, stamp_ms)._replace(responses=())


def _without_removals(
    original: Original, state: spec.State, chat: spec.Chat, new_id: int, kind: str, *more: Any
) -> Any:
    if kind == "remove":
        chat = chat._replace(members=spec.chat_of(state, chat.chat_id).members)
    return original(state, chat, new_id, kind, *more)


def _moderators_first(original: Original, chat: spec.Chat, user_id: int) -> Any:
    return 3 if user_id in chat.moderators else original(chat, user_id)


RESPONSES_LOST = Bug(
    "answers-lost",
    "Stored responses are lost, as after a restore without them, so a retry is executed again.",
    replaces=(wrap(spec, "advance_time", _without_stored_responses),),
)

CLOCK_EXPIRES_RESPONSES = Bug(
    "clock-expires-answers",
    "One command from a leader whose clock is a day ahead expires every stored response.",
    replaces=(Replacement(spec, "LOG_TIME_STEP_MS", lambda original: 1 << 62),),
)

KEPT_SEAT = Bug(
    "kept-seat",
    "A removed user stays a member.",
    replaces=(wrap(spec, "post", _without_removals),),
)

MUTINY = Bug(
    "mutiny",
    "A moderator may remove the owner.",
    replaces=(wrap(spec, "rank_of", _moderators_first),),
)

KEPT_TEXT = Bug(
    "kept-text",
    "The text of a deleted message stays.",
    replaces=(wrap(spec, "erase_text", lambda original, state, chat_id, seq: state),),
)

CHAT_BUGS = (RESPONSES_LOST, CLOCK_EXPIRES_RESPONSES, KEPT_SEAT, MUTINY, KEPT_TEXT)
