"""``telegraft member`` and ``telegraft transfer``: membership and leadership changes in a running cluster.

Commands can use any node, which forwards to the leader. Each change names the configuration that it expects, so
concurrent operators cannot overwrite each other and retries are safe. After an unknown outcome or a conflict, the
command reads the configuration again and succeeds if it matches the request.

A new node joins as a learner and is promoted once it has caught up. Replacement adds the new node first, then swaps the
two in one change. Adding an existing member only updates its address.
"""

import math
import re
import shlex
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress

import httpx2
import trio

from telegraft.impl.client.http.connections import describe_tls_failure
from telegraft.impl.client.operator import LEADER_TIMEOUT_S, POLL_S, Json, NodeApi, OperatorError
from telegraft.impl.node.alarms import FENCED
from telegraft.impl.node.service import NodeStatus
from telegraft.impl.runtime.formats import OLDEST_PEER_VERSION
from telegraft.impl.runtime.stall import run_until_stalled
from telegraft.impl.storage.incarnation_file import is_same_directory

CATCH_UP_TIMEOUT_S = 600.0
"""How long a new node may neither reduce its lag nor advance with a snapshot."""

START_TIMEOUT_S = 10.0
"""How long a node that was just started may take to open its port."""

REPORT_S = 2.0

CAUGHT_UP_ENTRIES = 200
"""The maximum lag, in log entries, at which a learner can be promoted."""

CONFLICT_REASONS = ("configuration-changed", "change-in-progress")
"""Rejection reasons that indicate a concurrent change."""

MAX_CONFLICTS = 10
"""The number of attempts to add a learner despite concurrent changes."""

MEMBER_FIELDS = ("node_id", "incarnation", "peer", "url")


