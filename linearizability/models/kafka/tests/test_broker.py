"""Tests the model ``kafka`` with a simulated transactional broker, correct or with an injected bug."""

from dataclasses import dataclass, field
from itertools import count
from random import Random

import pytest

from linearizability import Operation, Outcome, Verdict, check
from linearizability.history import UNKNOWN
from linearizability.models import find

KEYS = ("x", "y", "z")


@dataclass
class Stored:
    offset: int
    message: int
    is_visible: bool | None = None  # None while its transaction is open


@dataclass
class Client:
    process: int
    is_subscribed: bool = False
    positions: dict = field(default_factory=lambda: dict.fromkeys(KEYS, 0))


class Simulation:
    """Interleaves the steps of transactions, with sparse offsets, lag, aborts, late commits and rebalances."""

    def __init__(self, seed, bug=""):
        self.random = Random(seed)
        self.bug = bug
        self.clock = count()
        self.logs = {key: [] for key in KEYS}
        self.operations = []
        self.tasks = [self.work() for _ in range(3)]

    def run(self):
        while self.tasks:
            task = self.random.choice(self.tasks)
            try:
                next(task)
            except StopIteration:
                self.tasks.remove(task)

        process = next(self.clock)
        self.record(process, next(self.clock), ("assign", KEYS), KEYS)
        for polled in ({key: self.visible(key) for key in KEYS}, {}):
            self.record(process, next(self.clock), ("poll", [["poll"]]), [["poll", polled]])
        return check(find("kafka"), self.operations)

    def chance(self, probability):
        return self.random.random() < probability

    def strikes(self, bug):
        return self.bug == bug and self.chance(0.5)

    def record(self, process, call, request, reply, outcome=Outcome.OK, details=None):
        ret = None if outcome is Outcome.UNKNOWN else next(self.clock)
        output = reply if outcome is Outcome.OK else UNKNOWN
        self.operations.append(Operation(call, process, call, ret, request, output, outcome, details=details))

    def visible(self, key):
        """Return the committed messages before the first open transaction."""
        pairs = []
        for stored in self.logs[key]:
            if stored.is_visible is None:
                break
            if stored.is_visible:
                pairs.append([stored.offset, stored.message])
        return pairs

    def work(self):
        client = None
        for _ in range(40):
            if client is None or self.chance(0.1):
                client = client or Client(next(self.clock))
                self.choose_keys(client)
            outcome = self.random.choices([Outcome.OK, Outcome.FAIL, Outcome.UNKNOWN], [6, 2, 2])[0]
            yield from self.transact(client, outcome)
            if outcome is Outcome.UNKNOWN:
                client = None

    def choose_keys(self, client):
        client.is_subscribed = self.chance(0.4)
        seeks = not client.is_subscribed and self.chance(0.5)
        if seeks:
            client.positions = dict.fromkeys(KEYS, 0)
        request = "subscribe" if client.is_subscribed else "assign", KEYS
        self.record(client.process, next(self.clock), request, KEYS, details={"seek-to-beginning?": seeks})

    def transact(self, client, outcome):
        call = next(self.clock)
        steps = [self.random_step() for _ in range(self.random.randint(1, 4))]
        if client.is_subscribed and self.chance(0.2):
            self.move(client)

        start = dict(client.positions)
        results = []
        written = []
        rebalances = []
        for step in steps:
            yield
            if client.is_subscribed and self.chance(0.3):
                rebalances.append({"keys": [self.move(client)]})
            if client.is_subscribed and self.bug == "moves other keys":
                rebalances.append({"keys": ["x"]})
                client.positions = dict.fromkeys(KEYS, 0)
            results.append(self.poll(client) if step == ["poll"] else self.send(step, written))

        if outcome is Outcome.UNKNOWN:
            self.tasks.append(self.end_later(written))
        else:
            self.end(written, commits=outcome is Outcome.OK or self.strikes("shows aborted messages"))
        if outcome is Outcome.FAIL and not self.strikes("does not rewind"):
            client.positions = start

        details = {"rebalance-log": rebalances}
        if outcome is not Outcome.OK and self.bug != "tears without offsets":
            answered = self.random.choice([len(steps), self.random.randrange(len(steps))])
            details["value"] = results[:answered] + steps[answered:]
        self.record(client.process, call, ("txn", steps), results, outcome, details)

    def random_step(self):
        return ["poll"] if self.chance(0.4) else ["send", self.random.choice(KEYS), next(self.clock)]

    def move(self, client):
        key = self.random.choice(KEYS)
        client.positions[key] = self.random.randint(0, len(self.visible(key)))
        return key

    def send(self, step, written):
        _, key, message = step
        log = self.logs[key]
        while log and log[-1].is_visible is False:  # the offsets of aborted messages are used again
            log.pop()

        offset = log[-1].offset if log else 0
        for _ in range(2 if self.strikes("stores twice") else 1):
            if not self.strikes("repeats offsets"):
                offset += self.random.randint(1, 3)
            log.append(Stored(offset, message))
            written.append(log[-1])
        return ["send", key, [None if self.chance(0.1) else offset, message]]

    def poll(self, client):
        polled = {}
        for key, start in client.positions.items():
            if self.strikes("skips"):
                start += 1
            if self.strikes("goes back"):
                start = max(0, start - 1)
            polled[key] = self.visible(key)[start : start + self.random.randint(0, 3)]
            client.positions[key] = start + len(polled[key])
        return ["poll", polled]

    def end(self, written, commits):
        for stored in written:
            stored.is_visible = commits and not self.strikes("loses messages")

    def end_later(self, written):
        while self.chance(0.8):
            yield
        self.end(written, commits=self.chance(0.7))
        if written and self.bug.startswith("tears"):
            written[-1].is_visible = False


@pytest.mark.long
def test_a_correct_broker_is_valid():
    allowed = set()
    for seed in range(40):
        result = Simulation(seed).run()
        assert result.verdict is Verdict.VALID, (seed, result.reason)
        assert not result.warnings
        allowed.update(result.allowed_anomalies)

    assert allowed == {"poll-skip", "nonmonotonic-poll", "internal-poll-skip", "internal-nonmonotonic-poll"}


BUGS = {
    "repeats offsets": "inconsistent-offset",
    "stores twice": "duplicate",
    "shows aborted messages": "G1a",
    "loses messages": "lost-write",
    "tears": "lost-write",
    "tears without offsets": "unseen-write",
    "skips": "poll-skip",
    "goes back": "nonmonotonic-poll",
    "does not rewind": "poll-skip",
    "moves other keys": "internal-nonmonotonic-poll",
}


@pytest.mark.parametrize("bug", BUGS)
def test_a_broker_with_an_injected_bug_is_invalid(bug):
    for seed in range(3):
        assert BUGS[bug] in Simulation(seed, bug).run().anomalies, seed
