"""Checks the response to each HTTP request of an operator against what the nodes really did.

A membership change that is reported as done is committed as requested, and every committed change has a request that
was not refused, or is a step of a repair. A status or a view of the cluster was true at some moment during its request.
A backup holds the committed state at its index.
"""

from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import httpx2
import msgspec
import trio

from telegraft.harness.simulation.chat.checks.committed_log import entries_between
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.checks.repairs import Repairs
from telegraft.harness.simulation.cluster.machines import CLUSTER_NAME
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import IN_MEMORY, Origin
from telegraft.impl.chat.store.snapshots import prepare_state
from telegraft.impl.client.operator import Json, OperatorError
from telegraft.impl.node import reasons
from telegraft.impl.node.membership.member_health import answer_timeout_s
from telegraft.impl.raft import Core
from telegraft.impl.raft.configuration import configuration_of, final, initial_configuration
from telegraft.impl.raft.messages import Base, Configuration, Entry, Member
from telegraft.impl.raft.progress import Progress
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.snapshot_file import payload, read_header

_ROLES = {(True, True): "voter", (True, False): "joining", (False, True): "leaving", (False, False): "learner"}
"""A member's role, by whether it votes after and before the current change."""


@dataclass
class _Change:
    """One request for a membership change."""

    expected_index: int
    wanted: Configuration
    is_forced: bool
    status: int = 0  # 0: no response

    @property
    def may_commit(self) -> bool:
        return self.status in (0, 200, 504)


def _true_progress(progress: Progress | None, last_index: int, config: NodeConfig) -> Json:
    """Return a member's actual lag and reachability, in the API's JSON format.

    ``progress`` is the leader's replication state for the member, or None for the leader itself.
    """
    if progress is None:
        return {"match_index": last_index, "behind": 0, "reachable": True, "last_contact_ms": 0}

    contact_ms = None
    reachable = False
    if progress.silent_ticks is not None:
        contact_ms = progress.silent_ticks * config.tick_ms
        reachable = progress.reachable and contact_ms < answer_timeout_s(config) * 1000

    behind = max(last_index - progress.match + progress.backlog, 0)
    if not reachable:
        behind = max(behind, 1)  # a silent member never counts as caught up
    return {"match_index": progress.match, "behind": behind, "reachable": reachable, "last_contact_ms": contact_ms}


def _true_members(core: Core, config: NodeConfig) -> list[Json]:
    """Return the member list that a node should report, in the API's JSON format. It is empty except on a leader."""
    if not core.leader:
        return []

    voters = core.configuration.voters
    voters_before = core.configuration.outgoing or voters
    members = []
    for member in core.configuration.members:
        node_id = member.node_id
        role = _ROLES[node_id in voters, node_id in voters_before]
        identity = {"node_id": node_id, "incarnation": str(member.incarnation), "peer": member.peer, "role": role}
        members.append(identity | _true_progress(core.progress.get(node_id), core.log.last_index, config))
    return members


def _true_state(process: ChatProcess, core: Core) -> Json:
    """Return the fields of a node's status and, on a leader, of its view of the cluster, as the API encodes them."""
    return {
        "node_id": core.node_id,
        "run_id": process.node.raft.run_id,
        "role": core.role,
        "term": core.term,
        "leader_id": core.leader_id,
        "commit_index": core.commit_index,
        "last_index": core.log.last_index,
        "configuration_index": core.configuration_index,
        "configuration_term": core.log.configuration_term,
        "changing": core.configuration.joint or core.configuration_index > core.commit_index,
        "members": _true_members(core, process.node.config),
    }


def overall_health(view: Json) -> str:
    """Return the ``status`` that the API's description demands for a list of members."""
    for role in ("joining", "leaving"):
        states = [member["state"] for member in view["members"] if member["role"] in ("voter", role)]
        failed = [state for state in states if state in ("unreachable", "disk-full", "out-of-service")]
        if 2 * len(failed) >= len(states):
            return "unavailable"

    are_all_healthy = all(member["state"] == "healthy" for member in view["members"])
    return "healthy" if are_all_healthy and not view["changing"] else "degraded"


def _agrees(answer: Json, state: Json) -> bool:
    """Return whether a response and a true state are equal in all fields that both have."""
    return all(answer[key] == value for key, value in state.items() if key in answer)


def _requested_change(request: httpx2.Request) -> _Change:
    body = msgspec.json.decode(request.content)
    members = []
    for fields in body["members"]:
        fields["incarnation"] = int(fields["incarnation"])
        members.append(Member(**fields))
    members.sort(key=lambda member: member.node_id)
    return _Change(
        body["expected_index"], Configuration(tuple(members), tuple(body["voters"])), body.get("force", False)
    )


