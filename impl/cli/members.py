"""``telegraft member`` and ``telegraft transfer``: changing a group while it runs.

Theory of operation
-------------------
Each command talks to one node, any of them, over HTTP; that node forwards to the leader what only the leader can do. A
change names the configuration that it starts from, so that two operators at work at once do not undo each other, and a
command that is repeated after an unknown outcome changes nothing twice. Where the outcome is unknown, or another
operator has changed the group meanwhile, the command reads the group: if it is as asked for, the command has succeeded.

Adding is done in the order that keeps the group safe: the node becomes a learner, gets the log or a snapshot, and votes
only once it has caught up. Replacing adds first and then swaps the two in one change. A node that is a member already
keeps its role when it is added again: that tells the group its address, and can be repeated.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable

import trio

from impl.client.operator import LEADER_TIMEOUT_S, POLL_S, Json, NodeApi, OperatorError
from impl.node.service import NodeStatus

CATCH_UP_TIMEOUT_S = 600.0
"""The time that a new node has to receive the log or a snapshot: gigabytes over a common link."""

CAUGHT_UP_ENTRIES = 200
"""A learner that is at most this many entries behind may vote: it gets them faster than they are made."""

RACES = ("configuration-changed", "change-in-progress")
"""Reasons for which a change is refused because another operator's change came first."""

MAX_RACES = 10
"""Attempts to add a learner while other operators' changes come first."""

Say = Callable[[str], None]


