"""The shortcuts in parsing a body decide as pydantic and a full search for duplicate keys do."""

import json

import msgspec
import pytest
from pydantic import Field, ValidationError, model_validator

from telegraft.impl.api import schemas
from telegraft.impl.api.request_body import parse_body
from telegraft.impl.api.schemas.flat_decoders import flat_decoder
from telegraft.impl.http.parser import Head
from telegraft.impl.http.problems import Problem

HEAD = Head(b"PUT / HTTP/1.0")

PIECES = [
    *rb'0 a - .0 e1 " \ \\ \" "a" , : [ ] { } null true \ud800 \ud83d\ude00 \u0000 \u003a \x41'.split(),
    *rb'"text":"b", ,"text":"\u003A" "t\u0065xt":"b", "about":null, "read":1, "txn_id":"b",'.split(),
    *(b"", b" ", b"\n", b"\f", b"\0", b"\xff", b"\xc3\xa9", b"\xed\xa0\x80", b"x" * 3998, b"x" * 3999, b"9" * 19),
]


def unique(pairs):
    if len(dict(pairs)) < len(pairs):
        raise KeyError


def expected_fields(model, body):
    try:
        fields = dict(model.model_validate_json(body))
        json.loads(body, object_pairs_hook=unique)
    except ValidationError, KeyError:
        return None
    return fields


def parsed_fields(model, body):
    try:
        parsed = parse_body(HEAD, body, model)
    except Problem:
        return None
    return {name: getattr(parsed, name) for name in model.model_fields}


@pytest.mark.long
@pytest.mark.parametrize(
    ("model", "valid"),
    [
        (schemas.NewMessage, b'{"text":"a"}'),
        (schemas.NewMessage, b'{"text":"a:","kind":"reply","about":2}'),
        (schemas.NewMarker, b'{"read":3}'),
        (schemas.NewMessages, b'{"messages":[{"chat_id":"9","txn_id":"t","text":"a"}]}'),
    ],
)
def test_a_body_with_any_insertion_is_parsed_as_its_model_says(model, valid):
    bodies = [valid[:at] + piece + valid[at + cut :] for piece in PIECES for at in range(len(valid)) for cut in (0, 1)]
    accepted = 0
    for body in bodies:
        fields = expected_fields(model, body)
        assert parsed_fields(model, body) == fields, body
        accepted += fields is not None
    assert 10 < accepted < len(bodies) / 2


def test_messages_and_markers_are_decoded_without_pydantic():
    assert isinstance(parse_body(HEAD, b'{"text":"a"}', schemas.NewMessage), msgspec.Struct)
    assert isinstance(parse_body(HEAD, b'{"read":1}', schemas.NewMarker), msgspec.Struct)


def test_a_model_with_other_rules_gets_no_decoder():
    class Aliased(schemas.Body):
        number: int = Field(alias="n")

    class Checked(schemas.Body):
        number: int

        @model_validator(mode="after")
        def check(self):
            return self

    for model in (Aliased, Checked, schemas.NewUser, schemas.NewName, schemas.NewMessages):
        assert flat_decoder(model) is None