class ClusterAdmin:
    """Changes a cluster's membership through one node's API. Methods report progress to ``say`` and raise
    ``OperatorError``.

    Unless ``force`` is set, the leader rejects a change that would leave no reachable quorum (``no-quorum``).
    """

    def __init__(self, api: NodeApi, say: Callable[[str], None], *, force: bool = False) -> None:
        self.api = api
        self.say = say
        self.force = force

    async def look(self) -> Json:
        return await self.api.cluster()

    async def add(self, url: str, *, learner: bool) -> int:
        """Add the node at ``url``, promote it unless ``learner`` is set, and return its id. An existing member keeps
        its role and has its address updated."""
        group = await self.look()
        status = await self._status_once_started(url)
        new = new_member(status, group["cluster"], url)
        node_id = int(new["node_id"])

        existing = member_of(group, node_id)
        if existing is None:
            # A former member whose whole log is damaged calls itself waiting, and would take its vote back.
            is_fenced = FENCED.name in status.alarms
            if status.membership != "waiting" or is_fenced:
                claim = "is fenced" if is_fenced else f"calls itself {status.membership!r}"
                raise OperatorError(
                    f"the node at {url} is not a member of this cluster, but {claim}: its "
                    "directory was formatted as an initial member, or was used before. Stop it, move "
                    "the directory away, format a new one (telegraft init --join), start it and add it again"
                )
            await self._add_learner(group, new)
            self.say(f"node {node_id} is a learner now; it is catching up")
        elif not runs_as(status, existing):
            raise OperatorError(
                f"node {node_id} is a member already, with another data directory (incarnation "
                f"{existing['incarnation']}, this one has {new['incarnation']}): if the old directory is lost, remove "
                f"the member first (telegraft member remove {node_id}), then add it again"
            )
        elif (existing["peer"], existing["url"]) != (new["peer"], new["url"]):
            moved = new | {"incarnation": existing["incarnation"]}  # only its repair may change that
            await self.change(group, [*members_except(group, node_id), moved], voters_of(group))
            self.say(f"node {node_id} is a {existing['role']} already; its address is now {new['peer']}")
        else:
            self.say(f"node {node_id} is a {existing['role']} already")

        role = existing["role"] if existing is not None else ""
        if existing is not None and existing.get("awaits_vote"):
            self.say(f"node {node_id} gets its vote back when its repair has ended")
        elif learner:
            if role not in ("", "learner"):
                self.say(f"node {node_id} keeps its vote: --learner applies only to new nodes")
        elif role == "learner":
            self.say(f"node {node_id} stays a learner; to give it a vote: telegraft member promote {node_id}")
        else:
            await self.promote(node_id)
        return node_id

    async def _status_once_started(self, url: str) -> NodeStatus:
        deadline = trio.current_time() + START_TIMEOUT_S
        while True:
            try:
                return await self.api.at(url).status()
            except OperatorError as error:
                cause = error.__cause__
                may_be_starting = isinstance(cause, httpx2.ConnectError) and not describe_tls_failure(cause)
                if not may_be_starting or trio.current_time() >= deadline:
                    raise
            await trio.sleep(POLL_S)

    async def _add_learner(self, group: Json, new: Json) -> None:
        """Add a learner, retrying after concurrent changes."""
        for _ in range(MAX_CONFLICTS):
            try:
                await self.change(group, [*group["members"], new], voters_of(group))
                return
            except OperatorError as error:
                if error.reason not in CONFLICT_REASONS:
                    raise
                group = await self._settled()
        raise OperatorError(f"{MAX_CONFLICTS} other changes came first: repeat the command when they have finished")

    async def promote(self, node_id: int) -> None:
        """Make a learner a voter, once it has caught up."""

        async def give_vote(group: Json) -> None:
            await self._check_incarnation(require_member(group, node_id))
            if node_id in voters_of(group):
                self.say(f"node {node_id} votes")
                return
            await self.change(group, group["members"], [*voters_of(group), node_id])
            self.say(f"node {node_id} votes now")

        await self._once_caught_up(node_id, give_vote)

    async def remove(self, node_id: int) -> None:
        group = await self.look()
        require_member(group, node_id)
        if voters_of(group) == [node_id]:
            raise OperatorError(f"node {node_id} is the only voter: add another node first")
        voters = [voter for voter in voters_of(group) if voter != node_id]
        await self.change(group, members_except(group, node_id), voters)
        self.say(f"node {node_id} is no longer a member; stop it, and keep or remove its data directory")

    async def replace(self, old: int, url: str) -> int:
        """Replace member ``old`` with the node at ``url`` in one change, and return the new node's id."""
        group = await self.look()
        require_member(group, old)
        voted = has_or_awaits_vote(group, old)
        new = int(new_member(await self._status_once_started(url), group["cluster"], url)["node_id"])
        if new == old:
            raise OperatorError(f"{url} is node {old} itself: give the URL of the replacement node")
        if has_or_awaits_vote(group, new):
            raise OperatorError(
                f"node {new} at {url} votes already, so the cluster would only lose node {old}: give the URL of "
                f"a new node, or shrink the cluster with: telegraft member remove {old}"
            )
        await self.add(url, learner=True)

        async def swap(group: Json) -> None:
            nonlocal voted
            voted = voted or has_or_awaits_vote(group, old)
            stay = [voter for voter in voters_of(group) if voter not in (old, new)]
            await self.change(group, members_except(group, old), [*stay, new] if voted else stay)

        await self._once_caught_up(new, swap)
        if not voted:
            self.say(f"node {new} is a learner, as node {old} was; to give it a vote: telegraft member promote {new}")
        self.say(f"node {new} has replaced node {old}; stop the old one")
        return new

    async def transfer(self, target: int) -> None:
        """Transfer leadership and wait for the new leader."""
        group = await self.look()
        before = group["leader_id"]
        if target and target == before:
            self.say(f"node {target} leads already")
            return
        if target and target not in voters_of(group):
            votes = ", ".join(map(str, voters_of(group)))
            raise OperatorError(
                f"node {target} does not vote in this cluster, and so cannot lead it: voters are {votes}"
            )
        await self.api.post("/v1/cluster/transfer", {"target": target})
        deadline = trio.current_time() + LEADER_TIMEOUT_S
        while trio.current_time() < deadline:
            leader = (await self.api.status()).leader_id
            if leader and leader != before:
                self.say(f"node {leader} leads now")
                return
            await trio.sleep(POLL_S)
        raise OperatorError(
            "leadership was transferred, but no other node has been elected: see `telegraft member list`"
        )

    async def _once_caught_up(self, node_id: int, change: Callable[[Json], Awaitable[None]]) -> None:
        """Call ``change`` once the member lags by at most ``CAUGHT_UP_ENTRIES`` entries, and again if the leader
        refuses because it lags. Wait as long as the member makes progress."""
        least_behind = math.inf
        snapshot_bytes = 0

        async def progress() -> tuple[float, int]:
            return least_behind, snapshot_bytes

        async def wait_and_change() -> bool:
            nonlocal least_behind, snapshot_bytes
            reported_s = -math.inf
            is_refused = False
            while True:
                group = await self.look()
                member = require_member(group, node_id)
                least_behind = min(least_behind, member["behind"])

                if not group["changing"] and member["match_index"] and member["behind"] <= CAUGHT_UP_ENTRIES:
                    try:
                        await change(group)
                        return True
                    except OperatorError as error:
                        if error.reason != "not-caught-up":
                            raise
                    if not is_refused:
                        self.say(
                            f"node {node_id} is applying the log, or has stopped responding: restart it if it has "
                            "exited; still waiting"
                        )
                    is_refused = True
                elif trio.current_time() - reported_s > REPORT_S:
                    before = snapshot_bytes
                    snapshot_bytes = await self._snapshot_bytes(group, member, before)
                    reported_s = trio.current_time()
                    if before > 0 and snapshot_bytes != before:
                        self.say(f"node {node_id} is getting a snapshot")
                    elif member["match_index"]:
                        self.say(f"node {node_id} is {member['behind']} entries behind")
                    else:
                        self.say(f"node {node_id} has not responded yet")
                await trio.sleep(POLL_S)

        if not await run_until_stalled(wait_and_change, progress, CATCH_UP_TIMEOUT_S):
            raise OperatorError(
                f"node {node_id} has not caught up, and has made no progress for {CATCH_UP_TIMEOUT_S:g} s: check its "
                f"log and its network connections; it stays a learner, and `telegraft member promote {node_id}` "
                "resumes the change"
            )

    async def _snapshot_bytes(self, group: Json, member: Json, default: int) -> int:
        """Return the progress of a member with snapshots plus that of the leader, which may be taking one for it.
        Return ``default`` if either does not respond."""
        with suppress(OperatorError):
            total_bytes = 0
            for one in (member, require_member(group, group["leader_id"])):
                status = await self.api.probe(one["url"])
                if isinstance(status, OperatorError):
                    return default
                total_bytes += status.snapshot_progress_bytes
            return total_bytes
        return default

    async def _settled(self) -> Json:
        """Wait until no membership change is in progress or a timeout expires, and return the cluster state."""
        deadline = trio.current_time() + LEADER_TIMEOUT_S
        while True:
            group = await self.look()
            if not group["changing"] or trio.current_time() > deadline:
                return group
            await trio.sleep(POLL_S)

    async def change(self, group: Json, members: list[Json], voters: list[int]) -> None:
        """Set the cluster's members and voters. Raises ``OperatorError``."""
        try:
            await self.api.post(
                "/v1/cluster/changes",
                {
                    "expected_index": group["configuration_index"],
                    "expected_term": group["configuration_term"],
                    "members": [{field: member[field] for field in MEMBER_FIELDS} for member in members],
                    "voters": sorted(voters),
                    "force": self.force,
                },
            )
        except OperatorError as error:
            if not error.outcome_unknown and error.reason not in CONFLICT_REASONS:
                raise
            try:
                now = await self._settled()
            except OperatorError:
                raise error from None  # the original error is more informative
            existing = {(member["node_id"], member["incarnation"], member["peer"]) for member in now["members"]}
            wanted = {(member["node_id"], member["incarnation"], member["peer"]) for member in members}
            if now["changing"] or existing != wanted or sorted(voters_of(now)) != sorted(voters):
                raise

    async def _check_incarnation(self, member: Json) -> None:
        """Raise ``OperatorError`` if the running node's data directory is not the one that the cluster recorded."""
        if not member["url"]:
            return
        try:
            status = await self.api.at(member["url"]).status()
        except OperatorError:
            return  # down or unreachable
        if not runs_as(status, member):
            node_id = member["node_id"]
            running = status.incarnation
            raise OperatorError(
                f"the process that runs as node {node_id} has another data directory (incarnation {running}) than the "
                f"member (incarnation {member['incarnation']}), and does not count for it: telegraft member remove "
                f"{node_id}, then telegraft member add {shlex.quote(member['url'])}"
            )


