"""Guesses passwords until it is throttled, and chooses weak ones (``docs/security.md``).

Each action has accounts and addresses of its own and sends one request at a time, so it knows every bucket's content.
"""

from __future__ import annotations

import math
import unicodedata
from collections.abc import Sequence
from dataclasses import replace
from itertools import islice

import trio

from harness.chat.workloads.client_calls import PASSWORD
from harness.randomness import deck
from harness.simulation.checks.http_layer import ACCOUNT_BURST
from harness.simulation.checks.quotas import Bucket
from harness.simulation.faults.service_errors import Effect, disturbing
from harness.simulation.workloads.api.caller import Caller, Draft, Interrupted, User, problem_of
from harness.simulation.workloads.api.passwords import FULL_WIDTH, barely_strong_passwords, weak_passwords
from impl.chat.commands import UseSession
from impl.client.credentials import session_of

ACCOUNT_REFILL_S = 6.0
ADDRESS_BURST = 50
HOUR_MS = 3_600_000


class _Throttle:
    """One limit on attempts. An attempt is counted at an unknown time between its request and its response."""

    def __init__(self, caller: Caller, burst: int = ACCOUNT_BURST, refill_s: float = ACCOUNT_REFILL_S) -> None:
        self._caller = caller
        self._process = caller.cluster.machines[1].process
        self._fullest = Bucket(burst, 1 / refill_s)
        self._emptiest = Bucket(burst, 1 / refill_s)

    async def attempt(self, draft: Draft, problem: str, *hints: str) -> int:
        """Make an attempt that gets ``problem`` unless it is throttled. Return the wait that the node asks for."""
        caller = self._caller
        begin_s = trio.current_time()
        response = await caller.send(draft.extended(is_invalid=problem == "invalid-request"))
        end_s = trio.current_time()
        if caller.cluster.machines[1].process is not self._process:
            raise Interrupted  # a restart forgets all attempts

        wait_s = int(response.headers["Retry-After"]) if problem_of(response) == "too-many-attempts" else 0
        least_s = self._fullest.wait_s(1, end_s)
        most_s = self._emptiest.wait_s(1, begin_s)
        detail = f"node 1 makes an attempt wait {wait_s} s, but the limit allows the next one in {least_s:.1f} s"
        caller.require(least_s <= wait_s <= math.ceil(most_s), "login-throttle", detail)
        if not wait_s:
            self._fullest.take(1, begin_s)
            self._emptiest.take(1, end_s)
            caller.check_problem(response, problem, *hints)
        return wait_s

    async def exhaust(self, guesses: Sequence[tuple[Draft, str]]) -> int:
        """Guess until the node asks for a wait, and return that."""
        for draft, problem in islice(deck(self._caller.random, guesses), 2 * ACCOUNT_BURST):
            if wait_s := await self.attempt(draft, problem):
                return wait_s
        raise Interrupted  # the node is so slow that the bucket refills


def _login(name: str, password: str, address: str) -> Draft:
    return Draft(None, "POST", "/v1/sessions", {"username": name, "password": password}, address=address)


def _reset(name: str, code: str, password: str, address: str) -> Draft:
    body = {"username": name, "code": code, "password": password}
    return Draft(None, "POST", "/v1/password-resets", body, address=address)


async def guess_at_account(caller: Caller) -> None:
    """Guess an account's password and reset code from two addresses. Each success forgives the failures."""
    user = await caller.new_user(logs_in=True)
    address = caller.new_address()
    guesses = (
        (_login(user.name, "a guess", caller.new_address()), "wrong-credentials"),
        (_reset(user.name, "a guess", PASSWORD, address), "wrong-reset-code"),
    )
    success = _login(user.name, PASSWORD, address)
    throttle = _Throttle(caller)
    await throttle.exhaust(guesses)
    await trio.sleep(await throttle.attempt(success, ""))
    await caller.expect(success, "")

    if administrator := await caller.administrator():
        await caller.expect(*guesses[0])
        issued = await caller.succeed(Draft(administrator, "POST", f"/v1/users/{user.user_id}/password-reset"))
        await caller.expect(_reset(user.name, issued["code"], PASSWORD, address), "")
    await _Throttle(caller).exhaust(guesses[:1])


async def guess_in_session(caller: Caller) -> None:
    """Guess the current password and the claim secret. The attempts of an API token must not count."""
    user = await caller.new_user(logs_in=True)
    program = await caller.new_token(user, "write")
    passwords = [
        (Draft(user, "PUT", "/v1/users/me/password", {"old": "a guess", "new": PASSWORD}), "wrong-credentials"),
        (Draft(user, "PUT", "/v1/users/me/closed", {"password": "a guess"}), "wrong-credentials"),
    ]
    claims = [(Draft(user, "POST", "/v1/administrators", {"claim": "a guess"}), "wrong-claim")]
    for guesses in (passwords, claims):
        throttle = _Throttle(caller)
        for draft, problem in guesses:
            await throttle.attempt(draft, problem)
            await caller.expect(replace(draft, user=program), "out-of-scope")
        await throttle.exhaust(guesses)
    await caller.expect(_login(user.name, PASSWORD, caller.new_address()), "")