class OperatorResponses(httpx2.AsyncBaseTransport):
    """The operator's HTTP transport. It follows the committed log, and checks each response that passes through."""

    def __init__(self, cluster: ChatCluster, journal: Journal, inner: httpx2.AsyncBaseTransport) -> None:
        self._cluster = cluster
        self._journal = journal
        self._inner = inner
        self._fail = partial(journal.fail, "operator-response")
        self.configuration = initial_configuration(cluster.initial_members)
        """The latest committed configuration."""
        self.download_pause_s = 0.0
        """The time between the headers of a backup and the first read of its content."""
        self._configurations = {0: self.configuration}  # the committed ones, by index
        self._entries: list[Entry] = []  # the committed log
        self._changes: list[_Change] = []
        self._committed_changes: dict[int, Configuration] = {}  # new configuration, by index of the old one
        self._watches: dict[httpx2.Request, list[Json]] = {}  # all states of all nodes during each open request
        self._repairs = Repairs(cluster, journal)
        self._repair_steps: set[int] = set()  # the committed changes that need no request
        cluster.fault_model.requested_voters = self.possible_voters
        journal.observe(cluster.on_start, self._observe)

    def _observe(self, process: ChatProcess) -> None:
        driver = process.node.raft.driver
        self._journal.observe(driver.on_step, lambda core, *_: self._step(process, core))
        self._step(process, driver.core)

    def _step(self, process: ChatProcess, core: Core) -> None:
        if self._watches:
            state = _true_state(process, core)
            for states in self._watches.values():
                states.append(state)
        if core.commit_index > len(self._entries):
            for entry in entries_between(process, len(self._entries) + 1, core.commit_index):
                self._note_committed(entry)

    def _note_committed(self, entry: Entry) -> None:
        """Record a committed entry. If it changes the membership, check that an operator requested the change."""
        self._entries.append(entry)
        configuration = configuration_of(entry)
        if configuration is None:
            return

        if not self.configuration.joint:  # leaving a joint configuration only completes the previous change
            self._note_change(max(self._configurations), final(configuration))
        self.configuration = configuration
        self._configurations[entry.index] = configuration
        self._check_changes()

    def _note_change(self, previous_index: int, new: Configuration) -> None:
        self._committed_changes[previous_index] = new
        if self._repairs.is_step(self.configuration, new):
            self._repair_steps.add(previous_index)
        self._repairs.note(self.configuration, new, is_requested=new in self.pending_changes())

    @property
    def configuration_entry(self) -> tuple[int, int]:
        """The index and term of the latest committed configuration; zeros for the initial one."""
        index = max(self._configurations)
        return index, self._entries[index - 1].term if index else 0

    def pending_changes(self) -> list[Configuration]:
        """Return the configurations that were requested and may still be committed."""
        index = max(self._configurations)
        return [change.wanted for change in self._changes if change.may_commit and change.expected_index >= index]

    def possible_voters(self) -> list[tuple[int, ...]]:
        """Return the sets of voters that are in force, or may still come into force through a request already made."""
        pending = [configuration.voters for configuration in self.pending_changes()]
        # A request with a repeated or unknown voter is never accepted.
        pending = [voters for voters in pending if len(self._cluster.machines.keys() & set(voters)) == len(voters)]
        return [voters for voters in (self.configuration.voters, self.configuration.outgoing, *pending) if voters]

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Send an operator's request, and check the response against what the nodes did while it was open."""
        route = request.url.path.rpartition("/")[2]
        change = None
        if route == "changes":
            change = _requested_change(request)
            model = self._cluster.fault_model
            if change.is_forced and model.impaired() and not model.has_intact_majority(change.wanted.voters):
                raise OperatorError("the operator forces no change that leaves no intact majority")
            self._changes.append(change)
        elif route != "snapshot":
            # ``_step`` adds every later state to this list until the response arrives.
            self._watches[request] = self._current_states()

        try:
            response = await self._inner.handle_async_request(request)
        finally:
            states = self._watches.pop(request, [])

        if response.status_code in (400, 404, 500):
            self._fail(f"{request.method} {request.url} returns {response.status_code}")
        if route == "snapshot" and response.is_success:
            await trio.sleep(self.download_pause_s)
            return response  # unread: the caller saves the backup to a file, which ``check_backup`` checks

        answer = msgspec.json.decode(await response.aread())
        if change is not None:
            self._check_change_response(change, response, answer)
        elif response.is_success and route == "transfer":
            self._check_transfer(states)
        elif response.is_success and route != "comparisons":
            self._check_view(request.url, answer, states)
        return response

    def _current_states(self) -> list[Json]:
        return [_true_state(process, process.node.raft.driver.core) for process in self._cluster.processes()]

    def _check_change_response(self, change: _Change, response: httpx2.Response, answer: Json) -> None:
        change.status = response.status_code
        if answer.get("reason") in (reasons.NO_QUORUM, reasons.NOT_CAUGHT_UP):  # these may never reach a core
            self._journal.coverage[f"change or transfer: {answer['reason']}"] += 1
        self._check_changes()
        if response.is_success and self._configurations.get(answer["configuration_index"]) != change.wanted:
            self._fail(f"a change to the voters {change.wanted.voters} is reported as done, but is not committed")

    def _check_transfer(self, states: list[Json]) -> None:
        nodes = {state["node_id"] for state in states}
        terms_of_nodes = {(state["node_id"], state["term"]) for state in states}
        if len(terms_of_nodes) == len(nodes):
            self._fail("a leadership transfer is reported as done, but no node has entered a new term")

    def _check_view(self, url: httpx2.URL, answer: Json, states: list[Json]) -> None:
        """Check that a status or cluster response matches one of the ``states`` that nodes had during the request."""
        if answer["cluster"] != CLUSTER_NAME:
            self._fail(f"GET {url} names the cluster {answer['cluster']!r}")
        if "status" in answer and answer["status"] != overall_health(answer):
            self._fail(f"GET {url} must call the cluster {overall_health(answer)}: {answer}")

        for member in answer.get("members", ()):
            # The Raft core does not know these fields.
            del member["url"], member["version"], member["comparison"], member["alarms"], member["safety_copies"]
            del member["awaits_vote"]  # a replacement that gives no vote shows a wrong one
            health = member.pop("state")
            applied_index = member.pop("applied_index") or 0

            is_shown_as_reachable = health != "unreachable"
            if member["reachable"] != is_shown_as_reachable:
                self._fail(f"GET {url} returns a state that contradicts the reachability: {member}")
            has_backlog = member["behind"] > answer["last_index"] - member["match_index"]
            if health == "healthy" and (has_backlog or not member["match_index"]):
                self._fail(f"GET {url} calls a member healthy while it is catching up: {member}")
            if applied_index > len(self._entries):
                self._fail(f"GET {url} returns an applied index that is not committed: {member}")

        if not any(_agrees(answer, state) for state in states):
            self._fail(f"GET {url} returns what was never true during the request: {answer}")

    async def aclose(self) -> None:
        """Close the idle connections. Later requests open new ones."""
        await self._inner.aclose()

    def _check_changes(self) -> None:
        """Check that each committed membership change was requested, and that no two competing requests succeeded."""
        for index, outcome in self._committed_changes.items():
            rivals = [change for change in self._changes if change.expected_index == index and change.may_commit]
            if index not in self._repair_steps and not any(change.wanted == outcome for change in rivals):
                self._fail(f"a change to the voters {outcome.voters} is committed, but was refused or never requested")
            if sum(change.status == 200 for change in rivals) > 1:
                self._fail(f"two changes of the configuration at entry {index} are both reported as done")

    def check_backup(self, file: Path, index: int, applied_index: int) -> None:
        """Check that a backup file holds the committed state at log index ``index``.

        ``applied_index`` is the lowest index at which the backup may end.
        """
        if not applied_index <= index <= len(self._entries):
            self._fail(f"a backup ends at entry {index}, outside of {applied_index} to {len(self._entries)}")
            return

        header, _ = read_header(RealDisk(), file)
        term = self._entries[index - 1].term
        configuration_index = max(changed_at for changed_at in self._configurations if changed_at <= index)
        if header.base != Base(index, term, self._configurations[configuration_index], configuration_index):
            self._fail(f"the header of a backup at entry {index} does not match the committed log: {header.base}")

        restored = prepare_state(IN_MEMORY, payload(RealDisk(), file), Origin(CLUSTER_NAME, 0, 1))
        restored.discard()  # only its digest is needed
        if self._cluster.options.get("state_machine") is not None:
            return  # replaying the log would need the user's program

        with closing(ChatStateMachine.open(IN_MEMORY)) as machine:
            machine.apply(self._entries[:index])
            if machine.digest() != restored.digest:
                self._fail(f"a backup at entry {index} differs from the state that the committed log gives")
