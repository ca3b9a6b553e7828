"""Tells newcomers how to talk at a node: an address for a browser, and a command for a terminal."""

from __future__ import annotations

import getpass
import re
import shlex
import sys
from collections.abc import Mapping
from pathlib import Path

from impl.http.limits import USERNAME_MAX_CHARACTERS, USERNAME_PATTERN
from impl.runtime.output import OUT

SOMEBODY = "ann"


def ways_in(link: str) -> str:
    """How to get into the chat with this link, or to the node with this URL. Each thing to copy has its own line."""
    option = "--join" if "#" in link else "--cluster"
    return (
        f"Open this link in a browser\n{link}\nor run this in another terminal\n"
        f"{program()} chat {username()} {option} {link}"
    )


def view_of_nodes(url: str) -> str:
    """Where a browser shows the nodes at work, by the URL of one of them."""
    return f"See the nodes in a browser\n{url}/#nodes"


class Invitation:
    """Tells the operator of a local cluster how to talk there: once, when each node has been tried and a majority is
    up."""

    def __init__(self, urls: Mapping[int, str], *, has_program: bool = False) -> None:
        """``urls``: those of all nodes, by their ids. ``has_program``: they replicate a state machine of one's own."""
        self._has_program = has_program
        self._urls = urls
        self._tried: set[int] = set()
        self._up: set[int] = set()
        self._is_said = False

    def tried(self, node_id: int, *, is_up: bool) -> None:
        """The node is up, or cannot be started now."""
        self._tried.add(node_id)
        if is_up:
            self._up.add(node_id)
        if not self._is_said and self._tried == self._urls.keys() and 2 * len(self._up) > len(self._urls):
            self._is_said = True
            url = self._urls[min(self._up)]
            OUT.say(f"{ways_in(url)}\n{view_of_nodes(url)}")
            if self._has_program:
                OUT.say(f"Your program gets its commands at\n{url}/v1/state-machine/commands")


def program() -> str:
    """The ``telegraft`` command, as another terminal finds it: that may not have this environment on its path."""
    own = Path(sys.executable).with_name("telegraft")
    return shlex.quote(str(own)) if sys.prefix != sys.base_prefix and own.exists() else "telegraft"


def username() -> str:
    """The name of the user of this terminal, if the chat takes such a name."""
    try:
        name = getpass.getuser().lower()
    except (OSError, KeyError):  # this user has no name
        return SOMEBODY
    is_possible = re.match(USERNAME_PATTERN, name) and len(name) <= USERNAME_MAX_CHARACTERS
    return name if is_possible else SOMEBODY