async def guess_from_address(caller: Caller) -> None:
    """Use up the attempts of an address, directly and through a proxy, mostly with weak passwords."""
    random = caller.random
    user = await caller.new_user(logs_in=True)
    registrar = await caller.administrator() or user
    proxies = caller.cluster.options.get("proxies", ())
    address = caller.new_address()
    throttle = _Throttle(caller, ADDRESS_BURST, 1.0)
    weak = deck(random, list(weak_passwords(random)))

    def sent_from(client: str, draft: Draft) -> Draft:
        if not proxies:
            return replace(draft, address=client)
        claimed = caller.new_address()  # only a proxy's own entry may be trusted
        if random.randrange(2):
            return replace(draft, address=client).with_headers(("X-Forwarded-For", claimed))
        return replace(draft, address=proxies[0]).with_headers(("X-Forwarded-For", f"{claimed}, {client}"))

    for kind in islice(deck(random, range(5)), 2 * ADDRESS_BURST):
        stranger = User(user.user_id, caller.new_name())
        if kind < 3:
            password, part = next(weak)
            draft = _ways_to_choose(caller, stranger, registrar, password)[kind]
            wait_s = await throttle.attempt(sent_from(address, draft), "invalid-request", repr(part))
        elif kind == 3:
            wait_s = await throttle.attempt(sent_from(address, _login(stranger.name, "", "")), "wrong-credentials")
        else:
            draft = caller.write(registrar, "POST", "/v1/users", {"username": user.name})
            wait_s = await throttle.attempt(sent_from(address, draft), "username-taken")
        if wait_s:
            break

    await caller.expect(sent_from(caller.new_address(), _login(user.name, PASSWORD, "")), "")
    await trio.sleep(wait_s)
    await throttle.attempt(sent_from(address, _login(user.name, PASSWORD, "")), "")


def _ways_to_choose(caller: Caller, user: User, administrator: User, password: str) -> list[Draft]:
    """Return every request that gives a user a password."""
    return [
        caller.write(None, "POST", "/v1/users", {"username": user.name, "password": password}),
        _reset(user.name, "a guess", password, ""),
        Draft(administrator, "PUT", f"/v1/users/{user.user_id}/password", {"new": password}),
        Draft(user, "PUT", "/v1/users/me/password", {"old": PASSWORD, "new": password}),
    ]


async def choose_passwords(caller: Caller) -> None:
    """Choose the username as a password in every way, then passwords that are just good enough, in several forms."""
    random = caller.random
    address = caller.new_address()
    name = caller.new_name() + "".join(random.choices("bdfhkmpvxz", k=random.randint(14, 45)))
    user = await caller.new_user(logs_in=True, name=name)
    administrator = await caller.administrator() or user
    for draft in _ways_to_choose(caller, user, administrator, name.upper()):
        field = "new" if "new" in draft.body else "password"
        await caller.expect(replace(draft, address=address), "invalid-request", f"{field}: ", name[:20])
    for password in barely_strong_passwords(random):
        await caller.send(_reset(caller.new_name(), "a guess", password, address))

    unknown = await caller.expect(_login(caller.new_name(), PASSWORD, address), "wrong-credentials")
    wrong = await caller.expect(_login(name, PASSWORD + " ", address), "wrong-credentials")
    caller.require(
        unknown.content == wrong.content, "equal-responses", "a failed login reveals whether its user exists"
    )

    stored = "cr\u00e8me br\u00fbl\u00e9e"
    change = _ways_to_choose(caller, user, administrator, stored.translate(FULL_WIDTH))[-1]
    await caller.succeed(change.extended(meaning=change.body | {"new": stored}))
    login = _login(name, unicodedata.normalize("NFD", stored), address)
    await caller.send(login.extended(meaning=login.body | {"password": stored}))


async def return_after_hours(caller: Caller) -> None:
    """Stop the cluster for hours, and then use tokens that were idle or have expired meanwhile."""
    if caller.workload.plan.mode != "faults":
        return
    user = await caller.new_user(logs_in=True)
    idle = [await caller.log_in(user.name) for _ in range(3)]
    expiring = await caller.new_token(user, "read", lasts_s=1800)
    await caller.send(Draft(expiring, "GET", "/v1/users/me"))

    caller.workload.journal.note(
        "fault", "all nodes are killed for two hours, by their clocks", *caller.cluster.machines
    )
    for machine in caller.cluster.machines.values():
        with caller.workload.supervisor.holding(machine):
            machine.kill()
            machine.set_clock(machine.clock_offset_ms + 2 * HOUR_MS)
    for _ in range(2):  # one entry advances the log's time by an hour at most
        await trio.sleep(0.5)
        await caller.succeed(Draft(user, "PUT", "/v1/users/me/profile", {}))
    await caller.send(Draft(user, "GET", "/v1/sessions"))

    # A failure to record the use of a session must not fail the request.
    effects: dict[int, Effect] = {session_of(idle[0].token): "refuse", session_of(idle[1].token): "lose reply"}
    with disturbing(caller.cluster, lambda call: effects.get(call.session_id, "") if type(call) is UseSession else ""):
        for session in (*idle, expiring):
            await caller.send(Draft(session, "GET", "/v1/users/me"))
