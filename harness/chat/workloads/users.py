"""Assembles the client side of a chat run, real or simulated: the workload, sessions, read markers, subscribers and
visitors or scenarios.

The oracle checks the history, and ``telegraft.harness.chat.replay`` every command and query. Side checks cover the
rest: subscriptions, which must deliver each message once and nothing after a revocation or deletion, stale reads
without a token, and the headers of plain HTTP requests.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress

import trio

from telegraft.harness.chat.params import NodeParams
from telegraft.harness.chat.workloads.chat import SET_UP_TIMEOUT_S, ChatWorkload
from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS, PASSWORD, Service
from telegraft.harness.chat.workloads.deletions import DeletionLog, Deletions, Pausable
from telegraft.harness.chat.workloads.read_markers import MarkerCaller, MarkerLog
from telegraft.harness.chat.workloads.revoked_subscribers import subscribers_of
from telegraft.harness.chat.workloads.scenarios import SCENARIOS, STEP_PAUSE_S, Scenarios
from telegraft.harness.chat.workloads.sessions import ADMINISTRATOR, Accounts, SessionCaller, SessionLog, require_login
from telegraft.harness.chat.workloads.sightings import Sighting
from telegraft.harness.chat.workloads.subscribers import Subscribers
from telegraft.harness.chat.workloads.subscription import Observer, ignore
from telegraft.harness.chat.workloads.visitors import Visitors
from telegraft.harness.randomness import substream
from telegraft.harness.verdict.violations import (
    AUTHENTICATION_BYPASS,
    READ_AFTER_DELETION,
    WRONG_DELIVERY,
    WRONG_RESPONSE,
)
from telegraft.harness.workloads.recorded_calls import FINAL_READ_TIMEOUT_S, Caller, SetUpFailed
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.subscriber_behavior import Behavior
from telegraft.impl.client.credentials import user_header
from telegraft.impl.client.errors import NotDone, RequestInvalid, RequestRejected
from telegraft.impl.runtime.processes.supervisor import TimeLimit


class ChatUsers:
    """The users of one run and the state of their side checks.

    Call ``set_up``, ``subscribe``, ``run`` and ``stop``, ``check_recovery``, ``close_accounts``, and then
    ``violations``. ``announce`` receives the name of each phase.
    """

    service: Service
    workload: ChatWorkload

    def __init__(
        self,
        params: NodeParams,
        recorder: Recorder,
        move_on_after: TimeLimit = trio.move_on_after,
        announce: Callable[[str], None] = lambda _: None,
        time_scale: float = 1.0,
    ) -> None:
        self._time_scale = time_scale
        self._params = params
        self._recorder = recorder
        self._move_on_after = move_on_after
        self._announce = announce
        self._subscribing = trio.CancelScope()
        self.accounts = Accounts() if params.secured else None
        self.credentials = user_header if self.accounts is None else self.accounts.headers
        """Pass this to the ``Service``."""
        self.sessions = SessionLog()
        self.deletions = DeletionLog()
        self.markers = MarkerLog()
        self.subscribers = Subscribers(())
        self.visitors: Visitors | None = None
        self.scenarios: Scenarios | None = None

    async def set_up(self, service: Service, claim: str = "", before_login: Callable[[], None] = lambda: None) -> None:
        """Create the users and chats and, in a secured run, an administrator. ``claim`` is that of ``require_login``.
        Raises ``SetUpFailed``."""
        self.service = service
        self.workload = ChatWorkload(self._params, self._recorder, self._caller, self._move_on_after, self._time_scale)
        self._announce("setting up users and chats")
        if claim:  # these nodes require logins already, so they admit nobody before the administrator
            await self._require_login(claim)
        await self.workload.set_up()
        if self.accounts is not None:
            before_login()
        if not claim:
            await self._require_login(claim)

    async def _require_login(self, claim: str) -> None:
        if self.accounts is None:
            return
        self._announce("enabling authentication")
        caller = self.workload.people[0].caller
        client = self.service.client(0)
        with self._move_on_after(SET_UP_TIMEOUT_S) as scope:
            self.deletions.idle_users += await require_login(caller, client, self.service.through, self.accounts, claim)
        if scope.cancelled_caught:
            raise SetUpFailed(f"the nodes did not enable authentication within {SET_UP_TIMEOUT_S:g} s")

    async def claim_again(self, claim: str) -> None:
        """After ``set_up``, have the administrator use a new claim secret in a session. Raises ``SetUpFailed``."""
        try:
            administrator = await self.service.client(0).log_in(ADMINISTRATOR, PASSWORD)
            await administrator.claim_administration(claim)
        except CLIENT_ERRORS as error:
            raise SetUpFailed(f"a new claim secret was not accepted: {error}") from error

    async def add_visitors(
        self, weights: Mapping[str, int], rate: float, before_unrecordable: Callable[[], None] = lambda: None
    ) -> None:
        """After ``set_up``, add visitors to the run; the arguments are as for ``Visitors``. Raises ``SetUpFailed``."""
        rng = substream(self._params.seed, "visitors")
        self.visitors = Visitors(self.service, rng, weights, rate, before_unrecordable)
        await self.visitors.set_up(self._recorder, needs_login=self._params.secured)

    async def add_scenarios(self, names: Collection[str] = SCENARIOS, step_pause_s: float = STEP_PAUSE_S) -> None:
        """After ``set_up``, add the scenarios to the run. Raises ``SetUpFailed``."""
        with self._move_on_after(SET_UP_TIMEOUT_S):
            await self.workload.open_directory()
            self.scenarios = Scenarios(
                self.service,
                self._params.seed,
                needs_login=self._params.secured,
                names=names,
                step_pause_s=step_pause_s,
            )
            await self.scenarios.set_up()
            return
        raise SetUpFailed(f"the users of the scenarios could not be created within {SET_UP_TIMEOUT_S:g} s")

    async def run(self) -> None:
        """Run the workload and the visitors until ``stop`` is called and their current operations finish."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.workload.run)
            if self.visitors is not None:
                nursery.start_soon(self.visitors.run)
            if self.scenarios is not None:
                nursery.start_soon(self.scenarios.run)

    def stop(self) -> None:
        self.workload.stop()
        self.subscribers.settle()
        if self.visitors is not None:
            self.visitors.stop()
        if self.scenarios is not None:
            self.scenarios.stop()

    def _caller(self, lane: int) -> Caller:
        """Return the object that makes one client's calls, moves its read markers and, if enabled, logs it in."""
        seed = self._params.seed
        plain = self.service.caller_of(lane)
        caller: Caller = plain
        if self._params.sessions:
            rng = substream(seed, "sessions", lane)
            caller = SessionCaller(plain, self.sessions, rng, self.deletions, self.accounts)
        return MarkerCaller(caller, plain, self.markers, substream(seed, "markers", lane))

    def subscribe(self, nursery: trio.Nursery, behaviors: Sequence[Behavior], observe: Observer = ignore) -> None:
        """Start a subscriber for each behavior. They run until the end of ``check_recovery``."""
        created = subscribers_of(
            people=self.workload.people,
            visitors=self.visitors.people if self.visitors else (),
            behaviors=behaviors,
            service=self.service,
            seed=self._params.seed,
            observe=observe,
            in_sessions=self._params.sessions,
        )
        self.subscribers = Subscribers(created, self._move_on_after)

        async def run() -> None:
            with self._subscribing:
                await self.subscribers.run()

        nursery.start_soon(run)

    async def check_recovery(self, members: Collection[int], has_guests: Callable[[], bool] = lambda: False) -> str:
        """After all faults have healed, check that the cluster serves, that these nodes list the read markers and serve
        the files, and that the subscribers catch up. Return an error message, or an empty string.

        ``has_guests`` tells whether clients outside the run have written so far.
        """
        self._announce("healed; waiting for progress")
        no_progress = await self.workload.wait_for_progress()

        # Read even without progress, because a cluster that responds at all can still show lost data.
        self._announce("reading every chat to its end")
        unread = await self.workload.read_everything()

        error = no_progress or unread
        if not error:
            error = await self._read_markers(members)
        if not error:
            error = await self._compare_deliveries(has_guests)
        self._subscribing.cancel()
        if error:
            return error

        if self.scenarios is not None:
            with self._move_on_after(FINAL_READ_TIMEOUT_S):  # the verdict names what was left out
                await self.scenarios.finish()
            with self._move_on_after(FINAL_READ_TIMEOUT_S) as scope:
                await self.scenarios.read_files(members)
            if scope.cancelled_caught:
                return f"the files could not be downloaded from every node within {FINAL_READ_TIMEOUT_S:g} s"
        if self.visitors is not None:
            await self.visitors.finish()
        return ""

    async def _compare_deliveries(self, has_guests: Callable[[], bool]) -> str:
        self._announce("checking delivered messages")
        owners = self.workload.owners.items()
        readers = {int(chat): self.service.client_of(owner.lane, owner.user_id) for chat, owner in owners}
        return await self.subscribers.compare(readers, has_guests)

    async def _read_markers(self, members: Iterable[int]) -> str:
        try:
            await self.markers.read_on_all_nodes({node: self.service.through[node] for node in sorted(members)})
        except (NotDone, RequestInvalid, RequestRejected) as error:
            return f"could not fetch the read markers: {error}"
        return ""

    async def close_accounts(self, count: int, followers: Sequence[Pausable]) -> None:
        """Close ``count`` new accounts, each while one of ``followers`` is paused, and verify that they are gone."""
        self._announce("closing accounts")
        rng = substream(self._params.seed, "closing accounts")
        token = ""
        if self.accounts is not None:
            first_user = int(self.workload.people[0].user_id)
            token = self.accounts.tokens[first_user]

        deletions = Deletions(self.service.caller_of(0), self.deletions, rng, token)
        for number in range(count):
            paused = rng.choice(followers) if followers else None
            with suppress(*CLIENT_ERRORS):
                await deletions.close_account(f"closed-{number}", self.service.client(0), paused)

    def violations(self) -> dict[str, str]:
        """Return the first violation that each side check has found, or an empty string, by property."""
        return {
            AUTHENTICATION_BYPASS: self.sessions.violation(),
            READ_AFTER_DELETION: self.deletions.violation,
            WRONG_DELIVERY: self.subscribers.violation,
            WRONG_RESPONSE: "" if self.visitors is None else self.visitors.violation,
        }

    def evidence(self) -> dict[str, list[Sighting]]:
        """Return what led to those ``violations`` whose sentence does not quote all that was seen."""
        return {
            AUTHENTICATION_BYPASS: self.sessions.evidence(),
            READ_AFTER_DELETION: self.deletions.evidence,
            WRONG_DELIVERY: self.subscribers.evidence,
        }
