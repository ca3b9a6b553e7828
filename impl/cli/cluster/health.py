"""``telegraft cluster health`` and ``member list``: finds out the state of each member, with or without a leader.

The leader's view is the authority, and any node forwards the request for it. Without a leader, the command asks each
node for its own status instead. That shows only what this machine can reach, and gives no time of last contact. The
command also asks each member whose alarms may not have reached the leader.
"""

import json
import math
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress

import msgspec
import trio

from telegraft.impl.cli.cluster.members import CAUGHT_UP_ENTRIES, ClusterAdmin, runs_as, table
from telegraft.impl.cli.options import OPEN_REGISTRATION
from telegraft.impl.cli.safety_copies import describe_copy
from telegraft.impl.client.operator import POLL_S, STATUS_TIMEOUT_S, Json, NodeApi, OperatorError
from telegraft.impl.node.alarms import FENCED, LINK_STALLED, SEE_MANUAL, Action
from telegraft.impl.node.service import MemberHealth, NodeStatus, SafetyCopy, cluster_status

EXIT_CODES = {"healthy": 0, "degraded": 1, "unavailable": 3}

NO_LEADER = (
    "no leader was found: a majority of the voters may be down or cut off. Start them. If half or more are fenced or "
    f"gone for good, recover {SEE_MANUAL}"
)

SEE_LARGE_PACKETS = '(see "A link that drops large packets" in `telegraft manual operations/deployment`)'

TWO_VOTERS = "the cluster has two voters, so it stops if either fails: add a third with `telegraft member add`"

UNKNOWN_HEALTH = msgspec.structs.asdict(MemberHealth()) | {"awaits_vote": False}
del UNKNOWN_HEALTH["is_out_of_service"]  # the API shows it in the state

Statuses = dict[str, NodeStatus | OperatorError]
"""The result of asking each URL for its status."""


async def list_members(admin: ClusterAdmin) -> Json:
    """Return the cluster as ``check`` does, but wait for a leader and require an administrator. Raises
    ``OperatorError`` if the request is refused or no node responds."""
    view: Json | OperatorError
    try:
        view = await admin.look()
    except OperatorError as error:
        if error.status != 503:
            raise
        view = error
    return await _complete(admin.api, view, NodeApi.cluster, admin.api.status_timeout_s)


async def check(api: NodeApi, timeout_s: float, wait_s: float = 0.0) -> Json:
    """Return the ``ClusterHealth`` schema of the API plus ``detail`` and ``warnings``, also if no node responds. One
    check takes at most ``timeout_s``. It is repeated for ``wait_s`` until the cluster is healthy."""
    give_up_s = trio.current_time() + wait_s
    step_s = min(STATUS_TIMEOUT_S, timeout_s / 6)  # ``_complete`` takes up to three steps
    while True:
        deadline_s = trio.current_time() + timeout_s
        view = await _view(api.at(api.urls), _public_view, timeout_s - 3 * step_s)
        left_s = deadline_s - trio.current_time()
        group = await _complete(api, view, _public_view, min(api.status_timeout_s, max(left_s / 3, step_s)))
        if group["status"] == "healthy" or trio.current_time() + POLL_S >= give_up_s:
            break
        await trio.sleep(POLL_S)

    left_s = max(deadline_s - trio.current_time(), 0)
    warnings = await access_warnings(api, left_s) if group["leader_id"] else []
    if group["status"] == "healthy" and sum(member["role"] == "voter" for member in group["members"]) == 2:
        warnings.append(TWO_VOTERS)
    return group | {"warnings": warnings}


async def access_warnings(api: NodeApi, timeout_s: float = math.inf) -> list[str]:
    """Warn if a cluster requires login, but anyone may register. A node that does not tell causes no warning."""
    with trio.move_on_after(min(timeout_s, api.status_timeout_s)), suppress(OperatorError):
        if (await api.status()).needs_sessions and (await api.request("GET", "/v1/registration", None)).get("open"):
            return [OPEN_REGISTRATION]
    return []


async def _public_view(api: NodeApi) -> Json:
    return await api.request("GET", "/v1/cluster/health", None)


async def _view(api: NodeApi, ask: Callable[[NodeApi], Awaitable[Json]], timeout_s: float) -> Json | OperatorError:
    """Ask once for the leader's view, and return it or the error."""
    api.leader_timeout_s = 0.0
    with trio.move_on_after(timeout_s):
        try:
            view = await ask(api)
        except OperatorError as error:
            return error
        return view if "members" in view else OperatorError(f"{api.url} is not a Telegraft node")
    return OperatorError(f"{api.url} gave no view of the cluster within {timeout_s:.2g} s")


