"""A payload without visible text posts no value that the name of a credential labels, and all of its other text."""

import json

import pytest

from impl.api.tests.test_webhook_content import post

# In these, each HIDDEN must be withheld and each "kept" must be posted.
OBJECTS = [
    {"key": "DEPLOY_TOKEN", "value": "HIDDEN", "scope": "kept"},
    {"value": "HIDDEN", "Name": "Database password", "description": "kept"},
    {"ParameterKey": "DbPassword", "ParameterValue": "HIDDEN", "ResolvedValue": "HIDDEN"},
    {"secret_name": "API_KEY", "id": "kept", "values": ["HIDDEN", "HIDDEN"]},
    {"key": "http.authorization", "value": {"stringValue": "HIDDEN"}},
    {"field": "password", "old": "HIDDEN", "new_value": "HIDDEN", "reply_to": "kept"},
    {"field": {"ref": "password", "id": "kept"}, "answer": "HIDDEN"},
    {"name": "db-secret", "spec": {"value": "HIDDEN", "owner": "kept"}},
    {"name": "kept", "type": "password", "value": "HIDDEN", "value_type": "kept"},
    {"name1": "region", "value1": "kept", "name2": "TOKEN", "value2": "HIDDEN"},
    {"header_name": "Cookie", "header_value": "HIDDEN", "name": "region", "value": "kept"},
    {"columns": ["user", "password"], "rows": [["kept", "HIDDEN"], ["kept", "HIDDEN"]]},
    {"fieldname": "password", "fieldvalue": "HIDDEN", "label": "API token", "answer": "HIDDEN"},
    {"names": ["TOKEN", "region"], "values": ["HIDDEN", "kept"]},
    {"facts": [{"name": "API key", "value": "HIDDEN"}, {"name": "Host", "value": "kept"}]},
    {"fields": [{"key": "password", "value": "HIDDEN"}, {"key": "Host", "value": "kept"}]},
    {"env[API_KEY]": "HIDDEN", "token_value": "HIDDEN", "env[HOST]": "kept"},
    {"fields": {"name": "password", "value": "HIDDEN"}},
    {"items": [{"question": "Your password?", "answer": "HIDDEN"}, {"label": "Password *", "input": "HIDDEN"}]},
    {"name": "API token", "data": "HIDDEN", "owner": "kept"},
    {"Name": "/prod/db/password", "Value": "HIDDEN"},
    {"rule": "AWS access key", "value": "HIDDEN-1", "file": "kept"},
    {"service_variable": "DB_PASSWORD", "value": "HIDDEN"},
    {"name": "DB_PASSWORD", "content": "HIDDEN", "owner": "kept"},
    {"Key": "tls.key", "Content": "-----BEGIN PRIVATE KEY-----\nHIDDEN", "owner": "kept"},
    {"secret_name": "PASSPHRASE", "body": "HIDDEN is too long", "owner": "kept"},
    {"name": "db_password", "text": "HIDDEN-1", "owner": "kept"},
    {"attachments": [{"name": "DB_PASSWORD", "content": "HIDDEN"}], "owner": "kept"},
    {"user": "kept", "pass": "HIDDEN-1"},
]
LISTS = [
    [["X-Api-Key", "HIDDEN"], ["Accept", "kept"], ["Cookie", ["HIDDEN"]]],
    {"rawHeaders": ["Host", "kept", "Authorization", "HIDDEN", "Accept", "kept"]},
    {"a": ["DB_PASSWORD", "HIDDEN"], "b": ["password", "HIDDEN-1"]},
    ["deploy", "--token", "HIDDEN", "kept", "--ask-password", "--kept"],
    ["API_KEY=HIDDEN", "PASSPHRASE=HIDDEN HIDDEN", "HOST=kept"],
]
STRINGS = [
    "API_KEY=HIDDEN HOST=kept PASSWORD='HIDDEN HIDDEN' kept",
    "Server=kept;Password=HIDDEN;Database=kept",
    "https://ci.test/?api_key=HIDDEN&job=kept",
    "Host: kept\nCookie: a=HIDDEN; b=HIDDEN\nAPI key: HIDDEN\nkept",
    "curl -H 'X-Auth-Token: HIDDEN' --password HIDDEN kept",
    "kept with password: HIDDEN-1 kept, DB_PASSWORD: HIDDEN",
    "{'name': 'TOKEN', 'value': 'HIDDEN', 'secret': 'HIDDEN', 'scope': 'kept'}",
    "- name: DB_PASSWORD\n  value: HIDDEN\n- name: HOST\n  value: kept",
    "private_key: -----BEGIN KEY-----\nHIDDEN\n-----END KEY-----\nkept",
    "<user>kept</user><password>HIDDEN HIDDEN</password> kept",
    "DB_PASSWORD: HIDDEN is long\nX-Token: Bearer HIDDEN-1\nkept",
    json.dumps([{"value": "HIDDEN", "key": "TOKEN"}, {"value": "kept", "key": "HOST"}]),
]
INNOCENT = [
    {"name": "auth_method", "value": "password", "note": "kept"},
    {"name": "DEPLOY_TOKEN", "status": "kept", "value": ""},
    {"result": "pass", "value": "kept", "pass": "kept"},
    {"name": "tokens_left", "value": "kept"},
    {"type": "user.reset_password", "data": {"user": "kept"}},
    {"name": "reset_password", "data": {"user": "kept"}},
    {"metric": "expired_token", "value": "kept"},
    {"title": "Ann has changed her own password", "value": "kept"},
    {"changed": ["password", "kept"], "tags": ["secret", "kept-2"], "missing": ["TOKEN", "S3_BUCKET", "kept"]},
    {"ref": "refs/heads/fix-token", "before": "kept", "after": "kept"},
    {"AlarmName": "api-invalid-token", "NewStateValue": "kept_state", "OldStateValue": "kept"},
    {"rule": "Leaked credentials", "value": "kept"},
    {"url": "https://api.test/oauth/token", "value": "kept"},
    {"urls": ["https://api.test/token", "https://kept.test"], "failed": ["tests/a.py::test_token", "tests/kept.py"]},
    "ExpiredToken: The token is kept\nsecrets: Add a kept backend\nauth-token: refresh the kept one",
    "PWD=/home/kept ; USER=kept ; pass <token> to be kept",
    "Password: must be kept long",
    "Invalid token: kept, and the password kept; if token == kept",
]
OTHER_BODIES = [
    "job=kept&env[0][key]=TOKEN&env[0][value]=HIDDEN&env[1][key]=HOST&env[1][value]=kept",
    "name=A&value=kept&name=TOKEN&value=HIDDEN&name=B&value=kept2&name=A&value=kept2x",
    "name=TOKEN&value=HIDDEN&name=A&value=kept",
    "name=TOKEN&content=HIDDEN&name=A&content=kept",
    "name=A&value=kept&name=TOKEN&value=HIDDEN",
    '<?xml version="1.0"?><a><p value="HIDDEN" name="TOKEN"/><p name="HOST" value="kept"/></a>',
    '<?xml version="1.0"?><a><p name="TOKEN">HIDDEN</p><p name="HOST">kept</p></a>',
    '<?xml version="1.0"?><a><key>TOKEN</key><string>HIDDEN</string><key>HOST</key><string>kept</string></a>',
    '<?xml version="1.0"?><a><password><plain>HIDDEN</plain></password><host>kept</host></a>',
]


