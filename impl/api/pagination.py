"""The pages of a list: which items are on one, and where the next begins."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

from impl.chat.commands import Page

Item = TypeVar("Item")


def one_more(page: Page | None) -> Page | None:
    """The page with one item more than is shown: it tells whether another page follows."""
    return None if page is None else Page(page.after, page.limit + 1)


def cut(items: Sequence[Item], page: Page | None, id_of: Callable[[Item], int]) -> tuple[Sequence[Item], int | None]:
    """The items on a page, and the ``after`` of the following one, None on the last. ``items`` ascend by their ids.
    Without a page all of them."""
    if page is None:
        return items, None
    left = [item for item in items if id_of(item) > page.after]
    shown = left[: page.limit]
    return shown, id_of(shown[-1]) if len(left) > page.limit else None
