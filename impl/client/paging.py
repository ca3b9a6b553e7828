"""Iterates over lists that the API returns in pages."""

from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Self

from telegraft.impl.chat.commands import Found, FoundMessages, Members
from telegraft.impl.http.header_formats import ID_MAX


class PagedItems[Item]:
    """An async iterator that fetches a page whenever it runs out of items. Unlike a generator, it needs no closing, and
    can be continued after an error or a cancellation."""

    def __init__[Cursor, Page](
        self,
        fetch: Callable[[Cursor], Awaitable[Page]],
        first: Cursor,
        items_of: Callable[[Page], Sequence[Item]],
        next_of: Callable[[Page], Cursor | None],
    ) -> None:
        """``fetch`` returns the page at a cursor, and ``next_of`` the following cursor, or None after the last page."""
        self._fetch: Callable[[Any], Awaitable[Any]] = fetch
        self._cursor: object = first
        self._items_of: Callable[[Any], Sequence[Item]] = items_of
        self._next_of: Callable[[Any], object] = next_of
        self._items: deque[Item] = deque()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Item:
        while not self._items:
            cursor = self._cursor
            if cursor is None:
                raise StopAsyncIteration
            page = await self._fetch(cursor)
            items = self._items_of(page)
            if cursor == self._cursor:  # otherwise another task has fetched this page meanwhile
                self._cursor = self._next_of(page)
                self._items.extend(items)
        return self._items.popleft()


def ascending[Page, Item](
    fetch: Callable[..., Awaitable[Page]],
    items_of: Callable[[Page], Sequence[Item]],
    key: Callable[[Item], int | str],
    first: int | str = 0,
) -> PagedItems[Item]:
    """Iterate over a list whose pages take the last item's key as ``after``, and which ends with an empty page."""

    def next_of(page: Page) -> int | str | None:
        items = items_of(page)
        return key(items[-1]) if items else None

    return PagedItems(lambda after: fetch(after=after), first, items_of, next_of)


def user_ids(fetch: Callable[..., Awaitable[Members]]) -> PagedItems[int]:
    return ascending(fetch, lambda page: page.user_ids, int)


def newest_first(fetch: Callable[..., Awaitable[FoundMessages]]) -> PagedItems[Found]:
    """Iterate over search results or mentions, where an empty page need not be the last."""
    return PagedItems(
        lambda before: fetch(before=before), ID_MAX, lambda page: page.items, lambda page: page.next or None
    )
