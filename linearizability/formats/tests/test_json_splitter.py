"""Records that span or share lines keep their contents and their lines, and are decoded in batches."""

import json
from io import BytesIO, StringIO
from itertools import accumulate
from random import Random

import pytest

from linearizability import HistoryError
from linearizability.formats import files, json_splitter, jsonl, reader
from linearizability.formats.tests.random_records import random_text
from linearizability.formats.tests.test_batches import decoder  # noqa: F401 (a fixture)
from telegraft.dev.sizes import sized

LAYOUTS = {  # the indentation, and the text before, between and after the records
    "one line": (None, "[", ", ", "]"),
    "one per line": (None, "[\n", ",\n", "\n]\n"),
    "commas first": (None, "\n[ ", "\n, ", "\n]"),
    "indented": (2, "[\n", ",\n", "\n]\n"),
    "not indented": (0, "[\r\n", ",\r\n\r\n", "]\r\n"),
    "no array": ("\t", "", "\n", "\n"),
}

TRAPS = [[{"process": 1}, {"process": 2}], '}, {"process": 1', "}\n{", "\\", '"{', "é]", {}]
"""Values that look like the end of a record."""


def written(records, layout):
    """Return the text, and the line on which each record begins."""
    indent, before, between, after = LAYOUTS[layout]
    texts = [json.dumps(record, indent=indent, ensure_ascii=False) for record in records]
    lines = accumulate(((text + between).count("\n") for text in texts), initial=1 + before.count("\n"))
    return before + between.join(texts) + after, list(lines)[:-1]


def in_batches(text):
    return reader.read_stream(jsonl.Reader, BytesIO(text.encode()), "file")


def line_by_line(text):
    records = jsonl.Reader("file")
    for line, part in enumerate(StringIO(text), 1):
        records.take(line, part)
    records.finish()
    records.reject_renamed_fields()
    return records.history()


def outcome(read, *arguments):
    try:
        history = read(*arguments)
    except HistoryError as error:
        return str(error)
    return repr(history), [op.details for op in history.operations]


def without_parsing(records, lines):
    direct = jsonl.Reader("file")
    direct.add_all(zip(lines, records, strict=True))
    direct.reject_renamed_fields()
    return direct.history()


def random_records(rng):
    text = random_text(rng, key_field=False)
    records = json.loads(text) if text.startswith("[") else list(map(json.loads, text.splitlines()))
    for record in rng.sample(records, 4):
        record["note"] = rng.choice(TRAPS)
    for position in rng.sample(range(len(records)), 3):
        records[position] = dict(reversed(records[position].items()))
    return records


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.usefixtures("decoder")
def test_each_record_is_read_with_its_first_line(monkeypatch, layout):
    for seed in range(sized(12, 25)):
        rng = Random(seed)
        monkeypatch.setattr(jsonl, "PIECE_CHARACTERS", rng.choice([7, 600]))
        records = random_records(rng)
        text, lines = written(records, layout)
        expected = outcome(without_parsing, records, lines)
        assert outcome(in_batches, text) == expected, seed
        assert outcome(line_by_line, text) == expected, seed


@pytest.mark.long
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.usefixtures("decoder")
def test_a_damaged_file_gives_the_same_error_in_batches(monkeypatch, layout):
    monkeypatch.setattr(jsonl, "PIECE_CHARACTERS", 500)
    for seed in range(25):
        rng = Random(seed)
        text, _ = written(random_records(rng), layout)
        at = rng.randrange(100, len(text))
        damaged = text[:at] + rng.choice(["", text[at + 1 :], *(extra + text[at:] for extra in '{}]",\n')])
        assert outcome(in_batches, damaged) == outcome(line_by_line, damaged), seed


@pytest.mark.usefixtures("decoder")
def test_a_cut_inside_a_record_does_not_make_up_for_a_missed_one():
    records = [{"process": "nemesis", "type": "info", "f": "kill", "value": 0} for _ in range(40)]
    for at in range(10, 40, 5):
        records[at]["value"] = TRAPS[0]
        records[at + 1] = {f"new{at}": 0} | records[at + 1]
    text, lines = written(records, "one per line")
    assert [fault.line for fault in in_batches(text).faults] == lines


def test_a_missing_brace_is_reported_where_it_shows():
    text, _ = written([{"process": "nemesis", "type": "info", "f": "kill"}] * 3, "indented")
    with pytest.raises(HistoryError, match="line 7: not JSON"):
        in_batches(text.replace("}", "", 1))


def test_a_file_counts_as_truncated_wherever_it_is_cut_but_not_for_a_stray_quote():
    text = json.dumps([{"process": "nemesis", "type": "info", "f": "é\n", "value": [-1.5e30, True, None]}] * 2)
    for end in range(2, len(text)):
        assert "The file was truncated" in outcome(in_batches, text[:end])
    assert "not JSON at column 15" in outcome(in_batches, text.replace(": ", ': "', 1))


@pytest.mark.parametrize("layout", LAYOUTS)
def test_few_records_of_a_long_file_are_decoded_singly_or_take_the_general_path(monkeypatch, layout):
    singly = []
    general = []
    note = json_splitter.Splitter._note_opening
    add = jsonl.Reader._add_of_client
    monkeypatch.setattr(json_splitter.Splitter, "_note_opening", lambda *arguments: singly.append(note(*arguments)))
    monkeypatch.setattr(jsonl.Reader, "_add_of_client", lambda *arguments: general.append(add(*arguments)))
    monkeypatch.setattr(files, "BATCH_BYTES", 10_000)
    monkeypatch.setattr(jsonl, "PIECE_CHARACTERS", 20_000)
    monkeypatch.setattr(jsonl, "LONG_FILE_BYTES", 0)
    monkeypatch.setitem(LAYOUTS, "indented", (200, *LAYOUTS["indented"][1:]))

    call = {"process": 0, "type": "invoke", "f": "read", "value": None}
    reply = {"value": 1, "process": 0, "type": "ok", "f": "read"}
    assert in_batches(written([call, reply] * 1_500, layout)[0]).records == 3_000
    assert len(singly) < 400
    assert len(general) < 700


@pytest.mark.parametrize("read", [in_batches, line_by_line])
def test_a_long_record_is_decoded_only_a_few_times(monkeypatch, read):
    tries = []
    decode = jsonl._DECODER.raw_decode
    monkeypatch.setattr(jsonl._DECODER, "raw_decode", lambda text, idx: tries.append(idx) or decode(text, idx))
    monkeypatch.setattr(files, "BATCH_BYTES", 100)
    record = {"process": "nemesis", "type": "info", "f": "kill", "value": [{"node": 1}] * 1_000}
    assert read(written([record], "indented")[0]).records == 1
    assert len(tries) < 15
