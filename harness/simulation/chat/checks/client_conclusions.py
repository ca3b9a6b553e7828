"""Checks what the client library tells its caller: it may report that a write failed only if every attempt did."""

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from inspect import getmembers, iscoroutinefunction
from typing import Any

from telegraft.harness.chat.replay import api_model
from telegraft.harness.chat.replay.differences import shortened
from telegraft.harness.simulation.chat.checks.attempts import ON_ATTEMPT, AttemptPart
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.chat import commands
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, RequestInvalid, RequestRejected
from telegraft.impl.client.retry_loop import SendOutcome
from telegraft.spec.chat import SendFiles

COALESCED = "sends coalesced by the client"
COVERAGE = (COALESCED,)

OPERATIONS = [name for name, _ in getmembers(Client, iscoroutinefunction) if not name.startswith("_")]


def checked_client_class(journal: Journal) -> type[Client]:
    """Return a subclass of ``Client`` that compares the result of each public operation with its HTTP attempts."""
    check = _ConclusionCheck(journal)

    def checked(name: str) -> Callable[..., Awaitable[Any]]:
        run: Callable[..., Awaitable[Any]] = check.send_many if name == "send_many" else check.call

        async def operation(client: Client, *arguments: Any, **options: Any) -> Any:
            return await run(partial(getattr(Client, name), client), *arguments, **options)

        return operation

    return type("CheckedClient", (Client,), {name: checked(name) for name in OPERATIONS})


class _ConclusionCheck:
    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._calls: Counter[str | None] = Counter()  # by the transaction id that the caller has chosen
        self._coalesced: defaultdict[str | None, list[AttemptPart]] = defaultdict(list)  # by transaction id

    async def call(self, operation: Callable[..., Awaitable[Any]], /, *arguments: Any, **options: Any) -> Any:
        if ON_ATTEMPT.get() is not None:  # one operation delegates to another
            return await operation(*arguments, **options)

        command = arguments[0] if arguments else None
        txn_id = getattr(command, "txn_id", options.get("txn_id"))
        self._calls[txn_id] += 1
        own: list[AttemptPart] = []
        note = _note_message_with_files if options.get("files") else self._note_attempt
        token = ON_ATTEMPT.set(partial(note, own))
        try:
            result = await operation(*arguments, **options)
        except (NotDone, RequestInvalid, RequestRejected) as error:
            self._check(error, own + self._coalesced_attempts(error.txn_id))
            raise
        finally:
            ON_ATTEMPT.reset(token)
        self._check(result, own + self._coalesced_attempts(txn_id))
        return result

    def _note_attempt(self, own: list[AttemptPart], parts: list[AttemptPart]) -> None:
        if len(parts) > 1:  # the batch also carries the messages of other calls
            self._journal.coverage[COALESCED] += 1
            for part in parts:
                for command in part.commands[:1]:
                    self._coalesced[command.txn_id].append(part)
        elif parts[0].question.operation.cost.is_write:
            own += parts

    def _coalesced_attempts(self, txn_id: str | None) -> list[AttemptPart]:
        """Return the attempts of a send in shared batches; none if they may be those of another call."""
        return self._coalesced.pop(txn_id, []) if self._calls[txn_id] <= 1 else []

    async def send_many(
        self,
        send_many: Callable[..., Awaitable[list[SendOutcome]]],
        messages: Iterable[tuple[int, str]],
        *,
        txn_ids: Sequence[str] | None = None,
    ) -> list[SendOutcome]:
        messages = list(messages)
        txn_ids = None if txn_ids is None else list(txn_ids)
        parts: list[AttemptPart] = []
        token = ON_ATTEMPT.set(parts.extend)
        try:
            results = await send_many(messages, txn_ids=txn_ids)
        finally:
            ON_ATTEMPT.reset(token)

        by_message: defaultdict[tuple[int, str], list[AttemptPart]] = defaultdict(list)
        for part in parts:
            for command in part.commands[:1]:
                by_message[command.chat_id, command.text].append(part)

        known_ids = txn_ids or [getattr(result, "txn_id", "") for result in results]  # only errors tell generated ids
        for (message, txn_id), result in _conclusions([*zip(messages, known_ids, strict=True)], results):
            attempts = [part for part in by_message[message] if txn_id in ("", part.commands[0].txn_id)]
            if isinstance(result, commands.Posted) and not any(part.outcome == "done" for part in attempts):
                self._fail(f"that {shortened(message)} is posted, but no node has responded so", *parts[-1:])
            self._check(result, attempts)
        return results

    def _check(self, result: object, parts: Sequence[AttemptPart]) -> None:
        result = getattr(result, "reply", result)
        effective = [part for part in parts if part.outcome in ("done", "unknown")]
        if effective and _denies_effect(result, effective[0]):
            self._fail(f"{shortened(repr(result), 60)}, but an attempt may have had an effect", effective[0], parts[-1])

    def _fail(self, text: str, *parts: AttemptPart) -> None:
        evidence = tuple(part.event for part in dict.fromkeys(parts))
        self._journal.fail("client-conclusion", f"the client reports {text}", evidence)


def _note_message_with_files(own: list[AttemptPart], parts: list[AttemptPart]) -> None:
    """Keep only the attempts to post the message. The result of a send says nothing about its uploads."""
    own += [part for part in parts if part.commands and isinstance(part.commands[0], SendFiles)]


def _denies_effect(result: object, part: AttemptPart) -> bool:
    """Return whether ``result`` reports a failure without ruling out that the earlier attempt ``part`` took effect.

    The client has a rule of its own for this. It is not reused here, so that a bug in it is detected.
    """
    if not isinstance(result, commands.Rejected):
        return isinstance(result, NotDone | RequestInvalid)

    # A retry gets the stored response only if it has a transaction id and its session is still valid.
    has_txn_id = all(hasattr(command, "txn_id") for command in part.commands)
    return result.reason in api_model.SESSION_REASONS or not has_txn_id


def _conclusions(sends: Sequence[Any], results: Sequence[SendOutcome]) -> list[tuple[Any, SendOutcome]]:
    """Pair each message of a batch with its result.

    The attempts of identical messages cannot be told apart. A ``NotDone`` result is therefore omitted if an identical
    message has a different result.
    """
    pairs = [*zip(sends, results, strict=True)]
    answered = [send for send, result in pairs if not isinstance(result, NotDone)]
    return [(send, result) for send, result in pairs if not (isinstance(result, NotDone) and send in answered)]