class Group:
    """Commands on a group, through one of its nodes. ``say`` reports progress. All raise ``OperatorError``.

    The leader refuses a change that would leave no reachable quorum (reason ``no-quorum``), unless ``force`` is set."""

    def __init__(self, api: NodeApi, say: Say, *, force: bool = False) -> None:
        self.api = api
        self.say = say
        self.force = force

    async def look(self) -> Json:
        return await self.api.group()

    async def add(self, url: str, *, learner: bool) -> int:
        """Add the node at ``url``; it votes in the end unless it is to stay a learner. Returns its node id.

        A member keeps its role; the group is told where it is, if it has moved."""
        group = await self.look()
        status = await self.api.at(url).status()
        new = newcomer(status, group["cluster"], url)
        node_id = int(new["node_id"])
        there = member_of(group, node_id)
        if there is None:
            if status.membership != "waiting":
                raise OperatorError(
                    f"the node at {url} says that it is a {status.membership} of a group, and it is not a member of "
                    "this one: its directory was formatted as a founder, or has been a member before. Stop it, move "
                    "the directory away, format a new one (telegraft init --join), start it and add it again"
                )
            await self._add_learner(group, new)
            self.say(f"node {node_id} is a learner now; it gets the log, or a snapshot and the log")
        elif there["incarnation"] != new["incarnation"]:
            raise OperatorError(
                f"node {node_id} is a member already, with another data directory (incarnation "
                f"{there['incarnation']}, this one has {new['incarnation']}): if the old directory is lost, remove the "
                f"member first (telegraft member remove {node_id}), then add it again"
            )
        elif (there["peer"], there["url"]) != (new["peer"], new["url"]):
            others = [as_member(member) for member in group["members"] if member["node_id"] != node_id]
            await self._change(group, [*others, new], voters_of(group))
            self.say(f"node {node_id} is a {there['role']} already; the group knows now that it is at {new['peer']}")
        else:
            self.say(f"node {node_id} is a {there['role']} already")
        role = there["role"] if there is not None else ""
        if learner:
            if role not in ("", "learner"):
                self.say(f"node {node_id} keeps its vote: --learner is for a node that is new to the group")
        elif role == "learner":
            self.say(f"node {node_id} stays a learner; to give it a vote: telegraft member promote {node_id}")
        else:
            await self.promote(node_id)
        return node_id

    async def _add_learner(self, group: Json, new: Json) -> None:
        """Add a learner to the group, and again to the changed group if another change comes first."""
        for _ in range(MAX_RACES):
            try:
                await self._change(group, [*map(as_member, group["members"]), new], voters_of(group))
            except OperatorError as error:
                if error.reason not in RACES:
                    raise
                group = await self._settled()
            else:
                return
        raise OperatorError(
            f"{MAX_RACES} other changes of the group came first: repeat the command when they have ended"
        )

    async def promote(self, node_id: int) -> None:
        """Make a learner a voter, once it has caught up."""

        async def give_vote(group: Json) -> None:
            await self._check_incarnation(member_of(group, node_id))
            if node_id in voters_of(group):
                self.say(f"node {node_id} votes")
                return
            await self._change(group, list(map(as_member, group["members"])), [*voters_of(group), node_id])
            self.say(f"node {node_id} votes now")

        await self._once_caught_up(node_id, give_vote)

    async def remove(self, node_id: int) -> None:
        """Take a member out of the group."""
        group = await self.look()
        if member_of(group, node_id) is None:
            raise OperatorError(f"node {node_id} is not a member: {names(group)}")
        if voters_of(group) == [node_id]:
            raise OperatorError(f"node {node_id} is the only voter: add another node first")
        await self._change(
            group,
            [as_member(member) for member in group["members"] if member["node_id"] != node_id],
            [voter for voter in voters_of(group) if voter != node_id],
        )
        self.say(f"node {node_id} is no longer a member; stop it, and keep or remove its data directory")

    async def replace(self, old: int, url: str) -> int:
        """Put the node at ``url`` into the place of a member, in one change. Returns the new one's id."""
        group = await self.look()
        if member_of(group, old) is None:
            raise OperatorError(f"node {old} is not a member: {names(group)}")
        voted = old in voters_of(group)
        new = int(newcomer(await self.api.at(url).status(), group["cluster"], url)["node_id"])
        if new == old:
            raise OperatorError(f"{url} is node {old} itself: give the URL of the node that takes its place")
        if new in voters_of(group):
            raise OperatorError(
                f"node {new} at {url} votes already, so the group would only lose node {old}: give the URL of a node "
                f"that is new to it; or, if it is to be smaller, say so: telegraft member remove {old}"
            )
        await self.add(url, learner=True)

        async def swap(group: Json) -> None:
            stay = [voter for voter in voters_of(group) if voter not in (old, new)]
            await self._change(
                group,
                [as_member(member) for member in group["members"] if member["node_id"] != old],
                [*stay, new] if voted else stay,
            )

        await self._once_caught_up(new, swap)
        self.say(f"node {new} has taken the place of node {old}; stop the old one")
        return new

    async def transfer(self, target: int) -> None:
        """Hand leadership over, and wait until another node leads."""
        group = await self.look()
        before = group["leader_id"]
        if target and target == before:
            self.say(f"node {target} leads already")
            return
        if target and target not in voters_of(group):
            votes = ", ".join(map(str, voters_of(group)))
            raise OperatorError(f"node {target} does not vote in this group, and so cannot lead it: voters are {votes}")
        await self.api.post("/v1/cluster/transfer", {"target": target})
        deadline = trio.current_time() + LEADER_TIMEOUT_S
        while trio.current_time() < deadline:
            leader = (await self.api.status()).leader_id
            if leader and leader != before:
                self.say(f"node {leader} leads now")
                return
            await trio.sleep(POLL_S)
        raise OperatorError(
            "leadership was handed over, but no other node has been elected: see `telegraft member list`"
        )

    async def _once_caught_up(self, node_id: int, change: Callable[[Json], Awaitable[None]]) -> None:
        """Change the group as soon as this member has caught up, and try again if the change is refused because the
        member does not answer."""
        deadline = trio.current_time() + CATCH_UP_TIMEOUT_S
        away = False
        while True:
            group = await self._caught_up(node_id, deadline)
            try:
                return await change(group)
            except OperatorError as error:
                if error.reason != "not-caught-up":
                    raise
                if not away:
                    self.say(f"node {node_id} has stopped answering: start it again if it has ended, and this goes on")
                away = True
                await trio.sleep(POLL_S)

    async def _caught_up(self, node_id: int, deadline: float) -> Json:
        """The group, as soon as this member is at most ``CAUGHT_UP_ENTRIES`` behind."""
        said = -math.inf
        while trio.current_time() < deadline:
            group = await self.look()
            member = member_of(group, node_id)
            if member is None:
                raise OperatorError(f"node {node_id} is not a member: {names(group)}")
            if not group["changing"] and member["match_index"] and member["behind"] <= CAUGHT_UP_ENTRIES:
                return group
            if trio.current_time() - said > 2:
                said = trio.current_time()
                behind = f"is {member['behind']} entries behind" if member["match_index"] else "has not answered yet"
                self.say(f"node {node_id} {behind}")
            await trio.sleep(POLL_S)
        raise OperatorError(
            f"node {node_id} has not caught up in {CATCH_UP_TIMEOUT_S:g} s: look at its log and at the links to it; "
            f"it stays a learner, and `telegraft member promote {node_id}` goes on from here"
        )

    async def _settled(self) -> Json:
        """The group, once no change is in progress."""
        deadline = trio.current_time() + LEADER_TIMEOUT_S
        while True:
            group = await self.look()
            if not group["changing"] or trio.current_time() > deadline:
                return group
            await trio.sleep(POLL_S)

    async def _change(self, group: Json, members: list[Json], voters: list[int]) -> None:
        """Change the group to these members and voters. Raises ``OperatorError`` if this fails."""
        try:
            await self.api.post(
                "/v1/cluster/changes",
                {
                    "expected_index": group["configuration_index"],
                    "expected_term": group["configuration_term"],
                    "members": members,
                    "voters": sorted(voters),
                    **({"force": True} if self.force else {}),  # earlier releases reject the field
                },
            )
        except OperatorError as error:
            if not error.unclear and error.reason not in RACES:
                raise
            try:
                now = await self._settled()
            except OperatorError:
                raise error from None  # it says more than that the node does not answer now
            there = {(member["node_id"], member["incarnation"], member["peer"]) for member in now["members"]}
            wanted = {(member["node_id"], member["incarnation"], member["peer"]) for member in members}
            if now["changing"] or there != wanted or sorted(voters_of(now)) != sorted(voters):
                raise

    async def _check_incarnation(self, member: Json | None) -> None:
        """Compare the data directory of the running node, if it answers, with the one that the group knows."""
        if member is None or not member["url"]:
            return
        try:
            running = str((await self.api.at(member["url"]).status()).incarnation)
        except OperatorError:
            return  # it is down, or cannot be reached from here
        if running != member["incarnation"]:
            node_id = member["node_id"]
            raise OperatorError(
                f"the process that runs as node {node_id} has another data directory (incarnation {running}) than the "
                f"member (incarnation {member['incarnation']}), and does not count for it: telegraft member remove "
                f"{node_id}, then telegraft member add {member['url']}"
            )


