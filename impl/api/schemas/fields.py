"""Shared field types and the base class of body models.

Ids are 64-bit integers, sent as decimal strings because JavaScript numbers are exact only up to 2^53. Validation is
strict: unknown fields are rejected so that typos are not ignored, and types are not coerced (``false`` is not node 0).
"""

import re
from typing import Annotated, Literal

from pydantic import AfterValidator, BaseModel, ConfigDict, Field

from telegraft.impl.chat.text import clean_line, clean_paragraph, normalize_reaction
from telegraft.impl.http.header_formats import ID_MAX, TXN_ID_PATTERN
from telegraft.impl.http.limits import ADDRESS_MAX_CHARACTERS, ADDRESS_PATTERN, REACTION_MAX_CHARACTERS

ID_PATTERN = r"^[1-9][0-9]{0,18}$"
TXN_PATTERN = f"^{TXN_ID_PATTERN}$"

Id = Annotated[str, Field(pattern=ID_PATTERN, description="A 64-bit id, in decimal.")]
AsOf = Annotated[
    int,
    Field(
        ge=0,
        description="The chat's sequence number (or the directory's size) when the request was decided. A "
        "caller without read access gets the sequence number at which it left, or 0.",
    ),
]
Seq = Annotated[int, Field(ge=1, le=ID_MAX, description="The position in the chat's log: 1, 2, 3 ... without gaps.")]

NotificationLevel = Annotated[
    Literal["all", "addressed", "none"],
    Field(
        description="Which messages notify the caller. `addressed`: direct messages, mentions, broadcasts such as "
        "`@all`, and replies to the caller. `none` is the same as muting."
    ),
]

Address = Annotated[str, Field(max_length=ADDRESS_MAX_CHARACTERS, pattern=ADDRESS_PATTERN)]
NextId = Annotated[Id | None, Field(description="Send it as `after` to get the following page; null on the last page.")]

_ID = re.compile(ID_PATTERN)


def _visible(text: str) -> str:
    """Replace an empty text, which would mean a direct chat as a name, and a deletion as a reaction."""
    return text or "\N{REPLACEMENT CHARACTER}"


def checked_reaction(text: str) -> str:
    """Return a normalized reaction. Raises ``ValueError`` if it is too long."""
    text = normalize_reaction(text)
    if len(text) > REACTION_MAX_CHARACTERS:
        raise ValueError(f"a reaction has at most {REACTION_MAX_CHARACTERS} characters, this has {len(text):,}")
    return _visible(text)


# These come last in ``Annotated``, so that limits apply first.
CLEAN_LINE = AfterValidator(clean_line)
CLEAN_PARAGRAPH = AfterValidator(clean_paragraph)
VISIBLE = AfterValidator(_visible)

# For responses, because earlier releases stored names as they were sent.
Line = Annotated[str, CLEAN_LINE]
Paragraph = Annotated[str, CLEAN_PARAGRAPH]


def parse_id(text: str) -> int | None:
    """Parse a 64-bit id in canonical decimal form, or return None."""
    if _ID.fullmatch(text) is None:
        return None
    number = int(text)
    return number if number <= ID_MAX else None


class Body(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True, strict=True, defer_build=True)  # deferred for fast startup
