"""Acts as an operator who has access to the nodes' disks, but cannot log in as an administrator."""

from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS, PASSWORD
from telegraft.harness.simulation.chat.checks.committed_log import CommittedLog
from telegraft.harness.simulation.chat.machines import ChatMachine
from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.chat.secrets import CLAIM_FILE, CLAIM_REQUEST_FILE, digest_of
from telegraft.impl.client.client import Client

TIMEOUT_S = 10.0

LOST_ADMINISTRATION = "lost-administration"


def _has_file(machine: ChatMachine, name: str) -> bool:
    return name in machine.disk.list_directory(DATA_DIR)


def has_request(machine: ChatMachine) -> bool:
    """Return whether a node has yet to answer a request for a claim secret."""
    return _has_file(machine, CLAIM_REQUEST_FILE)


def secret_on(machine: ChatMachine) -> str:
    """Return the claim secret on a machine's disk, or "" if there is none."""
    if not _has_file(machine, CLAIM_FILE):
        return ""
    return machine.disk.read_file(DATA_DIR / CLAIM_FILE).decode().strip()


async def first_claim(machines: list[ChatMachine], log: CommittedLog, journal: Journal) -> str:
    """Wait until every node has a secret with which the first administrator can be created, and return one."""

    def nodes_without_secret() -> list[int]:
        claims = log.states[-1].claims
        return [machine.node_id for machine in machines if digest_of(secret_on(machine)) not in claims]

    if node_ids := await wait_out(nodes_without_secret, TIMEOUT_S):
        journal.fail(LOST_ADMINISTRATION, f"the cluster is unclaimed, but the nodes {node_ids} have no claim secret")

    return secret_on(machines[-1])


def request_claim(machine: ChatMachine) -> None:
    """Ask a node for a new claim secret, as ``telegraft auth new-claim`` does."""
    machine.disk.open_file(DATA_DIR / CLAIM_REQUEST_FILE, create=True).close()


async def _new_secret(members: list[ChatMachine], journal: Journal) -> str | None:
    """Have the last member create a claim secret, and return it. Return None if the run has failed for lack of one."""

    def nodes_with_request() -> list[int]:
        return [machine.node_id for machine in members if has_request(machine)]

    # Let the nodes handle earlier requests first, because those would revoke the new secret.
    still_pending = await wait_out(nodes_with_request, TIMEOUT_S)
    if not still_pending:
        request_claim(members[-1])
    if node_ids := await wait_out(nodes_with_request, TIMEOUT_S):
        journal.fail(LOST_ADMINISTRATION, f"the nodes {node_ids} ignore a request for a claim secret")
        return None
    return secret_on(members[-1])


async def recover_administrator(
    members: list[ChatMachine], client: Client, log: CommittedLog, journal: Journal, *, claims_in_session: bool
) -> None:
    """On a healthy cluster, check that a new claim secret resets an administrator's password.

    With ``claims_in_session``, also check that this user can log in and present another secret.
    """
    if (secret := await _new_secret(members, journal)) is None:
        return

    state = log.states[-1]
    username = next(user.username for user in state.chat.users if user.user_id in state.administrators)
    try:
        await client.redeem_reset_code(username, secret, PASSWORD)
    except CLIENT_ERRORS as error:
        journal.fail(LOST_ADMINISTRATION, f"a new claim secret does not reset the password of {username}: {error}")
        return

    if not claims_in_session or (secret := await _new_secret(members, journal)) is None:
        return
    try:
        session = await client.log_in(username, PASSWORD)
        await session.claim_administration(secret)
    except CLIENT_ERRORS as error:
        journal.fail(LOST_ADMINISTRATION, f"a new claim secret is not accepted from {username}: {error}")