def newcomer(status: NodeStatus, cluster: str, url: str) -> Json:
    """A new node as a member, from its own status."""
    if status.cluster != cluster:
        raise OperatorError(
            f"the node at {url} belongs to cluster {status.cluster!r}, and this is {cluster!r}: format its data "
            "directory with the right cluster name (telegraft init --join)"
        )
    if status.membership in ("removed", "superseded"):
        raise OperatorError(
            f"the node at {url} was a member once, with this very data directory: stop it, move the directory away, "
            "format a new one (telegraft init --join), start it and add it again"
        )
    return {"node_id": status.node_id, "incarnation": str(status.incarnation), "peer": status.peer, "url": url}


def as_member(member: Json) -> Json:
    return {field: member[field] for field in ("node_id", "incarnation", "peer", "url")}


def member_of(group: Json, node_id: int) -> Json | None:
    return next((member for member in group["members"] if member["node_id"] == node_id), None)


def voters_of(group: Json) -> list[int]:
    return [member["node_id"] for member in group["members"] if member["role"] in ("voter", "joining")]


def names(group: Json) -> str:
    return "members are " + ", ".join(str(member["node_id"]) for member in group["members"])


def table(group: Json) -> str:
    """The members, one in each line."""
    lines = [f"cluster {group['cluster']}, configuration {group['configuration_index']}, term {group['term']}"]
    for member in group["members"]:
        behind = member["behind"] if member["match_index"] else "?"  # it has not answered this leader yet
        leads = " (leads)" if member["node_id"] == group["leader_id"] else ""
        lines.append(
            f"{member['node_id']:>5}  {member['role']:<8} {behind:>8} behind  "
            f"{member['url'] or '-'}{leads}  incarnation {member['incarnation']}"
        )
    return "\n".join(lines)
