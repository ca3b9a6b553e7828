"""Moving the keys of pairs while reading keeps verdicts, errors and explanations.

Only a request that is quoted instead of described, which is rare, appears without its key.
"""

import gzip
import json
import os
import re
from random import Random

import pytest

from linearizability import formats
from linearizability.__main__ import main
from linearizability.formats import files, jsonl
from linearizability.formats.tests.random_records import random_text
from linearizability.key_places import MovedHistory

SEEDS = range(100)

DURATION = re.compile(r'seconds": [\d.e-]+|[\d.]+ m?s[).]')

OPTIONS = [[], ["--json"], ["--initial", "1"], ["--replies", "ack"], ["--model", "cas-register", "--partition", "0"]]


@pytest.mark.long
def test_output_is_the_same_as_with_the_recorded_values(tmp_path, monkeypatch, capsys):
    path = tmp_path / "history.jsonl"
    read_moving_keys = formats._read_moving_keys
    types = []

    def moving(*arguments):
        history = read_moving_keys(*arguments)
        types.append(type(history))
        return history

    def output(read, options):
        monkeypatch.setattr(formats, "_read_moving_keys", read)
        code = main([str(path), "--explain", *options])
        return code, DURATION.sub("", "".join(capsys.readouterr()))

    for seed in SEEDS:
        rng = Random(seed)
        path.write_text(random_text(rng, key_field=False))
        options = rng.choice(OPTIONS)
        assert output(moving, options) == output(lambda *_: formats.read(path), options), seed
    assert types.count(MovedHistory) > len(SEEDS) / 3


def check_calls(path, *calls):
    with path.open("w") as file:
        for f, request, reply in calls:
            print(json.dumps({"process": 0, "type": "invoke", "f": f, "value": request}), file=file)
            print(json.dumps({"process": 0, "type": "ok", "f": f, "value": reply}), file=file)
    return main([str(path)])


@pytest.mark.parametrize("reply", [5, "five", [2, 5], [True, 5]])
def test_a_reply_without_the_key_of_its_request_is_rejected(tmp_path, reply):
    assert check_calls(tmp_path / "history.jsonl", ("write", [1, 5], None), ("read", [1, None], reply)) == 2


def test_whole_numbers_with_a_point_are_recognized_as_keys(tmp_path):
    writes = [("write", [1.0, 5], None), ("write", [2.0, 6], None)]
    assert check_calls(tmp_path / "history.jsonl", *writes, ("read", [1.0, None], [1.0, 5])) == 0


@pytest.mark.parametrize("encode", [bytes, gzip.compress])
@pytest.mark.parametrize(("reply", "code"), [([1.0, 5], 0), ([1.0, 4], 1), ([2, 5], 2), (5, 2)])
def test_a_pipe_with_a_late_unusual_reply_is_checked_as_recorded(tmp_path, monkeypatch, encode, reply, code):
    monkeypatch.setattr(files, "BATCH_BYTES", 600)
    monkeypatch.setattr(jsonl, "LONG_FILE_BYTES", 0)
    path = tmp_path / "history.jsonl"
    usual = [("write", [1, 5], None), ("write", [2, 4], None), ("read", [1, None], [1, 5])]
    assert check_calls(path, *usual * 6, ("read", [1, None], reply), *usual) == code

    reading, writing = os.pipe()
    with open(writing, "wb") as pipe:
        pipe.write(encode(path.read_bytes()))
    with open(reading, "rb"):
        assert main([f"/dev/fd/{reading}"]) == code