async def assert_only_secrets_withheld(body):
    answer, texts = await post(body)
    assert answer.status == 200
    assert "HIDDEN" not in "".join(texts)
    assert "".join(texts).count("kept") == body.count("kept")


@pytest.mark.parametrize("value", [*OBJECTS, *LISTS, *STRINGS, *INNOCENT])
async def test_labeled_value_at_any_depth_is_withheld_and_other_text_is_kept(value):
    await assert_only_secrets_withheld(json.dumps({"status": "kept", "job": [{"details": value}]}))


@pytest.mark.parametrize("payload", OBJECTS)
async def test_labeled_value_at_the_top_is_withheld(payload):
    await assert_only_secrets_withheld(json.dumps(payload))


@pytest.mark.parametrize("body", OTHER_BODIES)
async def test_labeled_value_in_a_form_or_in_xml_is_withheld(body):
    await assert_only_secrets_withheld(body)


async def test_name_of_a_withheld_value_is_posted():
    _, texts = await post(json.dumps({"variables": [{"key": "TOKEN", "value": 123456, "masked": True}]}))
    assert texts == ["variables:\n  key: TOKEN\n  value: [redacted]\n  masked: True"]


async def test_measurement_of_an_alert_about_tokens_is_posted():
    _, texts = await post('{"alertname": "ExpiredToken", "value": 1234.5678}')
    assert texts == ["alertname: ExpiredToken\nvalue: 1234.5678"]


@pytest.mark.parametrize(
    "payload",
    [
        {"text": "API_KEY=kept", "fields": [{"name": "Token", "value": "kept"}]},
        {"fields": [{"title": "Token", "value": "kept"}]},
        {"attachments": [{"fields": [{"title": "env", "value": [{"key": "TOKEN", "value": "HIDDEN"}, "kept"]}]}]},
        {"Sections": [{"ActivityText": "Token: kept", "Facts": [{"Name": "Password", "Value": "kept"}]}]},
    ],
)
async def test_visible_text_is_posted_whatever_labels_it(payload):
    await assert_only_secrets_withheld(json.dumps(payload))


def with_name(name, value):
    return json.dumps({"a": {"name": name, "value": value}, "b": {name: value}, "c": f"run {name}={value}"})


@pytest.mark.parametrize(
    "name", ["DB_PASS", "GRAFANA_PASS", "smtpPass", "ADMIN_PW", "GH_PAT", "SECRET_KEY_BASE", "APP_KEY", "API_KEY_PROD"]
)
async def test_common_name_of_a_credential_labels_its_value(name):
    await assert_only_secrets_withheld(with_name(name, "HIDDEN"))


@pytest.mark.parametrize(
    "name", ["pass", "PASS", "bypass", "CACHE_BYPASS", "passed", "TESTS_PASS", "first_pass", "CACHE_KEY", "LOG_PATH"]
)
async def test_similar_name_labels_nothing(name):
    await assert_only_secrets_withheld(with_name(name, "kept"))


@pytest.mark.parametrize(
    "payload",
    [
        {"name": "deploy", "content": "v1.2.3"},
        {"thread_name": "", "channel_name": "top-secret", "username": "token", "content": "v1.2.3"},
        {"name": "DB_PASSWORD", "value": "HIDDEN", "content": "Rotated"},
        {"name": "reset_password", "content": "Ann has a new one"},
        {"name": "Reset password", "content": "Done"},
        {"name": "DB_PASSWORD", "text": "expires soon"},
    ],
)
async def test_message_beside_a_name_that_does_not_label_it_is_posted_alone(payload):
    _, texts = await post(json.dumps(payload))
    assert texts == [payload.get("content") or payload["text"]]
