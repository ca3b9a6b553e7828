"""Immutable linked lists, newest item first. Versions of a list share their older items."""

from collections.abc import Iterator

type Linked[Item] = tuple[Item, Linked[Item]] | None


def items_of[Item](linked: Linked[Item]) -> Iterator[Item]:
    while linked is not None:
        item, linked = linked
        yield item


def without[Item](linked: Linked[Item], removed: Item) -> Linked[Item]:
    """Return the list without one item, in time proportional to the newer ones."""
    newer = []
    while linked is not None:
        item, linked = linked
        if item is removed:
            break
        newer.append(item)
    return _prepended(newer, linked)


def rotated[Item](linked: Linked[Item], count: int) -> Linked[Item]:
    """Return the list with its first ``count`` items moved to the end."""
    items = list(items_of(linked))
    return _prepended(items[count:] + items[:count], None)


def _prepended[Item](newer: list[Item], linked: Linked[Item]) -> Linked[Item]:
    for item in reversed(newer):
        linked = (item, linked)
    return linked
