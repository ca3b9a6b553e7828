"""Replaces the variables in the texts of a service's file.

Only the names in ``NAMES`` are ours, and ``STEPS`` in a file with ``protocol``. Every other dollar sign is left for a
shell or for the service.

``${}id`` gives the text ``$id``. The usual escapes are taken: in a shell script, ``$$id`` selects the positional
parameter with the node's number, and a backslash belongs to the shell. No shell accepts ``${}``.
"""

import re
from collections.abc import Collection, Mapping

from telegraft.harness.systems.service.plain_paths import PlainPaths

STEPS = "steps"

NODE_VARIABLES = {
    "name": "The node's host name, such as ``node1`` or ``db``.",
    "id": "The node's number in its tier or at the top level, beginning with 1.",
    "address": "The node's IP address, such as ``10.77.0.1``.",
    "nodes": "The number of nodes in the same tier, or at the top level.",
    "peers": "The text of ``peer`` for each of those nodes, joined by ``peer_separator``.",
    "here": "The folder of the TOML file.",
    STEPS: "The file to which nodes append their steps. It exists only with ``protocol``; a ``client`` cannot use it.",
}
"""This table and the next two appear in ``docs/reference/system_file.md``."""

OPERATION_VARIABLES = {
    "key": "A short text that names a register, a set, a counter or a queue.",
    "value": "The value to write or to add. It is a number, or a text with the model ``kv``.",
    "old": "The value that ``cas`` expects to find.",
    "from": "The account that pays, named as ``read`` has named it.",
    "to": "The account that is paid.",
    "amount": "The amount of a transfer, which is an integer.",
}

COMMAND_VARIABLES = {
    "HOST": "The address of the top-level node to call.",
    "PORT": "The value of ``port``.",
    "NODE_NAME": "The host name of that node.",
    "NODE_DIR": "The folder of that node, as in ``sqlite3 -readonly $NODE_DIR/app.db``.",
    "UNIQUE": "A number that no other call of the run gets.",
}

NAMES = tuple(name for name in NODE_VARIABLES if name != STEPS)

OF_CLIENT = ("HOST", "PORT", "NODE_NAME")
"""A client program gets these only in its environment."""

OF_CHECK = (*OF_CLIENT, "NODE_DIR")
OF_LOAD = (*OF_CLIENT, "UNIQUE")
"""These commands get their variables both in their words and in their environment. ``digest`` is like ``check``."""

LISTED = ", ".join(f"${name}" for name in NAMES)

DOLLAR = "${}"

_REFERENCE = re.compile(rf"\$(\w+)|\$\{{(\w+)\}}|{re.escape(DOLLAR)}(?=(\w+)|\{{(\w+)\}})")

_WITH_PARENTS = re.compile(rf"(?:{_REFERENCE.pattern})(?P<parents>(?:/\.\.(?![\w.-]))*)")


def substitute(text: str, values: Mapping[str, str], paths: PlainPaths | None = None) -> str:
    """Replace the variables that have a value, and the escapes. The result must not be substituted again."""

    def replacement(match: re.Match[str]) -> str:
        if escaped := match[3] or match[4]:
            return "$" if escaped in NAMES or escaped in values else DOLLAR
        value = values.get(match[1] or match[2])
        if paths and value in paths.linked and match["parents"]:
            return paths.above(value, match["parents"].count("/"))
        return match[0] if value is None else value + match["parents"]

    return _WITH_PARENTS.sub(replacement, text)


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
