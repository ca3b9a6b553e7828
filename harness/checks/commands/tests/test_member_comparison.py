"""Draws clusters whose members print similar outputs, and compares the verdicts with plain oracles.

The oracles compare whole byte strings, and share no code with the harness.
"""

import codecs
import random
import re
import zlib
from collections import Counter
from itertools import combinations, count, permutations, product
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from telegraft.harness.checks.commands import digest_calls
from telegraft.harness.checks.commands.differences import BLOCK_BYTES, BYTES_AFTER, BYTES_BEFORE, differences
from telegraft.harness.checks.commands.digest_calls import DigestCall, End, Sample, compare
from telegraft.harness.checks.commands.digest_command import DigestCommand
from telegraft.harness.checks.tests.support import FAULT, VALID, check_of, cluster_of, keys_in, merged, outcome, record
from telegraft.harness.systems.service.commands import KEPT_BYTES, SHOWN_COLUMNS, SHOWN_LINES, Output
from telegraft.harness.systems.service.tests.test_commands import adapter
from telegraft.harness.systems.system import NotDone
from telegraft.harness.workloads.recorded_calls import SetUpFailed

pytestmark = pytest.mark.long

SIZES = range(1, 8)

NUMBER = re.compile(r"\d+")

PIPE_BYTES = 2**16
EDGES = (1, BYTES_BEFORE, BYTES_AFTER, SHOWN_COLUMNS, BLOCK_BYTES, KEPT_BYTES, 2 * KEPT_BYTES, PIPE_BYTES)

LOOKALIKES = [
    (b"7", b"8", b"", b"77"),
    (b"a", b"A"),
    (b"12", b"21"),
    (b"", b" ", b"  ", b"\t", b"    ", "\N{NO-BREAK SPACE}".encode()),
    (b"", b"\n", b"\r\n", b"\r", b"\n\n", b"\\n", b"\x0b", "\N{LINE SEPARATOR}".encode()),
    (b"\xfe", b"\xff", "\N{REPLACEMENT CHARACTER}".encode(), b"\\xff", b"\x85", "\x85".encode(), b"\xc3"),
    ("é".encode(), "è".encode(), "e\N{COMBINING ACUTE ACCENT}".encode()),
    (b"", b"\0", b"\0\0", b"\x1b[31m", b"\x1b[32m", codecs.BOM_UTF8),
    (b"\nrow\n", b"\nrow\nrow\n", b"\nrow\nrow\nrow\n", b"\n"),
    (b"\na\nb\n", b"\nb\na\n", b"\nab\n", b"\na b\n"),
    (b"\nab\ncd\n", b"\nad\ncb\n", b"\nabc\nd\n"),
    tuple(text + zlib.crc32(text).to_bytes(4, "little") for text in (b"revision 1", b"revision 2", b"revision 3")),
]
"""The members of each group are equal to code that strips, decodes, sorts, deduplicates or takes a checksum."""


