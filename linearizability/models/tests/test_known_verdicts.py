"""More than a hundred small histories, each with its verdict and the reason for it.

The verdicts follow from what the objects promise, not from what a check said: engines that share a function agree in
its mistakes.

Steps are separated by a semicolon and come one after the other; calls joined by ``&`` overlap. ``f value = reply`` are
JSON; without a reply the call returned null, and ``?`` stands for a lost reply.
"""

import json

import pytest

from linearizability import UNKNOWN, Operation, Outcome, Verdict, check
from linearizability.models import find
from linearizability.search import ENGINES

PAID = 'deposit {"account": "a", "amount": 5}'
THREE = 'transfer {"from": "a", "to": "b", "amount": 3}'
FIVE = 'transfer {"from": "a", "to": "b", "amount": 5}'
SIX = 'transfer {"from": "a", "to": "b", "amount": 6}'
BOTH = 'txn [["w", "x", 1], ["w", "y", 1]]'
LOOK = 'txn [["r", "x", null], ["r", "y", null]]'
SEEN_X, SEEN_Y = '[["r", "x", 1], ["r", "y", null]]', '[["r", "x", null], ["r", "y", 1]]'
SEEN_BOTH, SEEN_NONE = '[["r", "x", 1], ["r", "y", 1]]', '[["r", "x", null], ["r", "y", null]]'
X_1, Y_1, GET_X = 'txn [["w", "x", 1]]', 'txn [["w", "y", 1]]', 'txn [["r", "x", null]]'


def read_then_write(new):
    """A transaction that reads 1 and writes another value."""
    return f'txn [["r", "x", null], ["w", "x", {new}]] = [["r", "x", 1], ["w", "x", {new}]]'


VALID = {
    "fenced-lock": [
        ("acquire = 1; release 1 = true; acquire = 2", "it was free again, and the second token is greater"),
        ("acquire = 1; acquire = false; release 1 = true", "it was held when the second client asked"),
        ("acquire = 5; release 5 = true; acquire = 9", "tokens may skip numbers"),
        ("acquire = 1; release 1 = true; release 1 = false", "the token was not in force any more"),
        ("release 1 = false", "a token that was never given is not in force"),
        ("acquire = 1 & acquire = false", "the one that was refused came second"),
        ("acquire = 1; release 1 = true & acquire = 2", "the release came first"),
        ("acquire = 1; release 1 = ?; acquire = 2", "the release took effect, though its answer got lost"),
        ("acquire = ?; acquire = false", "the lost call got the lock"),
        ("acquire = ?; acquire = 1", "the lost call never arrived"),
    ],
    "lease": [
        ("acquire = 1; acquire = 2", "the first lease had expired"),
        ("acquire = 1; acquire = 2; renew 1 = false", "it expired before the other client got it"),
        ("acquire = 1; acquire = false; acquire = 2", "it expired after the refusal"),
        ("acquire = 1; renew 1 = false; acquire = 2", "it expired before the renewal"),
        ("acquire = 1; release 1 = true; acquire = 2", "it was released"),
        ("acquire = 2 & acquire = 1", "the one with the lesser token came first, and expired"),
        ("acquire = 1; renew 1 = true & acquire = 2", "it was renewed, and expired all the same"),
    ],
    "unique-ids": [
        ('generate = "a"; generate = "b"', "they differ"),
        ("generate = 2; generate = 1", "identifiers come in any order"),
        ("generate = 1; generate = true", "true is not 1"),
        ('generate = 1; generate = "1"', "a text is no number"),
        ("generate = 1; generate = ?; generate = 2", "what the lost answer said is in nobody's way"),
    ],
    "bank": [
        (f'{PAID}; {THREE} = true; read = {{"a": 2, "b": 3}}', "three of five moved"),
        (f"{PAID}; {SIX} = false", "there was too little"),
        (f"{PAID} & {FIVE} = true", "the deposit came first"),
        (f"{PAID} & {FIVE} = false", "the transfer came first"),
        (f'{PAID}; {THREE} = ?; read = {{"a": 5}}', "the transfer has not happened by then"),
        (f'{PAID}; {THREE} = ?; read = {{"a": 2, "b": 3}}', "the transfer happened"),
        (f'{PAID}; {THREE} = true & read = {{"a": 5}}', "the read came first"),
        (f'{PAID}; withdraw {{"account": "a", "amount": 5}} = true; read = {{}}', "empty accounts may be left out"),
    ],
    "multi-register": [
        ('txn [["w", "x", 1], ["r", "x", null]] = [["w", "x", 1], ["r", "x", 1]]', "a transaction sees its own writes"),
        (f"{BOTH}; {LOOK} = {SEEN_BOTH}", "both were written"),
        (f"{BOTH} & {LOOK} = {SEEN_NONE}", "the read came first"),
        (f'{X_1} = ?; {GET_X} = [["r", "x", null]]; {GET_X} = [["r", "x", 1]]', "the write came between the reads"),
        (f"{X_1}; {read_then_write(2)}", "it replaced what it had read"),
        (f"{X_1} & {Y_1} & {LOOK} = {SEEN_X}", "x was written first"),
    ],
    "map": [
        ('put ["x", 1]; get "x" = 1', "it was put there"),
        ('get "x" = null', "nothing was put there"),
        ('put ["x", 1]; get "y" = null', "that is another key"),
        ('put ["x", 1]; delete "x" = true; get "x" = null', "it was there, and then it was gone"),
        ('put ["x", 1]; put ["x", null]; get "x" = null', "to put null is to delete"),
        ('put_if_absent ["x", 1] = true & put_if_absent ["x", 2] = false', "the first one won"),
        ('put ["x", 1]; cas ["x", [1, 2]] = true; get "x" = 2', "it held the expected value"),
        ('put ["x", 1]; cas ["x", [2, 3]] = false; get "x" = 1', "it held another value"),
    ],
    "bounded-queue": [
        ("enqueue 1; enqueue 2 = false; dequeue = 1", "it has room for one"),
        ("enqueue 1; enqueue 2 = false; dequeue = 1; enqueue 3", "there was room again"),
        ("enqueue 1; dequeue = 1 & enqueue 2 = false", "it was still full when the second value came"),
        ("enqueue 1; enqueue 2; capacity = 2", "it held two"),
        ("enqueue 1 = ?; enqueue 2 = false", "the lost value filled it"),
    ],
    "priority-queue": [
        ("enqueue 5; enqueue 2; dequeue = 2; dequeue = 5", "the least comes first"),
        ("enqueue 5; enqueue 2 & dequeue = 5", "2 came after 5 had left"),
        ('enqueue [1, "a"]; enqueue [1, "b"]; dequeue = [1, "b"]', "equal priorities come in any order"),
        ("enqueue 1; dequeue = ?; peek = null", "the lost call took it"),
        ("enqueue 2; enqueue 1 = ?; dequeue = 1", "the lost value arrived"),
    ],
    "unordered-queue": [
        ("enqueue 1; enqueue 2; dequeue = 2; dequeue = 1", "any value may come next"),
        ("enqueue 1 & dequeue = null", "it was empty before"),
        ("enqueue 1; enqueue 1; dequeue = 1; dequeue = 1", "it was there twice"),
        ("enqueue 1; dequeue = ?; dequeue = null", "the lost call took it"),
    ],
    "mutex": [
        ("acquire; acquire = false; release; acquire", "it was held, and then it was free"),
        ("release = false", "the client did not hold it"),
        ("acquire; release = ?; acquire", "the lost release happened"),
        ("acquire & acquire = false", "the one that was refused came second"),
    ],
    "set": [
        ("add 1; add 1 = false", "it was there already"),
        ("remove 1 = false", "it was not there"),
        ("add 1 = false & add 1", "the one that was refused came second"),
    ],
}

