"""Makes logins mandatory and appoints administrators, with a fault just before or after each step.

A cluster that others can reach never holds a user before it requires logins. Every node's disk leads to an
administrator, each secret works once, and a node that has required logins never trusts a user id again.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import trio

from harness.chat.replay.specified_log import commands_in
from harness.simulation.cluster.claims import LOST_ADMINISTRATION, has_request, request_claim, secret_on
from harness.simulation.cluster.machines import DATA_DIR
from harness.simulation.themes.common import BEHIND_PROXY
from harness.simulation.workloads.operations.monitoring import check_readiness
from harness.simulation.workloads.operations.operated_cluster import (
    OPTIONS,
    Account,
    OperatedCluster,
    OperatedMachine,
    dealt,
)
from harness.simulation.workloads.workload import Workload
from impl.chat import commands
from impl.chat.node.auth_bootstrap import EXPOSED_PROBLEM
from impl.chat.node.data_directory import DATABASE
from impl.chat.secrets import CLAIM_FILE, digest_of
from impl.node.service import NotDone
from impl.raft.messages import Entry
from spec.chat.account_types import AskForSessions

PROPOSAL_S = 5.0
"""The time after which a node gives up a proposal of its own."""

TRUST_S = 60.0
"""The time for which a reachable node that is cut off may trust user ids."""

FULL_S = 1.5

BOOTSTRAPPED = "bootstrap interrupted"
REQUIRED = "login required just before a crash"
COVERAGE = (BOOTSTRAPPED, REQUIRED)


async def valid_secrets(cluster: OperatedCluster) -> list[str]:
    """Wait until each node of an unclaimed cluster has a secret that works, and return those."""

    def lacking() -> list[int]:
        claims = cluster.history.state.claims
        return [machine.node_id for machine in cluster.members if digest_of(secret_on(machine)) not in claims]

    await cluster.expect_soon(LOST_ADMINISTRATION, "the nodes without a valid claim secret", lacking, [])
    return [secret_on(machine) for machine in cluster.members]


async def new_claim(machine: OperatedMachine) -> str:
    """Ask a node for a claim secret, as ``telegraft auth new-claim`` does, and return it."""
    cluster = machine.cluster
    cluster.journal.note("operator", f"the operator asks {machine} for a claim secret", machine.node_id)
    request_claim(machine)
    machine.disk.sync_directory(DATA_DIR)
    subject = f"whether {machine} still has the request for a secret"
    await cluster.expect_soon(LOST_ADMINISTRATION, subject, partial(has_request, machine), False)
    return secret_on(machine)


async def check_claim(cluster: OperatedCluster, account: Account, secret: str, *, is_valid: bool) -> None:
    reply = await cluster.commit(account.signed(commands.ClaimAdministration(account.user_id, digest_of(secret))))
    if is_valid:
        cluster.expect(LOST_ADMINISTRATION, "the reply to a claim with a new secret", reply, commands.Done())
    else:
        cluster.expect("revived-claim", "the reply to a claim with an ended secret", type(reply), commands.Rejected)


def _at_secret_write(machine: OperatedMachine, number: int, strike: Callable[[], None]) -> None:
    """Call ``strike`` just before this operation, counted from 1, on the file of the node's claim secret."""

    def observe(_count: int, _operation: str, path: Path) -> None:
        nonlocal number
        if path.stem == CLAIM_FILE:
            number -= 1
            if number == 0:
                strike()

    machine.disk.observe = observe


def _fill_briefly(machine: OperatedMachine) -> None:
    machine.cluster.journal.note("fault", f"{machine} has no space for its claim secret", machine.node_id)
    machine.set_full(True)
    machine.cluster.clock.call_later(FULL_S, machine.set_full, False)


def _split_briefly(cluster: OperatedCluster) -> None:
    """Cut all links for longer than a node waits for its proposal."""
    cuts = ExitStack()
    for machine in cluster.members[1:]:
        cuts.enter_context(machine.isolated())
    cluster.clock.call_later(PROPOSAL_S + 0.2, cuts.close)


async def _bootstrap(cluster: OperatedCluster) -> Account:
    """Start a cluster, interrupt its first two attempts to require logins, and register a user as early as possible."""
    strikes: list[Callable[[OperatedMachine], None]] = [
        lambda leader: leader.restart(loses_power=cluster.random.random() < 0.5),
        lambda _: _split_briefly(cluster),
    ]

    def check_proposal(leader: OperatedMachine, entry: Entry) -> None:
        command = commands_in(entry)[0].command
        if not isinstance(command, AskForSessions):
            subject = f"whether logins are required when {leader} proposes {type(command).__name__}"
            cluster.expect("exposed-cluster", subject, cluster.history.state.needs_sessions, True)
            return

        subject = f"the digest of the secret on the disk of {leader}, which proposes it,"
        cluster.expect(LOST_ADMINISTRATION, subject, digest_of(secret_on(leader)), command.claim)
        if strikes:
            strike = strikes.pop(0)
            strike(leader)

    cluster.on_proposal = check_proposal
    for machine in cluster.members:
        _at_secret_write(machine, 1, partial(_fill_briefly, machine))
    cluster.start()
    await trio.sleep(0.1)
    for machine in cluster.members:  # an empty state may be that of a node that has not caught up
        refusals = [machine.node.refuses_users(if_empty=if_empty) for if_empty in (False, True)]
        cluster.expect("exposed-cluster", f"whether the empty {machine} refuses users, or may", refusals, [False, True])
    await cluster.expect_soon("liveness", "the number of outstanding attempts to require logins", strikes.__len__, 1)
    account = await cluster.register()
    cluster.journal.coverage[BOOTSTRAPPED] += 1
    return account


