"""Hints on how to connect to a node from a browser or a terminal."""

import getpass
import re
import shlex
import sys
from collections.abc import Mapping
from pathlib import Path

from telegraft.impl.http.limits import USERNAME_MAX_CHARACTERS, USERNAME_PATTERN
from telegraft.impl.runtime.output import OUT

DEFAULT_USERNAME = "ann"

_PLAIN_LINK = re.compile(r"[\w:/.#-]+")
"""A link that needs no quotes: ``#`` begins a comment only at the start of a word."""


def connection_instructions(link: str) -> str:
    """Return instructions for opening a chat link or node URL, with each item to copy on its own line."""
    option = "--join" if "#" in link else "--cluster"
    return (
        f"Open this link in a browser\n{link}\nor run this in another terminal\n"
        f"{program()} chat {username()} {option} {link if _PLAIN_LINK.fullmatch(link) else shlex.quote(link)}"
    )


def cluster_view_instructions(url: str) -> str:
    """Return instructions for opening the cluster view in the web UI."""
    return f"See the nodes in a browser\n{url}/#nodes"


class ConnectionHints:
    """Prints how to connect to a local cluster, once every node has attempted to start and a majority is up."""

    def __init__(self, urls: Mapping[int, str], *, has_program: bool = False) -> None:
        """``urls`` maps each node id to its URL. ``has_program`` says that the cluster runs a state-machine plug-in, in
        which case the printed instructions include the URL that accepts its commands."""
        self._has_program = has_program
        self._urls = urls
        self._tried: set[int] = set()
        self._up: set[int] = set()
        self._is_printed = False

    def tried(self, node_id: int, *, is_up: bool) -> None:
        """Record whether a node started. Once all have tried and a majority is up, print how to connect."""
        self._tried.add(node_id)
        if is_up:
            self._up.add(node_id)
        if not self._is_printed and self._tried == self._urls.keys() and 2 * len(self._up) > len(self._urls):
            self._is_printed = True
            url = self._urls[min(self._up)]
            OUT.write_line(f"{connection_instructions(url)}\n{cluster_view_instructions(url)}")
            if self._has_program:
                OUT.write_line(f"Send commands to your state machine at\n{url}/v1/state-machine/commands")


def program() -> str:
    """Return a ``telegraft`` command that also works in a terminal where the virtual environment is not active."""
    own = Path(sys.executable).with_name("telegraft")
    return shlex.quote(str(own)) if sys.prefix != sys.base_prefix and own.exists() else "telegraft"


def username() -> str:
    """Return the login name if it is a valid chat username, otherwise a placeholder."""
    try:
        name = getpass.getuser().lower()
    except OSError, KeyError:  # the user id has no login name
        return DEFAULT_USERNAME
    is_possible = re.match(USERNAME_PATTERN, name) and len(name) <= USERNAME_MAX_CHARACTERS
    return name if is_possible else DEFAULT_USERNAME