INVALID = {
    "fenced-lock": [
        ("acquire = 1; acquire = 2", "nobody released it, and it does not expire"),
        ("acquire = false", "nobody held it"),
        ("acquire = 5; release 5 = true; acquire = 4", "4 is not greater than 5"),
        ("acquire = 1; release 1 = false", "the token was in force"),
        ("acquire = 1; renew 1 = true & acquire = 2", "a renewal does not free it"),
        ("acquire = 1; renew 1 = ?; acquire = 2", "nor does one whose answer got lost"),
        ("renew 1 = true", "that token was never given"),
    ],
    "lease": [
        ("acquire = 1; acquire = 2; renew 1 = true", "the other client got it only after 1 had expired"),
        ("acquire = 1; acquire = 1", "each token is greater than the one before"),
        ("acquire = false", "nobody had it"),
        ("acquire = 1; renew 1 = false; renew 1 = true", "what has expired does not come back"),
        ("acquire = 1; renew 1 = false; acquire = false", "nobody had it since it expired"),
        ("acquire = 1; release 1 = true; renew 1 = true", "it was released"),
    ],
    "unique-ids": [
        ('generate = "a"; generate = "b"; generate = "a"', "a was issued twice"),
        ("generate = 1 & generate = 1", "whichever came first"),
    ],
    "bank": [
        (f'{PAID}; {THREE} = true; read = {{"a": 5}}', "the transfer was over"),
        (f'{PAID}; {THREE} = true; read = {{"a": 2}}', "three got lost"),
        (f"{PAID}; {SIX} = true", "no account is overdrawn"),
        (f"{PAID}; {THREE} = false", "there was enough"),
        (f'{PAID}; {THREE} = true & read = {{"a": 2}}', "there is no instant between the two halves of a transfer"),
        (f'{PAID}; {THREE} = ?; read = {{"a": 2, "b": 3}}; read = {{"a": 5}}', "what was seen is not undone"),
        ('withdraw {"account": "a", "amount": 1} = true', "the account was empty"),
    ],
    "multi-register": [
        ('txn [["w", "x", 1], ["r", "x", null]] = [["w", "x", 1], ["r", "x", null]]', "it does not see its own write"),
        (f"{BOTH} & {LOOK} = {SEEN_X}", "half of a transaction was seen"),
        (f"{X_1} & {Y_1} & {LOOK} = {SEEN_X} & {LOOK} = {SEEN_Y}", "the readers disagree about which came first"),
        (f'{X_1} = ?; {GET_X} = [["r", "x", 1]]; {GET_X} = [["r", "x", null]]', "what was seen is not undone"),
        (f"{X_1}; {read_then_write(2)} & {read_then_write(3)}", "the second one cannot have read 1 any more"),
    ],
    "map": [
        ('get "x" = 1', "nobody put it there"),
        ('put ["x", 1]; get "x" = true', "true is not 1"),
        ('delete "x" = true', "it was not there"),
        ('put ["x", 1]; delete "x" = false', "it was there"),
        ('put_if_absent ["x", 1] = true & put_if_absent ["x", 2] = true', "whichever came second found a value"),
        ('put ["x", 1]; cas ["x", [1, 2]] = false', "it held the expected value"),
    ],
    "bounded-queue": [
        ("enqueue 1 = false", "every queue has room for one"),
        ("enqueue 1; enqueue 2; dequeue = 1; enqueue 3 = false", "it had held two, and now held one"),
        ("enqueue 1; enqueue 2 = false; enqueue 3", "it was full, and nobody took anything"),
        ("capacity = 2; enqueue 1; enqueue 2 = false", "there was room for another one"),
        ("enqueue 1; enqueue 2; capacity = 1", "it held two"),
        ("enqueue 1; enqueue 2; dequeue = 2", "1 came first"),
    ],
    "priority-queue": [
        ("enqueue 5; enqueue 2; dequeue = 5", "2 comes first"),
        ("enqueue 1; dequeue = 1; dequeue = 1", "it was there once"),
        ("enqueue 1; peek = null", "1 was there"),
        ("enqueue 1; enqueue 2; dequeue = ?; dequeue = null", "the lost call took one of two"),
    ],
    "unordered-queue": [
        ("enqueue 1; dequeue = null", "1 was there"),
        ("dequeue = 1; enqueue 1", "it left before it came"),
        ("enqueue 1; dequeue = 1 & dequeue = 1", "only one of them can have it"),
    ],
    "mutex": [
        ("acquire; acquire", "nobody released it"),
        ("acquire = false", "nobody held it"),
        ("acquire; acquire = ?; acquire", "a lost acquire frees nothing"),
    ],
    "set": [
        ("add 1 = false", "it was not there"),
        ("add 1; remove 1 = false", "it was there"),
    ],
}

