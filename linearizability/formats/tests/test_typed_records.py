"""Typed records give the same history or error as dictionaries."""

from io import BytesIO
from random import Random

import pytest

from linearizability import HistoryError
from linearizability.formats import files, jsonl, reader
from linearizability.formats.reader import NotPairs
from linearizability.formats.tests.random_records import random_text
from linearizability.history import validated
from telegraft.dev.sizes import sized

SEEDS = range(sized(200, 500))


def outcome(text, moves_keys):
    try:
        history = reader.read_stream(jsonl.Reader, BytesIO(text.encode()), "file", moves_keys=moves_keys)
    except (HistoryError, NotPairs) as error:
        return repr(error)
    operations = history.operations + history.failed
    assert validated(operations) == list(history.operations)  # which ``ReadOperations`` relies on
    return history, [(repr(op.input), op.details, set(getattr(op.details, "missing", ()))) for op in operations]


@pytest.mark.long
@pytest.mark.parametrize("moves_keys", [False, True])
def test_typed_records_give_the_same_history_or_error(monkeypatch, moves_keys):
    monkeypatch.setattr(files, "BATCH_BYTES", 600)
    texts = [random_text(Random(seed), key_field=seed % 2 and not moves_keys) for seed in SEEDS]
    expected = [outcome(text, moves_keys) for text in texts]

    monkeypatch.setattr(jsonl, "LONG_FILE_BYTES", 0)
    for text, with_dictionaries in zip(texts, expected, strict=True):
        assert outcome(text, moves_keys) == with_dictionaries, text


@pytest.mark.parametrize("moves_keys", [False, True])
@pytest.mark.parametrize("more", ["", ', "node": "n1"', ', "latency": 0.5, "time": 7'])
def test_few_records_of_a_long_file_take_the_general_path(monkeypatch, more, moves_keys):
    general = []
    add = jsonl.Reader._add_of_client
    monkeypatch.setattr(jsonl.Reader, "_add_of_client", lambda *arguments: general.append(add(*arguments)))
    monkeypatch.setattr(files, "BATCH_BYTES", 3_000)
    monkeypatch.setattr(jsonl, "LONG_FILE_BYTES", 0)

    lines = [f'{{"process": 0, "type": "{kind}", "f": "write", "value": [0, 1]{more}}}\n' for kind in ("invoke", "ok")]
    history, _ = outcome("".join(lines * 500), moves_keys)
    assert history.records == 1_000
    assert len(general) < 100
