"""The client parses any number of texts."""

import pytest

from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.chat.markdown import MarkdownNode
from telegraft.impl.client.tests.clients import connected


async def test_texts_are_split_into_requests_within_the_limits():
    service = FakeService()
    words = [*map(str, range(101)), "\N{GRINNING FACE}" * 3998, "\N{SNOWMAN}" * 3998]
    async with connected(service) as client:
        ann = client.as_user(7)
        trees = await ann.parse_markdown(f"`{word}`" for word in words)
        assert await ann.parse_markdown([]) == []
        with pytest.raises(TypeError, match="list of texts"):
            await ann.parse_markdown("*a*")
    assert trees == [[MarkdownNode("p", [MarkdownNode("code", [word])])] for word in words]
    assert len(service.commands) == 3
