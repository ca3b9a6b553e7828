"""Reads and writes ``public_surface.txt``, and finds incompatible changes to what it lists."""

from collections.abc import Iterator
from pathlib import Path
from typing import TypeAlias

LIST = Path(__file__).resolve().parents[2] / "tests" / "public_surface.txt"

Item: TypeAlias = tuple[str, list[str]]
"""One line of the list, such as ``("telegraft manual", ["PAGE", "--path"])``."""

Surface: TypeAlias = dict[str, list[str]]

ABSENT = "absent"
"""Among the types of a JSON key: the key may be missing."""


def marked(name: str, is_required: bool) -> str:
    return f"!{name}" if is_required else name


def broken(released: Surface, now: Surface) -> list[str]:
    """Return a message for each incompatible change from the ``released`` public API to the current API, ``now``."""
    messages = []
    for item, parts in released.items():
        if item not in now:
            messages.append(f"{item} was removed")
            continue

        if item.startswith("json"):
            if not keeps_types(parts, now[item]):
                messages.append(f"{item}: the type changed from {' or '.join(parts)} to {' or '.join(now[item])}")
            continue

        present = {part.lstrip("!*"): part for part in now[item]}
        before = {part.lstrip("!*"): part for part in parts}
        messages += [f"{item}: {change}" for change in broken_parts(before, present)]
        if item.startswith("python") and not keeps_order(before, present):
            messages.append(f"{item}: the order of the arguments changed")
    return messages


def broken_parts(before: dict[str, str], present: dict[str, str]) -> Iterator[str]:
    """Describe the incompatible changes to one item. Both arguments map names to their marked forms."""
    for name, part in before.items():
        if name not in present:
            yield f"{name} was removed"
        elif "!" in present[name] and "!" not in part:
            yield f"{name} is now required"
        elif "*" in present[name] and "*" not in part:
            yield f"{name} is now keyword-only"
    for name, part in present.items():
        if "!" in part and name not in before:
            yield f"{name} is new and required"


def keeps_types(before: list[str], present: list[str]) -> bool:
    """Return whether a JSON key has the same types. An optional key may become a permanent one."""
    return set(present) in (set(before), set(before) - {ABSENT})


def keeps_order(before: dict[str, str], present: dict[str, str]) -> bool:
    positional = [name for name, part in before.items() if "*" not in part and name in present]
    positional_now = [name for name, part in present.items() if "*" not in part or name in positional]
    return positional_now[: len(positional)] == positional


def load() -> Surface:
    lines = LIST.read_text(encoding="utf-8").splitlines()
    return {item: parts.split() for item, _, parts in (line.partition(":") for line in lines)}


def merged(released: Surface, now: Surface) -> Surface:
    """Return the recorded public surface ``released``, updated with the new and changed items in ``now``."""
    return dict(sorted({**now, **{item: now.get(item, parts) for item, parts in released.items()}}.items()))


def text(items: Surface) -> str:
    return "".join(f"{item}: {' '.join(parts)}".rstrip() + "\n" for item, parts in items.items())
