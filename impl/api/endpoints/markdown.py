"""The endpoint that parses Markdown for clients without a parser, such as the web UI."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec
import trio
from pydantic import Field

from impl.api import costs
from impl.api.endpoints.base import EndpointGroup
from impl.api.parameters import Caller
from impl.api.routing import Operation
from impl.api.schemas import Body
from impl.chat import commands, markdown
from impl.http import limits
from impl.node import reasons
from impl.node.service import NotDone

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
    children: tuple[MarkdownNode | str, ...]
    href: str | None = Field(None, description="Of `a`: an `http`, `https` or `mailto` URL.")
    start: int | None = Field(None, description="Of `ol`: the first number, unless it is 1.")
    language: str | None = Field(None, description="Of `pre`: the text after the opening fence.")


class MarkdownTrees(Body):
    items: tuple[tuple[MarkdownNode, ...], ...] = Field(description="The blocks of each text, in the request's order.")


class MarkdownEndpoints(EndpointGroup):
    @Operation("POST", "/v1/markdown", cost=costs.Cost(False, 20, 64))
    async def parse_markdown(self, actor: Caller, body: MarkdownTexts) -> Annotated[bytes, MarkdownTrees]:
        """Parse message texts as Markdown. Nothing is stored."""
        with trio.move_on_after(self._request_timeout_s):
            await self._run(commands.MaySearch(actor))  # rejects unknown users and ended sessions
            trees: list[bytes] = []
            while len(trees) < len(body.texts):
                parsed, steps = await self._context.markdown_thread(_parse_some, body.texts[len(trees) :])
                self._turn.charge(len(parsed) + steps // STEPS_PER_UNIT)
                trees += parsed
            return b'{"items":[%b]}' % b",".join(trees)
        raise NotDone(reasons.OVERLOADED, "parsing took too long; send fewer texts at once")


def _parse_some(texts: Sequence[str]) -> tuple[list[bytes], int]:
    """Parse texts until ``STEPS_PER_CALL`` are spent. Return their encoded trees and the steps."""
    trees = []
    spent = 0
    for text in texts:
        blocks, steps = markdown.parse(text)
        trees.append(msgspec.json.encode(blocks))
        spent += steps + markdown.steps_for_size(text)
        if spent >= STEPS_PER_CALL:
            break
    return trees, spent
