"""Values stay data in a body and in headers, and a mistake in either names its line."""

import json
from urllib.parse import parse_qsl, unquote

import pytest

from telegraft.harness.systems.service.description import HttpOperation, read_description
from telegraft.harness.systems.service.http_request import FORM, JSON, TEXT
from telegraft.harness.systems.service.tests.local_service import http_response, http_table, local_service
from telegraft.impl.runtime.config import ConfigError

AWKWARD = 'a"\\ &b=<é>%20+\r\nX: $value'

FILE = """command = "true"
port = 80
[http]
healthy.request = "GET /"
read.request = "GET /$key"
write.request = "PUT /$key"
"""

BANK = FILE.replace("write.", "transfer.").replace("GET /$key", "GET /").replace("$key", "$from/$to/$amount")


def filled(**fields):
    return HttpOperation(request="PUT /", **fields).template.fill({"key": AWKWARD, "value": 7})


def described(folder, text):
    (folder / "app.toml").write_text(text)
    return read_description(folder / "app.toml")


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (' [$value, "$value", $key, "$key", "ü\\"-${key}"]', [7, "7", AWKWARD, AWKWARD, f'ü"-{AWKWARD}']),
        ('{"$set": {"$key": "${}value $$key 5$"}}', {"$set": {AWKWARD: "$value $key 5$"}}),
        ({"$key": ["$value", "n$value", True, 1.5]}, {AWKWARD: [7, "n7", True, 1.5]}),
    ],
)
def test_json_has_each_value_unchanged(body, expected):
    request = filled(body=body)
    assert json.loads(request.body) == expected
    assert request.headers == {"Content-Type": JSON}


def test_other_bodies_are_escaped_for_their_type():
    form = filled(body="k=$key&ü=$value\n")
    assert parse_qsl(form.body.decode("ascii")) == [("k", AWKWARD), ("ü", "7")]
    assert form.headers == {"Content-Type": FORM}

    assert filled(body="$key")[2:] == ({"Content-Type": TEXT}, AWKWARD.encode())
    assert json.loads(filled(body="$key", headers={"content-type": JSON}).body) == AWKWARD
    assert filled(body="<a>$key</a>", headers={"content-type": "text/xml"}).body.count(b"<") == 2


def test_a_value_cannot_add_a_header():
    value = filled(headers={"Key": "$key"}).headers["Key"]
    assert value.isprintable()
    assert unquote(value) == AWKWARD


async def test_headers_replace_the_defaults_in_any_case(tmp_path):
    table = http_table("write", body='["é"]') + '\nwrite.headers = { host = "shop", CONTENT-TYPE = "a/b" }'
    async with local_service(tmp_path, "register", table) as service:
        await service.expect("write", http_response(200), None)
        assert service.nodes[1].requests[0].splitlines()[1:] == [
            b"Host: shop",
            b"Content-Type: a/b",
            b"Content-Length: 6",
        ]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("body = '[$vlaue]'", "line 6: .* must use .key and .value"),
        ("body = '[$value, $old]'", "line 6: .* no other variable"),
        ("body = '{v: $value}'", "line 7: .* not valid JSON .* {v: 7}"),
        ("body = '[$value, NaN]'", "line 7: .*JSON has no NaN"),
        ("body = ['$value', 2020-01-01]", "line 7: .* no dates"),
        ("headers = { content-length = '$value' }", "line 7: .* remove content-length"),
        ("headers = { 'a b' = '$value' }", "line 7: .* not the name of a header"),
        ("headers = { a = '$value', A = '' }", "line 7: .* twice"),
        ('headers = { a = "$value\\n" }', "line 7: .* one line of ASCII"),
    ],
)
def test_a_mistake_names_its_line(tmp_path, line, message):
    with pytest.raises(ConfigError, match=message):
        described(tmp_path, f"{FILE}write.{line}")


def test_dollar_signs_in_a_body_and_escaped_ones_in_a_header_are_sent(tmp_path):
    lines = "write.headers = { Idempotency-Key = 'pa${}word' }\nwrite.body = { query = 'set(n: $n)', n = '$value' }"
    service, _ = described(tmp_path, FILE + lines)
    request = service.http["write"].template.fill({"key": "k", "value": 7})
    assert request.headers["Idempotency-Key"] == "pa$word"
    assert json.loads(request.body) == {"query": "set(n: $n)", "n": 7}


def test_the_read_of_a_bank_serves_no_other_model(tmp_path):
    service, _ = described(tmp_path, f'model = "bank-total"\n{BANK}add.request = "PUT /$key/$value"')
    assert service.missing_requests("counter") == ["read"]

    with pytest.raises(ConfigError, match=r'line 1: .* model = "bank-total"'):
        described(tmp_path, f'model = "bank"\n{BANK}')
    with pytest.raises(ConfigError, match="takes no `null`"):
        described(tmp_path, f'model = "bank-total"\n{BANK}read.null = [503]')