def new_member(status: NodeStatus, cluster: str, url: str) -> Json:
    """Build a member record from a new node's status. Raises ``OperatorError`` if the node cannot join."""
    if status.cluster != cluster:
        raise OperatorError(
            f"the node at {url} belongs to cluster {status.cluster!r}, and this is {cluster!r}: format its data "
            "directory with the right cluster name (telegraft init --join)"
        )
    if status.version and _numbers_of(status.version) < _numbers_of(OLDEST_PEER_VERSION):
        raise OperatorError(
            f"the node at {url} runs version {status.version}, and members refuse any before {OLDEST_PEER_VERSION}: "
            "start it with the cluster's version"
        )
    if status.membership in ("removed", "superseded"):
        raise OperatorError(
            f"the node at {url} was a member once, with the same data directory: stop it, move the directory away, "
            "format a new one (telegraft init --join), start it and add it again"
        )
    return {"node_id": status.node_id, "incarnation": str(status.incarnation), "peer": status.peer, "url": url}


def _numbers_of(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]


def runs_as(status: NodeStatus, member: Json) -> bool:
    """Return whether a node has this member's data directory. During a repair, their incarnations may differ."""
    return member["incarnation"] is not None and is_same_directory(status.incarnation, int(member["incarnation"]))


def member_of(group: Json, node_id: int) -> Json | None:
    return next((member for member in group["members"] if member["node_id"] == node_id), None)


