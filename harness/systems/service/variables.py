"""Replaces the variables in the texts of a service's file.

Only the names in ``NAMES`` are ours, and ``STEPS`` in a file with ``protocol``. Every other dollar sign is left for a
shell or for the service.

``${}id`` gives the text ``$id``. The usual escapes are taken: in a shell script, ``$$id`` selects the positional
parameter with the node's number, and a backslash belongs to the shell. No shell accepts ``${}``.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

NAMES = ("name", "id", "address", "nodes", "peers", "here")

STEPS = "steps"

OF_CHECK = ("HOST", "PORT", "NODE_NAME", "NODE_DIR")
OF_LOAD = ("HOST", "PORT", "NODE_NAME", "UNIQUE")
"""These two commands get further variables, both in their words and in their environment."""

LISTED = ", ".join(f"${name}" for name in NAMES)

DOLLAR = "${}"

_REFERENCE = re.compile(rf"\$(\w+)|\$\{{(\w+)\}}|{re.escape(DOLLAR)}(?=(\w+)|\{{(\w+)\}})")


def substitute(text: str, values: Mapping[str, str]) -> str:
    """Replace the variables that have a value, and the escapes. The result must not be substituted again."""

    def replacement(match: re.Match[str]) -> str:
        if escaped := match[3] or match[4]:
            return "$" if escaped in NAMES or escaped in values else DOLLAR
        return values.get(match[1] or match[2], match[0])

    return _REFERENCE.sub(replacement, text)


def node_variables(text: str) -> list[str]:
    """Return the variables in a text that have a value only once there are nodes, as they are written."""
    return [written for written, name in _references(text) if name in NAMES and name != "here"]


def uses_steps(text: str) -> bool:
    return any(name == STEPS for _, name in _references(text))


def unknown_variables(text: str, known: Collection[str] = NAMES) -> list[str]:
    """Return what looks like a variable but is not one of ours, such as ``$HOME``."""
    return [written for written, name in _references(text) if name not in known]


def _references(text: str) -> list[tuple[str, str]]:
    return [(match[0], match[1] or match[2]) for match in _REFERENCE.finditer(text) if match[0] != DOLLAR]
