"""Infers from a log which node would have written the line of an action.

A wrong answer could blame a correct program. So any node may have written any line, unless every line of the log has
the key ``node``, and an argument of the action always agrees with that key.
"""

import re
from collections.abc import Collection, Hashable, Iterable
from typing import Any

from telegraft.model_checks.conformance.program_logs.logged_step import LoggedStep
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.values import ANY, resolve
from telegraft.model_checks.explorer.notation import action_name, action_parameters

WRITER_KEY = "node"

NODE_ZERO = re.compile(r"\D*0+")
"""A program that has such a node numbers its nodes differently from the kills."""


class Writers:
    """The nodes that wrote the lines of a log, as text."""

    def __init__(self, model: LogModel, steps: Iterable[LoggedStep]) -> None:
        self._nodes: set[str] = set()
        self._nodes_of: dict[str, set[str]] = {}  # by the name of an action
        self._agreeing: dict[str, set[str]] = {}  # the parameters that were the writer on each line of that action

        for step in steps:
            node = _writer(step)
            if node is None:
                self._nodes.clear()
                return

            self._nodes.add(node)
            if (name := resolve(step.name, model.examples)) is not None:
                bindings = step.bindings(model.examples[name])
                agreeing = {key for given, _ in bindings for key, value in given.items() if str(value) == node}
                self._agreeing[name] = self._agreeing.get(name, agreeing) & agreeing
                self._nodes_of.setdefault(name, set()).add(node)

    def known_among(self, identities: Iterable[Hashable]) -> frozenset[str]:
        """Return the names of a node that the log uses."""
        return frozenset(map(str, identities)) & self._nodes

    def may_write(self, known: Collection[Hashable], action: Any) -> bool:
        """Return whether a node may log an action. ``known`` is from ``known_among``."""
        if not known:
            return True

        name = action_name(action)
        agreeing = self._agreeing.get(name, {WRITER_KEY})
        if len(self._nodes_of.get(name, ())) < 2:  # any constant argument can equal a single writer
            agreeing = agreeing & {WRITER_KEY}

        nodes = {str(value) for key, value in action_parameters(action).items() if key in agreeing}
        return not nodes or any(node in known or node not in self._nodes for node in nodes)


def _writer(step: LoggedStep) -> str | None:
    key = resolve(WRITER_KEY, step.others)
    if key is None:
        return None

    node = step.others[key]
    if type(node) not in (int, str) or node in ("", ANY) or NODE_ZERO.fullmatch(str(node)):
        return None
    return str(node)
