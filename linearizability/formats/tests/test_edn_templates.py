"""The fast path of the EDN parser gives the values, lines and errors of the scanner, and covers real records."""

import random
import re

import pytest

from linearizability import HistoryError
from linearizability.formats import edn, edn_templates
from linearizability.formats.edn import Scanner
from linearizability.formats.edn_templates import TemplateParser

FILES = 1_000

USUAL = ["0", "1", "17", "305", "-3", "1.05", ":a", ":b", ":n1", ":n01", "nil", "true", '""', '"x 1"', '#inst "2"']
RARE = [
    *"{}[]()", "#{", " ", ",", "\n", "\t", "\0", "\u2003", ":value", "::", ":", "017", "08", "-017", "+4", "1.0", "2N",
    "1/2", "1e3", "0x1f", "\u0663", "\u00e9", "a", "a#", ":a#", "<", "#", "#_", "#t ", "#t1 ", "#:ns", "##Inf", '"]"',
    '"}\n{"', '";"', '"', '"\\""', '"\\q"', '"\\\n"', '#"1"', "#<a}>", "#<", ">", "\\a", "\\}", '\\"', ";", "; }\n",
]  # fmt: skip


def random_value(rng, depth):
    if depth == 0 or rng.random() < 0.5:
        return rng.choice(RARE if rng.random() < 0.04 else USUAL)
    opening, closing = rng.choice(["[]", "[]", "()", "{}", ("#{", "}")])
    count = rng.choice([0, 2, 2, 4] if opening == "{" else range(4))
    is_flat = rng.random() < 0.3
    items = [str(rng.randrange(30)) if is_flat else random_value(rng, depth - 1) for _ in range(count)]
    return opening + rng.choices([" ", ", ", "\n ", ""], [20, 3, 1, 1])[0].join(items) + closing


def random_file(rng):
    tag = rng.choice(["", "", " ", "#a.Op", "#a.Op "])
    records = [
        f"{tag}{{:error {random_value(rng, 3)}, :value {random_value(rng, 2)}}}" for _ in range(rng.randint(1, 4))
    ]
    text = rng.choice(["\n", "\n", "\n", ",\r\n", " ", "\n\n"]).join(records)
    if rng.random() < 0.2:
        text = f"[{text}]"
    if rng.random() < 0.3:
        place = rng.randrange(len(text) + 1)
        text = text[:place] + rng.choice(RARE) + text[place:]
    return text + "\n"


def outcome(text, lines_at_once):
    """Return each value with its line, and then the error, if any."""
    scanner = Scanner("file", ("value",))
    lines = text.splitlines(keepends=True)
    results = []
    try:
        for start in range(0, len(lines), lines_at_once):
            results += map(repr, scanner.take(start + 1, "".join(lines[start : start + lines_at_once])))
        scanner.finish()
    except HistoryError as error:
        results.append(re.sub(r"(not EDN: ).(.).*", r"\1\2", str(error)))  # the excerpt may end with its record
    return results


@pytest.mark.long
def test_templates_agree_with_the_scanner_on_random_files(monkeypatch):
    rng = random.Random(1)
    texts = [text for text in (random_file(rng) for _ in range(FILES)) if "\r" not in text.replace("\r\n", "")]
    monkeypatch.setattr(edn_templates, "MAX_BATCH_CHARACTERS", 150)
    fast = [outcome(text, rng.choice([2, 99])) for text in texts]

    monkeypatch.setattr(edn, "cut_records", lambda text, position: [])
    monkeypatch.setattr(TemplateParser, "parse_lines", lambda self, text: None)
    for text, results in zip(texts, fast, strict=True):
        assert results == outcome(text, 1), text
    assert 0.2 < sum(results[-1].startswith("file") for results in fast if results) / FILES < 0.6


@pytest.mark.parametrize("separator", ["\n", " ", "\n ; a comment\n"])
@pytest.mark.parametrize(
    "record",
    [
        "{:f :cas, :value [N [1 -N]], :node :nN, :latency 0.0N}",
        "#jepsen.history.Op{:f :txn, :value [[:append N 1] [:r N [1 2 N]] [:r 4 nil]]}",
        '{:f :poll, :value [[:poll {"N" [[0 N] [1 2]], "k" []}]]}',
        '{:f :read,\n :value #{0 N},\n :id #uuid "N"}',
        '{:type :info, :error (:timeout "node \\"N\\"; retry {")}',
    ],
)
def test_usual_records_of_one_shape_share_a_template_and_bypass_the_scanner(record, separator, monkeypatch):
    shapes = []
    compile_record = TemplateParser._compile_record

    def counting(self, shape):
        shapes.append(shape)
        return compile_record(self, shape)

    monkeypatch.setattr(TemplateParser, "_compile_record", counting)
    monkeypatch.setattr(Scanner, "_complete", None)
    text = "[" + separator.join(record.replace("N", str(number)) for number in range(1, 41)) + "]\n"
    assert len(outcome(text, 999 if "\n" in record else 10)) == 40
    assert len(shapes) < 10


def test_equal_records_do_not_share_their_maps():
    (_, one), (_, other) = Scanner("file").take(1, "{:value [{}]}\n" * 2)
    assert one["value"][0] is not other["value"][0]
