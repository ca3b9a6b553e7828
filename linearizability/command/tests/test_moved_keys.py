"""Moving the keys of pairs while reading changes nothing that the command prints."""

import re
from random import Random

import pytest

from linearizability import formats
from linearizability.__main__ import main
from linearizability.formats.key_pairs import MovedHistory
from linearizability.formats.tests.random_records import random_text

SEEDS = range(100)

DURATION = re.compile(r'seconds": [\d.e-]+|[\d.]+ m?s\)')

OPTIONS = [[], ["--json"], ["--initial", "1"], ["--replies", "ack"], ["--model", "cas-register", "--partition", "0"]]


@pytest.mark.long
def test_output_is_the_same_as_with_the_recorded_values(tmp_path, monkeypatch, capsys):
    path = tmp_path / "history.jsonl"
    read_moving_keys = formats.read_moving_keys
    types = []

    def moving(*arguments):
        history = read_moving_keys(*arguments)
        types.append(type(history))
        return history

    def output(read, options):
        monkeypatch.setattr(formats, "read_moving_keys", read)
        code = main([str(path), "--explain", *options])
        return code, DURATION.sub("", "".join(capsys.readouterr()))

    for seed in SEEDS:
        rng = Random(seed)
        path.write_text(random_text(rng, key_field=False))
        options = rng.choice(OPTIONS)
        assert output(moving, options) == output(lambda *_: formats.read(path), options), seed
    assert types.count(MovedHistory) > len(SEEDS) / 3