ROWS = [
    (model, history, verdict, reason)
    for verdict, table in ((Verdict.VALID, VALID), (Verdict.INVALID, INVALID))
    for model, rows in table.items()
    for history, reason in rows
]


def operations_of(history):
    operations = []
    for step, together in enumerate(history.split("; ")):
        for call in together.split(" & "):
            request, _, reported = call.partition(" = ")
            f, _, value = request.partition(" ")
            index, is_lost = len(operations), reported == "?"
            operations.append(
                Operation(
                    index,
                    index,
                    10 * step,
                    None if is_lost else 10 * step + 5,
                    (f, json.loads(value or "null")),
                    UNKNOWN if is_lost else json.loads(reported or "null"),
                    Outcome.UNKNOWN if is_lost else Outcome.OK,
                )
            )
    return operations


@pytest.mark.parametrize(("model", "history", "verdict", "reason"), ROWS)
def test_examples_have_their_known_verdicts(model, history, verdict, reason):
    operations = operations_of(history)
    found = check(find(model), operations)
    assert found.verdict is verdict, f"{reason}, but: {found.reason}"
    assert len(found.core) <= 4
    for engine in ENGINES:
        searched = check(find(model), operations, explain=False, fast=False, engine=engine)
        assert searched.verdict is verdict, f"{reason}, but: {searched.reason}"


def test_the_table_yields_over_a_hundred_examples():
    assert len(ROWS) > 100


@pytest.mark.parametrize("engine", ENGINES)
def test_a_lost_call_may_be_needed_where_another_request_would_do_the_same(engine):
    """Both lead from 0 to 5. The write is needed later, when the lost compare-and-set is of no use."""
    calls = [
        (0, 100, "write", 5, None),
        (0, None, "cas", (0, 5), UNKNOWN),
        (1, 2, "read", None, 5),
        (3, 4, "write", 3, None),
        (5, 6, "read", None, 3),
        (101, 102, "read", None, 5),
    ]
    operations = [
        Operation(index, index, call, ret, (f, value), reply, Outcome.UNKNOWN if ret is None else Outcome.OK)
        for index, (call, ret, f, value, reply) in enumerate(calls)
    ]
    found = check(find("cas-register"), operations, fast=False, engine=engine, initial=0)
    assert found.verdict is Verdict.VALID, found.reason