async def run_bootstrap(workload: Workload) -> None:
    """Bootstrap and claim a cluster. Each step then requests a secret under one fault; three steps have all."""
    random = workload.random
    with OperatedCluster(workload, (41, 42, 43), BEHIND_PROXY) as cluster:
        account = await _bootstrap(cluster)
        await valid_secrets(cluster)
        random.choice(cluster.members).write_file(DATA_DIR / CLAIM_FILE, b"damaged")
        secrets = await valid_secrets(cluster)
        await trio.sleep(1.1)
        for machine in cluster.members:
            count = len(machine.logged("login is required"))
            if count not in (1, 2):  # once for each secret that it has had
                cluster.journal.fail(LOST_ADMINISTRATION, f"{machine} tells of its claim secret {count} times")

        # A node that has missed the claim, and lost its file, offers a secret too late.
        _, late, _ = await cluster.settled()
        with late.isolated():
            await check_claim(cluster, account, random.choice(secrets), is_valid=True)
            late.write_file(DATA_DIR / CLAIM_FILE, b"")
            await trio.sleep(1.1)
        await cluster.settled()
        await trio.sleep(0.5)
        cluster.expect("revived-claim", "the claims after the first was used", cluster.history.state.claims, set())
        cluster.expect("revived-claim", f"the secret that {late} has stored since", secret_on(late), "")

        for fault in dealt(workload, ("full disk", "power loss", "partition")):
            machine = random.choice(await cluster.settled())
            machine.write_file(DATA_DIR / CLAIM_FILE, secrets[-1].encode())  # as a rolled-back disk would have it
            if fault == "full disk":
                _at_secret_write(machine, 1, partial(_fill_briefly, machine))
            elif fault == "power loss":
                _at_secret_write(machine, random.randint(1, 4), partial(machine.restart, loses_power=True))
            else:
                _split_briefly(cluster)
            secret = await new_claim(machine)

            machine.restart(loses_power=True)
            subject = f"the secret of {machine} and its request after a power loss"
            cluster.expect(LOST_ADMINISTRATION, subject, (secret_on(machine), has_request(machine)), (secret, False))
            await cluster.settled()
            await check_claim(cluster, account, random.choice(secrets), is_valid=False)
            await check_claim(cluster, account, secret, is_valid=True)
            secrets.append(secret)
        await cluster.history.check_states()


async def _stale_read(machine: OperatedMachine, account: Account) -> type:
    """Return the type of the outcome of a stale read without a session."""
    query = commands.ListMembers(account.user_id, account.chat_id)
    return type(await machine.call(lambda node: node.execute(query, timeout_s=0.3, consistency="stale")))


async def _expose(cluster: OperatedCluster, account: Account) -> None:
    """Put a node of a development cluster behind a proxy, and then cut it off for longer than it may trust user ids."""
    expect = partial(cluster.expect, "exposed-cluster")
    leader, exposed = await cluster.settled()
    cluster.expected_errors.append(EXPOSED_PROBLEM)
    cluster.options = OPTIONS | BEHIND_PROXY
    exposed.restart()
    await cluster.settled()
    await trio.sleep(0.2)
    cluster.options = OPTIONS

    expect(f"why {leader} refuses users on loopback", leader.node.status().refuses_users, "")
    expect(f"why {exposed} refuses users behind a proxy", exposed.node.status().refuses_users, "reachable")
    expect(f"the number of errors that {exposed} logs about that", len(exposed.logged(EXPOSED_PROBLEM)), 1)
    await check_readiness(exposed)

    expect("the outcome of a stale read", await _stale_read(exposed, account), commands.Members)
    with leader.down():
        for wait_s, outcome in ((TRUST_S - 2, commands.Members), (4, NotDone)):
            with exposed.paused():
                await trio.sleep(wait_s)
            expect(f"the outcome of a stale read on the lone {exposed}", await _stale_read(exposed, account), outcome)


async def run_required_login(workload: Workload) -> None:
    """Each step appoints the first administrator of a development cluster, and rolls a database back to before that."""
    for _ in dealt(workload, [None]):
        with OperatedCluster(workload, (51, 52)) as cluster:
            expect = partial(cluster.expect, "exposed-cluster")
            cluster.start()
            account = await cluster.register()
            await _expose(cluster, account)

            machine, peer = workload.random.sample(await cluster.settled(), 2)
            await trio.sleep(2 * cluster.limits.commit_period_s)
            appointment = commands.SetAdministrator(account.user_id, account.user_id, True)
            database = {file.name: file.read_bytes() for file in machine.database_dir.glob(f"{DATABASE}*")}
            await cluster.commit(workload.random.choice((appointment, account.signed(appointment))))
            for member in await cluster.settled():
                status = member.node.status()
                expect(f"whether {member} requires logins", status.needs_sessions, True)
                expect(f"why {member} refuses users now", status.refuses_users, "")
                expect("the outcome of a read without a session", await _stale_read(member, account), commands.Rejected)

            with peer.down():
                with machine.down():
                    machine.remove_database()
                    for name, content in database.items():
                        (machine.database_dir / name).write_bytes(content)
                await trio.sleep(0.3)
                expect(
                    f"the outcome of that read on the restarted {machine}", await _stale_read(machine, account), NotDone
                )
            await cluster.settled()
            expect("the outcome of that read at the end", await _stale_read(machine, account), commands.Rejected)
            cluster.journal.coverage[REQUIRED] += 1