def filler(rng):
    """Return text that is empty, or ends near a limit of the harness."""
    unit = rng.choice([b"x", b"row\n", "ü€".encode(), b"a rather long line, " * 20 + b"\n"])
    size = rng.choice([0, 0, 0, 0, 3, 3, 4 * SHOWN_LINES, *EDGES]) + rng.choice([-1, 0, 0, 1])
    return (unit * (size // len(unit) + 1))[: max(size, 0)]


def similar_outputs(rng, number):
    """Return distinct outputs that differ in up to three small places, which may be their first or last bytes."""
    while True:
        places = rng.choices(LOOKALIKES, k=rng.randint(1, 3))
        between = [filler(rng) for _ in places]
        end = filler(rng)
        variants = list(product(*places))
        rng.shuffle(variants)
        texts = (b"".join(map(bytes.__add__, between, variant)) + end for variant in variants[:10])
        outputs = [text for text in dict.fromkeys(texts) if text.strip()]
        if len(outputs) >= number:
            return outputs[:number]


def feed(output, data, rng):
    """Add the data in pieces, as a pipe delivers it."""
    cuts = sorted(min(rng.choice([rng.randint(0, len(data)), len(data) - 1, *EDGES]), len(data)) for _ in range(3))
    for start, end in zip([0, *cuts], [*cuts, len(data)], strict=True):
        output.add(data[start:end])
    return output


def sample_of(outputs, rng):
    calls = {node: DigestCall(status=0) for node in outputs}
    for node, data in outputs.items():
        feed(calls[node].stdout, data, rng)
    return Sample(calls)


def groupings(size):
    """Yield every way to put the members into groups, as the group of each."""
    if size == 0:
        yield ()
        return
    for others in groupings(size - 1):
        for group in range(max(others, default=-1) + 2):
            yield (*others, group)


def lone_dissenter(outputs):
    for node in outputs:
        others = [data for other, data in outputs.items() if other != node]
        if len(others) > 1 and len(set(others)) == 1 and outputs[node] != others[0]:
            return node
    return None


def clusters(seed, number):
    rng = random.Random(seed)
    for _ in range(number):
        groups = [rng.randrange(rng.randint(1, 4)) for _ in range(rng.choice(SIZES))]
        texts = similar_outputs(rng, 4)
        yield rng, {node: texts[group] for node, group in enumerate(groups, 1)}


# --- one sample ---


@pytest.mark.parametrize("size", SIZES)
def test_every_grouping_has_its_camps_and_its_outlier(size):
    rng = random.Random(size)
    for groups in groupings(size):
        outputs = {node: b"%d" % group for node, group in enumerate(groups, 1)}
        sample = sample_of(outputs, rng)
        expected = {tuple(node for node in outputs if outputs[node] == data) for data in outputs.values()}
        assert sorted(map(tuple, sample.camps)) == sorted(expected)
        assert len(sample.camps[0]) == max(Counter(groups).values())
        assert sample.outlier == lone_dissenter(outputs)


@pytest.mark.parametrize("saved_bytes", [8, digest_calls.SAVED_BYTES])
@pytest.mark.parametrize("group", LOOKALIKES, ids=range(len(LOOKALIKES)))
def test_lookalikes_differ_at_the_beginning_in_the_middle_and_at_the_end(group, saved_bytes, monkeypatch):
    monkeypatch.setattr(digest_calls, "SAVED_BYTES", saved_bytes)
    rng = random.Random(1)
    beyond = b"x" * (PIPE_BYTES + 1)
    for before, after in [(b"", b"x"), (b"x", b""), (b"x\n", b""), (b"x", b"x"), (beyond, b""), (beyond, beyond)]:
        sample = sample_of({node: before + text + after for node, text in enumerate(group, 1)}, rng)
        assert len(sample.camps) == len(group)


def test_members_agree_exactly_if_their_bytes_do_and_never_look_alike_otherwise():
    for rng, outputs in clusters(seed=1, number=120):
        sample = sample_of(outputs, rng)
        camp_of = {node: camp for camp in sample.camps for node in camp}
        shown = {node: " ".join(lines).split() for node, lines in sample.outputs.items()}
        for one, other in combinations(outputs, 2):
            are_equal = outputs[one] == outputs[other]
            assert (camp_of[one] == camp_of[other]) == are_equal
            assert (shown[one] == shown[other]) == are_equal


def test_sentence_tells_any_two_members_apart_that_differ():
    for rng, outputs in clusters(seed=2, number=120):
        sentence = sample_of(outputs, rng).difference
        assert sentence.isprintable()
        assert len(sentence) < 4000
        told_apart = set()
        for clause in filter(None, sentence.split("; ")):
            parts = re.findall(r"nodes? ([\d, and]+) prints? (`[^`]*`|nothing more)", clause)
            for (these, text), (those, other_text) in combinations(parts, 2):
                assert text.split() != other_text.split()
                told_apart |= {frozenset(map(int, pair)) for pair in product(*map(NUMBER.findall, (these, those)))}
        assert told_apart == {
            frozenset(pair) for pair in combinations(outputs, 2) if len({*map(outputs.get, pair)}) > 1
        }


def unescaped(quotation):
    def byte_or_character(match):
        if match[1]:
            return bytes.fromhex(match[1].decode())
        return match[0].decode("unicode_escape").encode()

    return re.sub(rb"\\x(..)|\\u....|\\.", byte_or_character, quotation.strip("…").encode())


def test_quotation_is_a_true_part_of_the_first_line_that_differs():
    rng = random.Random(3)
    for _ in range(200):
        outputs = dict(enumerate(similar_outputs(rng, 2), 1))
        lines = [[*re.findall(rb"[^\n]*\n|[^\n]+", data), b""] for data in outputs.values()]
        number, pair = next((n, pair) for n, pair in enumerate(zip(*lines, strict=False), 1) if pair[0] != pair[1])
        [found] = differences(outputs)
        assert found.line == number
        for line, quotation in zip(pair, found.quotations.values(), strict=True):
            assert unescaped(quotation) in line
            assert bool(quotation) == bool(line)
            assert "…" in quotation or unescaped(quotation).removesuffix(b"\n") == line.removesuffix(b"\n")


def test_difference_beyond_what_is_saved_still_counts(monkeypatch, tmp_path):
    monkeypatch.setattr(digest_calls, "SAVED_BYTES", 8)
    sample = sample_of({1: b"12345678a", 2: b"12345678b", 3: b"1234567x"}, random.Random(1))
    sample.save(tmp_path)
    assert len(sample.camps) == 3
    assert "nodes 1 and 2 print outputs that differ only after" in sample.difference
    assert (tmp_path / "2.digest.txt").read_bytes() == b"12345678"


def test_digest_of_lines_ignores_only_their_order():
    rng = random.Random(4)
    for _ in range(100):
        one, other = (data.removesuffix(b"\n").split(b"\n") for data in similar_outputs(rng, 2))
        digests = [
            feed(Output(), b"\n".join(lines) + (rng.choice([b"", b"\n"]) if lines[-1] else b"\n"), rng).digest
            for lines in (one, other, rng.sample(one, len(one)))
        ]
        assert (digests[0] == digests[1]) == (Counter(one) == Counter(other))
        assert digests[0] == digests[2]


@pytest.mark.parametrize("group", LOOKALIKES, ids=range(len(LOOKALIKES)))
def test_digest_of_lines_tells_lookalikes_apart(group):
    rng = random.Random(5)
    for one, other in combinations([b"x\n" + text + b"\n" for text in group], 2):
        are_equal = feed(Output(), one, rng).digest == feed(Output(), other, rng).digest
        assert are_equal == (Counter(one.split(b"\n")) == Counter(other.split(b"\n")))


# --- a whole wait ---

PATIENCE_S = 8

FAILURES = [(1, b"same", b""), (-9, b"same", b""), (0, b"same", b"warning"), (0, b" \n", b""), (None, b"same", b"")]
"""The status, stdout and stderr of calls that give no digest, whatever they print."""


def behavior(kind, final, rng):
    """Return what a member answers at each time. All but the restless and the failing end up with ``final``."""
    failure = rng.choice(FAILURES)
    ticks = count(rng.getrandbits(60))
    return {
        "steady": lambda at_s: final,
        "late": lambda at_s: final if at_s > PATIENCE_S - 3 else b"old",
        "catching up": lambda at_s: final if at_s > 1.5 * PATIENCE_S else b"step %d" % (at_s // 3),
        "starting": lambda at_s: final if at_s > PATIENCE_S - 3 else (1, b"", b"refused"),
        "restless": lambda at_s: b"%d" % next(ticks),
        "failing": lambda at_s: failure,
    }[kind]


def answering(answers, rng):
    began_s = trio.current_time()

    async def ask(call, node):
        answer = answers[node](trio.current_time() - began_s)
        await trio.sleep(rng.choice([0.001, 0.02]))
        call.status, stdout, stderr = answer if isinstance(answer, tuple) else (0, answer, b"")
        call.stdout.add(stdout)
        call.stderr.add(stderr)

    return ask


def draw_members(rng):
    """Return the kind and the final output of each member."""
    nodes = range(1, rng.choice(SIZES) + 1)
    texts = [b"data " + text for text in rng.sample(rng.choice(LOOKALIKES), 2)]
    finals = dict.fromkeys(nodes, texts[0])
    for node in rng.sample(nodes, rng.choice([0, 0, 1, rng.randint(0, len(nodes))])):
        finals[node] = texts[1]
    kinds = dict.fromkeys(nodes, "steady")
    for node in rng.choices(nodes, k=rng.randint(0, 2)):
        kinds[node] = rng.choice(["late", "catching up", "starting", "restless", "failing"])
    return kinds, finals


def expected_end(kinds, finals):
    if "failing" in kinds.values():
        return End.FAILING
    if "restless" in kinds.values() and len(kinds) > 1:
        return End.CHANGING
    return End.EQUAL if len(set(finals.values())) == 1 else End.DIFFERENT


def may_agree_early(kinds):
    """Members that all lag in the same way are equal, which rightly ends the wait."""
    return set(kinds.values()) in ({"late"}, {"catching up"})


async def test_wait_ends_as_the_members_behave(autojump_clock):
    rng = random.Random(6)
    seen = Counter()
    for _ in range(120):
        kinds, finals = draw_members(rng)
        ask = answering({node: behavior(kinds[node], finals[node], rng) for node in kinds}, rng)
        comparison = await compare(ask, rng.sample([*kinds], len(kinds)), quiet_s=PATIENCE_S, patience_s=PATIENCE_S)
        assert comparison.end is (End.EQUAL if may_agree_early(kinds) else expected_end(kinds, finals))
        assert comparison.sample.calls.keys() == kinds.keys()
        assert bool(comparison.doubt) == (comparison.end in (End.FAILING, End.CHANGING))
        seen[comparison.end] += 1
    assert min(seen[end] for end in End) >= 10


@pytest.mark.parametrize("size", [2, 5, 7])
async def test_progress_of_any_member_counts_even_toward_what_another_has_printed(size, autojump_clock):
    """The member passes through the states at which the others have been seen."""
    for slow in range(1, size + 1):
        answers = dict.fromkeys(range(1, size + 1), lambda at_s: b"%d" % min(10 + at_s // 1, 13))
        answers[slow] = lambda at_s: b"%d" % min(9 + at_s // 5, 13)
        comparison = await compare(answering(answers, random.Random(slow)), answers, quiet_s=7, patience_s=20)
        assert comparison.end is End.EQUAL


@pytest.mark.parametrize("size", [3, 5, 7])
async def test_any_member_that_stays_behind_differs_although_it_agreed_at_first(size, autojump_clock):
    """The first sample blames another member, which then catches up."""
    nodes = range(1, size + 1)
    for stuck, late in permutations(nodes, 2):
        answers = dict.fromkeys(nodes, lambda at_s: b"2" if at_s else b"1")
        answers[stuck] = lambda at_s: b"1"
        answers[late] = lambda at_s: b"2" if at_s else b"0"
        comparison = await compare(answering(answers, random.Random(stuck)), nodes, quiet_s=0.1, patience_s=1)
        assert (comparison.end, comparison.sample.outlier) == (End.DIFFERENT, stuck)


@pytest.mark.parametrize(("busy_until_s", "waited_s"), [(0, 20), (30, 50), (1000, 80)])
async def test_a_busy_machine_extends_the_wait_only_while_a_member_computes(busy_until_s, waited_s, autojump_clock):
    answers = {1: lambda at_s: b"1", 2: lambda at_s: b"2"}
    began_s = trio.current_time()

    def is_any_busy():
        return trio.current_time() - began_s < busy_until_s

    ask = answering(answers, random.Random(1))
    comparison = await compare(ask, answers, quiet_s=20, patience_s=20, slowdown=4, is_any_busy=is_any_busy)
    assert (comparison.end, trio.current_time() - began_s) == (End.DIFFERENT, pytest.approx(waited_s, abs=3))


# --- the check ---


@pytest.fixture
def check_with(tmp_path):
    kind = adapter(tmp_path, f'client = "cat"\ndigest = "true"\npatience_s = {PATIENCE_S}')
    (tmp_path / "nodes").mkdir()

    def check_with(size):
        """The cluster also has a node of a tier, which is no member."""
        check = check_of(DigestCommand, cluster_of(size + 1), kind())
        check.cluster.sites = {node: SimpleNamespace(node=node) for node in range(1, size + 1)}
        check.cluster.serving = set(check.cluster.nodes)
        check.system.is_healthy = AsyncMock()
        record(check, tmp_path, [FAULT])
        return check

    return check_with


def answer_with(check, answers, rng):
    ask = answering(answers, rng)
    check.system.run_digest = lambda call, site: ask(call, site.node)


@pytest.mark.parametrize("size", SIZES[1:])
async def test_any_member_that_differs_or_fails_before_the_workload_ends_the_run(size, check_with, autojump_clock):
    rng = random.Random(size)
    for odd, answer in product(range(1, size + 1), [b"same\n", FAILURES[0]]):
        check = check_with(size)
        answers = dict.fromkeys(check.cluster.sites, lambda at_s: b"same") | {odd: lambda at_s, answer=answer: answer}
        answer_with(check, answers, rng)
        with pytest.raises(SetUpFailed, match=f"node {odd}"):
            await check.before_workload()


async def test_verdict_follows_from_the_members_that_no_fault_has_excused(check_with, tmp_path, autojump_clock):
    rng = random.Random(7)
    seen = Counter()
    for _ in range(150):
        kinds, finals = draw_members(rng)
        check = check_with(len(kinds))
        initial = rng.choice([b"empty", b"empty", b"empty", finals[1]])
        answer_with(check, dict.fromkeys(kinds, lambda at_s, initial=initial: initial), rng)
        await check.before_workload()

        excused = set(rng.choices([*kinds], k=rng.choice([0, 0, 1, 2])))
        for node in excused:
            vars(check.cluster.nodes[node]).update(may_exit=True, state=rng.choice(["up", "down"]))
        check.cluster.serving -= {node for node in excused if check.cluster.nodes[node].state == "down"}
        members = [node for node in kinds if node not in excused]
        trouble = rng.choice([None] * 6 + ["down", "unhealthy"])
        if trouble == "down":
            check.cluster.nodes[rng.choice([*members, len(kinds) + 1])].state = "down"
        elif trouble:
            check.system.is_healthy.side_effect = NotDone()

        answer_with(check, {node: behavior(kinds[node], finals[node], rng) for node in kinds}, rng)
        kinds, finals = ({node: table[node] for node in members} for table in (kinds, finals))
        await check.after_final_reads()

        end = End.EQUAL if may_agree_early(kinds) else expected_end(kinds, finals)
        has_changed = set(finals.values()) != {initial} or not {"late", "catching up"}.isdisjoint(kinds.values())
        if len(members) < 2:
            expected = "valid"
        elif end is End.EQUAL:
            expected = "valid" if has_changed else "unknown digest-unchanged"
        else:
            expected = "invalid" if end is End.DIFFERENT and not trouble else "unknown digest-undecided"
        assert outcome(check, VALID) == expected
        seen[expected] += 1

        findings = merged(check, VALID)
        assert bool(findings.not_checked) == (bool(excused) or len(members) < 2)
        assert keys_in(findings).digest.verdict == (expected.split()[0] if len(members) > 1 else None)
        if expected == "invalid":
            [violation] = findings.violations
            assert (violation.node, [*violation.outputs]) == (lone_dissenter(finals), members)
            assert {node: (tmp_path / f"nodes/{node}.digest.txt").read_bytes() for node in members} == finals
    assert len(seen) == 4
