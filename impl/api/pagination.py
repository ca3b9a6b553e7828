"""Cursor-based pagination of lists that are ordered by id."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

from impl.chat.commands import Page

Item = TypeVar("Item")


def one_more(page: Page | None) -> Page | None:
    """Extend the page by one item, to detect whether another page follows."""
    return None if page is None else Page(page.after, page.limit + 1)


def cut(items: Sequence[Item], page: Page | None, id_of: Callable[[Item], int]) -> tuple[Sequence[Item], int | None]:
    """Return the page's items and the next ``after`` cursor (None on the last page), or all items if ``page`` is None.
    The items must be sorted by id."""
    if page is None:
        return items, None
    left = [item for item in items if id_of(item) > page.after]
    shown = left[: page.limit]
    return shown, id_of(shown[-1]) if len(left) > page.limit else None
