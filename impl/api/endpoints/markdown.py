"""The endpoint that parses Markdown for clients without a parser, such as the web UI."""

from collections.abc import Sequence
from typing import Annotated, Final, NamedTuple

import msgspec
import trio
from pydantic import Field

from telegraft.impl.api import costs
from telegraft.impl.api.endpoints.base import EndpointGroup
from telegraft.impl.api.parameters import Caller
from telegraft.impl.api.routing import Operation
from telegraft.impl.api.schemas import Body
from telegraft.impl.chat import commands, markdown
from telegraft.impl.chat.store.derived_tables.mentions import BROADCAST_NAMES
from telegraft.impl.chat.text import names_in
from telegraft.impl.http import limits
from telegraft.impl.node import reasons
from telegraft.impl.node.service import NotDone

STEPS_PER_UNIT: Final = 2
"""The parser's steps that cost one unit. At the default rate limit, a client gets about a tenth of a core."""

STEPS_PER_CALL: Final = 2000
"""The steps after which a request lets others use the thread. A page of ordinary messages takes fewer."""


class MarkdownTexts(Body):
    texts: tuple[Annotated[str, Field(max_length=limits.TEXT_MAX_CHARACTERS)], ...] = Field(
        min_length=1, max_length=limits.MARKDOWN_MAX_TEXTS
    )


class MarkdownNode(Body):
    """An element, named as in HTML. Strings are text, never markup, and keep their line breaks."""

    tag: markdown.Tag
    children: tuple["MarkdownNode | str", ...]  # noqa: UP037 - or each start would load a module to quote it
    href: str | None = Field(None, description="Of `a`: an `http`, `https` or `mailto` URL.")
    start: int | None = Field(None, description="Of `ol`: the first number, unless it is 1.")
    language: str | None = Field(None, description="Of `pre`: the text after the opening fence.")


class TextMentions(Body):
    names: tuple[str, ...] = Field(description="The mentioned names, in lower case. They need not belong to users.")
    broadcasts: tuple[str, ...] = Field(description="Those of the names that address all members, such as `all`.")


class MarkdownTrees(Body):
    items: tuple[tuple[MarkdownNode, ...], ...] = Field(description="The blocks of each text, in the request's order.")
    mentions: tuple[TextMentions, ...] = Field(
        (), exclude_if=lambda mentions: not mentions, description="Of each text. Absent if no text has a mention."
    )


class _Parsed(NamedTuple):
    tree: bytes  # encoded
    names: Sequence[str]


class MarkdownEndpoints(EndpointGroup):
    @Operation("POST", "/v1/markdown", cost=costs.Cost(False, 20, 64))
    async def parse_markdown(self, actor: Caller, body: MarkdownTexts) -> Annotated[bytes, MarkdownTrees]:
        """Parse message texts as Markdown. Nothing is stored."""
        with trio.move_on_after(self._request_timeout_s):
            await self._run(commands.MaySearch(actor))  # rejects unknown users and ended sessions
            results: list[_Parsed] = []
            while len(results) < len(body.texts):
                parsed, steps = await self._context.markdown_thread(_parse_some, body.texts[len(results) :])
                self._turn.charge(len(parsed) + steps // STEPS_PER_UNIT)
                results += parsed
            return _encoded(results)
        raise NotDone(reasons.OVERLOADED, "parsing took too long; send fewer texts at once")


def _parse_some(texts: Sequence[str]) -> tuple[list[_Parsed], int]:
    """Parse texts until ``STEPS_PER_CALL`` are spent. Return the results and the steps."""
    results = []
    spent = 0
    for text in texts:
        blocks, steps = markdown.parse(text)
        spent += steps + markdown.steps_for_size(text)
        names: Sequence[str] = ()
        if "@" in text:
            names = names_in(text)
            spent += costs.text_cost(text) * STEPS_PER_UNIT
        results.append(_Parsed(msgspec.json.encode(blocks), names))
        if spent >= STEPS_PER_CALL:
            break
    return results, spent


def _encoded(results: Sequence[_Parsed]) -> bytes:
    """Encode the response as JSON (schema ``MarkdownTrees``)."""
    fields: dict[str, object] = {"items": [msgspec.Raw(result.tree) for result in results]}
    if any(result.names for result in results):
        fields["mentions"] = [
            {"names": names, "broadcasts": sorted(BROADCAST_NAMES.intersection(names))} for _, names in results
        ]
    return msgspec.json.encode(fields)