def require_member(group: Json, node_id: int) -> Json:
    """Return the member with this id, or raise ``OperatorError``."""
    if (found := member_of(group, node_id)) is None:
        ids = ", ".join(str(member["node_id"]) for member in group["members"])
        raise OperatorError(f"node {node_id} is not a member: members are {ids}")
    return found


def members_except(group: Json, node_id: int) -> list[Json]:
    return [member for member in group["members"] if member["node_id"] != node_id]


def voters_of(group: Json) -> list[int]:
    return [member["node_id"] for member in group["members"] if member["role"] in ("voter", "joining")]


def has_or_awaits_vote(group: Json, node_id: int) -> bool:
    """Return whether a node votes, or is a learner only until its repair has ended."""
    member = member_of(group, node_id) or {}
    return node_id in voters_of(group) or member.get("awaits_vote", False)


def table(group: Json) -> str:
    """Format the members as a table, with a question mark for each unknown value."""
    lines = [f"cluster {group['cluster']}, configuration {group['configuration_index']}, term {group['term']}"]
    state_width = max(map(len, ["unreachable", *(member.get("state") or "" for member in group["members"])]))
    for member in group["members"]:
        shown = defaultdict(lambda: "?", {name: value for name, value in member.items() if value is not None})
        is_current = member["match_index"] and shown["state"] not in ("unreachable", "no-leader", "unknown")
        contact_ms = member.get("last_contact_ms")
        contact = "?" if contact_ms is None else f"{contact_ms / 1000:.1f} s ago"
        last = member.get("comparison")
        compared = f"{last['result']} {last['age_ms'] / 1000:.0f} s ago" if last else "not compared"
        leads = " (leads)" if member["node_id"] == group["leader_id"] else ""
        awaits_vote = " (votes again after its repair)" if member.get("awaits_vote") else ""
        lines.append(
            f"{member['node_id']:>5}  {member['role']:<8} {member['behind'] if is_current else '?':>6} behind  "
            f"{shown['state']:<{state_width}}  contact {contact:<11}  applied {shown['applied_index']:<8}  "
            f"version {shown['version']:<6}  state {compared:<20}  "
            f"{member['url'] or '-'}{leads}{awaits_vote}  incarnation {shown['incarnation']}"
        )
    return "\n".join(lines)
