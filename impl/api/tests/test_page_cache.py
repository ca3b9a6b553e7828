"""The JSON of a page of messages, cached because all members of a chat read the same page."""

import json

import pytest

from telegraft.impl.api.schemas import response_builders
from telegraft.impl.chat.commands import Message, Messages


@pytest.fixture(autouse=True)
def empty_page_cache(monkeypatch):
    monkeypatch.setattr(response_builders, "_pages", {})


def page_of(text="hello"):
    return (Message(1, 2**40, "text", 7, "a", text),)


async def test_a_page_is_written_once_for_each_length_of_its_chat():
    messages = page_of()
    one, longer, again = [await response_builders.message_page(Messages(messages, as_of)) for as_of in (1, 2, 2)]
    assert [(json.loads(page)["as_of"], json.loads(page)["next"]) for page in (one, longer)] == [(1, None), (2, 1)]
    assert again is longer


async def test_messages_that_replace_others_are_written_anew():
    pages = [await response_builders.message_page(Messages(page_of(text), 1)) for text in ("hello", "hallo")]
    assert [json.loads(page)["items"][0]["text"] for page in pages] == ["hello", "hallo"]


async def test_few_pages_are_kept_and_no_large_ones():
    kept = [page_of(str(number)) for number in range(response_builders.PAGE_CACHE_SIZE + 5)]
    for messages in kept:
        await response_builders.message_page(Messages(messages, 1))
    assert len(response_builders._pages) == 5
    large = Messages(page_of("x" * response_builders.CACHED_PAGE_MAX_BYTES), 1)
    assert await response_builders.message_page(large) is not await response_builders.message_page(large)


@pytest.mark.parametrize(("item_bytes", "most_items"), [(8, response_builders.ITEM_CACHE_SIZE), (1000, 100)])
def test_an_item_cache_is_bounded_in_items_and_in_bytes(item_bytes, most_items):
    cache = response_builders._ItemCache(lambda number: number.to_bytes(item_bytes), 100_000)
    lengths = []
    for number in range(3 * most_items):
        assert cache[number] is cache[number]
        lengths.append(len(cache))
    assert lengths == [*range(1, most_items + 1)] * 3