async def _complete(
    api: NodeApi, view: Json | OperatorError, ask: Callable[[NodeApi], Awaitable[Json]], step_s: float
) -> Json:
    """Fill in what the leader's view lacks, or replace a missing one, from the nodes' statuses. Add the verdict."""
    statuses: Statuses = {}
    silent: list[str] = []  # URLs that may belong to members that the view lacks
    if isinstance(view, OperatorError):
        view, silent = await _replacement_view(api, ask, statuses, step_s)

    view["members"] = [UNKNOWN_HEALTH | member for member in view["members"]]
    unknown = [member for member in view["members"] if member["state"] == "unknown"]
    unheard = [member for member in view["members"] if _may_hide_alarms(member)]
    if unheard and not statuses:
        await _survey(api, [*(member["url"] for member in unheard), *api.urls], statuses, step_s)
        # The leader already says who is down, and its URLs need not work from this machine.
        statuses = {url: status for url, status in statuses.items() if isinstance(status, NodeStatus)}

    for member in unheard:
        member |= _alarms_from(statuses, member)
    for member in unknown:
        member |= _health_from(statuses, member, view)
    return view | {"status": _verdict(view, silent), "detail": _detail(view, statuses, silent)}


def _may_hide_alarms(member: Json) -> bool:
    """Return whether the leader may lack a member's latest report, which travels on the same link as the entries."""
    has_reported = member["applied_index"] is not None
    return member["state"] in ("unreachable", "lagging") or (member["state"] == "healthy" and not has_reported)


async def _replacement_view(
    api: NodeApi, ask: Callable[[NodeApi], Awaitable[Json]], statuses: Statuses, step_s: float
) -> tuple[Json, list[str]]:
    """Fill ``statuses`` from all known nodes. Return a view of the cluster, and the silent URLs that it lacks."""
    await _survey(api, api.urls, statuses, step_s)
    await _survey(api, [url for node in _responding(statuses) for url in node.peers.values()], statuses, step_s)
    view = _view_from(statuses)

    for url, status in statuses.items():  # the node that was asked may be cut off from a working leader
        if isinstance(status, NodeStatus) and status.node_id == view["leader_id"]:
            leaders_view = await _view(api.at(url), ask, step_s)
            if isinstance(leaders_view, dict):
                return leaders_view, []
            break

    listed = {member["url"].rstrip("/") for member in view["members"]}
    silent = [url for url in api.urls if url not in listed and isinstance(statuses[url], OperatorError)]
    return view, silent


def _verdict(view: Json, silent: list[str]) -> str:
    if not view["leader_id"]:
        return "unavailable"
    states = [(member["role"], member["state"]) for member in view["members"]]
    verdict = cluster_status(states, changing=view["changing"])
    return "degraded" if silent and verdict == "healthy" else verdict


async def _survey(api: NodeApi, urls: Iterable[str], statuses: Statuses, timeout_s: float) -> None:
    """Add the statuses of these nodes, asking all at once."""

    async def ask(url: str) -> None:
        statuses[url] = await api.probe(url, timeout_s)

    async with trio.open_nursery() as nursery:
        for url in {url.rstrip("/") for url in urls if url} - statuses.keys():
            nursery.start_soon(ask, url)


def _responding(statuses: Statuses) -> list[NodeStatus]:
    return [status for status in statuses.values() if isinstance(status, NodeStatus)]


def _view_from(statuses: Statuses) -> Json:
    """Build a view from the node that claims to lead, or else from the one with the newest configuration."""
    found = {one.node_id: one for one in _responding(statuses) if one.membership in ("voter", "learner")}
    best = max(found.values(), key=lambda one: (one.role == "leader", one.configuration_index, one.term), default=None)
    urls = {node_id: one.url for node_id, one in found.items()} | (best.peers if best else {})
    members = [
        {
            "node_id": node_id,
            "incarnation": str(found[node_id].incarnation) if node_id in found else None,
            "url": url,
            "role": _role_from(found.get(node_id)),
            **dict.fromkeys(("peer", "match_index", "behind")),
        }
        for node_id, url in sorted(urls.items())
    ]
    shared = {name: getattr(best, name, None) for name in ("cluster", "configuration_index", "term", "commit_index")}
    leader_id = best.node_id if best and best.role == "leader" else 0
    return shared | {"leader_id": leader_id, "changing": False, "members": members}


def _role_from(status: NodeStatus | None) -> str:
    """Return the role that a node reports. A fenced one calls itself a learner, even if it is listed as a voter."""
    return "unknown" if status is None or FENCED.name in status.alarms else status.membership


def _status_of(statuses: Statuses, member: Json) -> NodeStatus | None:
    with_its_id = [one for one in _responding(statuses) if one.node_id == member["node_id"]]
    return next((one for one in with_its_id if runs_as(one, member)), None)


def _alarm_state(status: NodeStatus) -> str:
    return "out-of-service" if status.refuses_reads in status.alarms else "alarm"


def _alarms_from(statuses: Statuses, member: Json) -> Json:
    """Return the fields in which a member's own status corrects the leader's view. It stays unreachable if it is."""
    status = _status_of(statuses, member)
    if status is None:
        return {}
    if status.alarms and member["state"] != "unreachable":
        return {"alarms": status.alarms, "state": _alarm_state(status)}
    return {"alarms": status.alarms}


