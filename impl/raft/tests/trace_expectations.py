"""Whether what a golden trace expects is so.

Theory of operation
-------------------
Outputs are regenerated after an intended change, and a mistake would be written into the files with everything else. An
expectation is not: it is judged on the world as it is at that line, whatever the outputs say. The forms are the table
``CLAIMS`` of the language; each kind has one method here, which is given the named parts of the claim. Nodes and
requests that do not exist are errors of the file, not expectations that fail.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import Token
from telegraft.impl.raft.messages import Entry, NodeId
from telegraft.impl.raft.tests import trace_formatting as words
from telegraft.impl.raft.tests.trace_language import CLAIMS, expand
from telegraft.impl.raft.tests.trace_world import TraceWorld

Parts = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Expectations:
    """Claims about a world. ``member`` and ``token`` look a node and a request up, and raise ``ValueError`` for what is
    not there; ``name`` says a payload."""

    world: TraceWorld
    member: Callable[[int], NodeId]
    token: Callable[[str], Token]
    name: words.Namer

    def hold(self, claim: str) -> bool:
        """Judge one claim. Raises ``ValueError`` for a node or a name that is not there."""
        for kind, form in CLAIMS.items():
            match = re.fullmatch(form.pattern, claim)
            if match is not None:
                judge: Callable[[Parts], bool] = getattr(self, f"_{kind}")
                return judge({key: value.strip() for key, value in match.groupdict().items() if value is not None})
        raise ValueError(f"{claim!r} is nothing that can be expected")

    # --- nodes -----------------------------------------------------------------------------------------------------

    def _core(self, parts: Parts) -> Core:
        return self.world.core(self.member(int(parts["node"])))

    def _role(self, parts: Parts) -> bool:
        core = self._core(parts)
        return core.role == parts["role"] and core.term == int(parts.get("term", core.term))

    def _leaderless(self, parts: Parts) -> bool:
        return self.world.leader() is None

    def _configuration(self, parts: Parts) -> bool:
        return words.configuration(self._core(parts).configuration) == parts["group"]

    # --- logs ------------------------------------------------------------------------------------------------------

    def _log(self, parts: Parts) -> bool:
        return [entry.term for entry in _entries(self._core(parts))] == [int(term) for term in parts["terms"].split()]

    def _reached(self, parts: Parts) -> bool:
        core = self._core(parts)
        reached = {"commit": core.commit_index, "applied": core.released_index, "durable": core.log.stable}
        return reached[parts["what"]] == int(parts["index"])

    def _stored(self, parts: Parts) -> bool:
        node_id = self.member(int(parts["node"]))
        return sum(action[:2] == ("store", node_id) for action in self.world.journal) == int(parts["count"])

    def _same(self, parts: Parts) -> bool:
        cores = [self.world.core(self.member(int(node))) for node in parts["nodes"].split()]
        cores = cores or [member.core for member in self.world.members.values()]
        ends = {(core.log.last_index, core.log.last_term) for core in cores}
        begin = max(core.log.base.index for core in cores)  # what all of them still have
        return len(ends) == 1 and len({_entries(core, begin) for core in cores}) == 1

    # --- requests and messages -------------------------------------------------------------------------------------

    def _tokens(self, parts: Parts) -> set[Token]:
        return {self.token(name) for name in expand(parts["names"])}

    def _committed(self, parts: Parts) -> bool:
        payloads = [entry.payload for entry in self.world.committed if not entry.kind]
        committed = {int(payload.rstrip(b".") or b"0") for payload in payloads}
        return _all_or_none(self._tokens(parts), committed, all_of_them=parts["what"] == "committed")

    def _read(self, parts: Parts) -> bool:
        return _all_or_none(self._tokens(parts), set(self.world.released), all_of_them=parts["what"] == "read")

    def _answered(self, parts: Parts) -> bool:
        return self._tokens(parts) <= set(self.world.completed if parts["what"] == "done" else self.world.refused)

    def _newest(self, parts: Parts) -> bool:
        source, target = self.member(int(parts["source"])), self.member(int(parts["target"]))
        link = self.world.links[source, target]
        said = words.message(link[-1], self.name) if link else f"{source}->{target} nothing"
        return said == f"{source}->{target} {parts['said']}"


def _entries(core: Core, after: int = 0) -> tuple[Entry, ...]:
    """All that the log has, behind ``after``."""
    return core.log.slice(max(core.log.base.index, after) + 1, core.log.last_index)


def _all_or_none(tokens: set[Token], those: set[Token], *, all_of_them: bool) -> bool:
    return tokens <= those if all_of_them else not tokens & those