def _health_from(statuses: Statuses, member: Json, view: Json) -> Json:
    """Return the fields of a member's health that its own status shows."""
    status = _status_of(statuses, member)
    if status is None:
        is_down = isinstance(statuses.get(member["url"].rstrip("/")), OperatorError)
        return {"state": "unreachable", "reachable": False} if is_down else {}
    if not view["leader_id"] or status.leader_id != view["leader_id"]:
        state = "no-leader"
    elif status.refuses_reads == "disk-full":
        state = "disk-full"
    elif status.alarms:
        state = _alarm_state(status)
    else:
        is_lagging = status.refuses_reads or status.applied_index + CAUGHT_UP_ENTRIES < view["commit_index"]
        state = "lagging" if is_lagging else "healthy"
    return {
        "state": state,
        "reachable": True,
        "applied_index": status.applied_index,
        "version": status.version or None,
        "alarms": status.alarms,
        "comparison": msgspec.to_builtins(status.comparison),
        "safety_copies": msgspec.to_builtins(status.safety_copies),
    }


def _why_no_leader(members: list[Json]) -> str:
    if not members:
        return "no member of a cluster responds"
    voters = [member for member in members if member["role"] != "learner"]
    fenced = sum(FENCED.name in member["alarms"] for member in voters)

    # Without a leader, the list may lack members, and a fenced one does not know whether it votes.
    if fenced and 2 * fenced >= len(voters):
        return (
            f"no leader was found, and {fenced} of {len(voters)} nodes are fenced. If the voters are {_names(voters)}, "
            f"waiting will not help. Action: {Action.RECOVER} {SEE_MANUAL}"
        )

    running = [member for member in voters if member["reachable"] and FENCED.name not in member["alarms"]]
    if 2 * len(running) <= len(voters):
        return NO_LEADER
    if stalled := _stalled(running):
        return f"no leader was found. {_describe_stall(stalled)}"
    if len(running) == 1:
        return NO_LEADER
    return (
        f"no leader was found, although {_names(running)} respond. Start any other voters, and check the network and "
        f"the certificates between the nodes {SEE_MANUAL}"
    )


def _stalled(members: list[Json]) -> list[Json]:
    return [member for member in members if LINK_STALLED.name in member["alarms"]]


def _describe_stall(stalled: list[Json]) -> str:
    return (
        f"The entries of {_names(stalled)} did not get through ({LINK_STALLED.name}). Check that the other nodes run, "
        f"and the MTU of the links between them {SEE_LARGE_PACKETS}"
    )


def _names(members: list[Json]) -> str:
    ids = ", ".join(str(member["node_id"]) for member in members)
    return f"node {ids}" if len(members) == 1 else f"nodes {ids}"


def _summary(view: Json, silent: list[str]) -> str:
    if not view["leader_id"]:
        return _why_no_leader(view["members"])

    problems = [f"node {one['node_id']}: {one['state']}" for one in view["members"] if one["state"] != "healthy"]
    problems += [f"{url}: unreachable" for url in silent]
    problems += ["a membership change is in progress"] * view["changing"]
    summary = ", ".join(problems) or f"node {view['leader_id']} leads, and every member is up to date"

    stalled = _stalled(view["members"])
    is_leader_stalled = any(member["node_id"] == view["leader_id"] for member in stalled)
    if is_leader_stalled or (stalled and _verdict(view, silent) == "unavailable"):
        return f"{summary}. {_describe_stall(stalled)}"
    return summary


def _detail(view: Json, statuses: Statuses, silent: list[str]) -> str:
    """Say what is wrong, with one line for each alarm, node that is cut off or silent, and safety copy."""
    cut_off = [
        f"  node {member['node_id']} responds to this command, but not to the leader. Check the network and the "
        f"certificates between them. If an ordinary ping passes, check the MTU {SEE_LARGE_PACKETS}"
        for member in view["members"]
        if member["state"] == "unreachable" and _status_of(statuses, member)
    ]
    errors = sorted(f"  {error}" for error in statuses.values() if isinstance(error, OperatorError))
    alarms = [
        f"  node {member['node_id']}, {name}: {detail}"
        for member in view["members"]
        for name, detail in member["alarms"].items()
    ]
    copies = [
        f"  node {member['node_id']}, {describe_copy(msgspec.convert(copy, SafetyCopy))}"
        for member in view["members"]
        for copy in member["safety_copies"]
    ]
    return "\n".join([_summary(view, silent), *alarms, *cut_off, *errors, *copies])


def report(group: Json, *, as_json: bool) -> str:
    """Format the result of ``check`` or ``list_members``."""
    if as_json:
        return json.dumps(group)
    return (f"{table(group)}\n" if group["members"] else "") + f"{group['status']}: {group['detail']}"
