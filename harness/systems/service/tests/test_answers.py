"""What each answer of a client program and each HTTP response becomes in the history, for every workload.

An answer that is lost hides a violation, and one that is guessed invents one. So every form has exactly one meaning.
"""

import json
from itertools import product

import pytest

from telegraft.dev.sizes import sampled
from telegraft.harness.systems.reply_limits import MAX_REPLY_BYTES, TOO_DEEP, TOO_LARGE
from telegraft.harness.systems.service.tests.local_service import (
    PATIENCE_S,
    PROGRAM,
    Ending,
    LastWords,
    Reset,
    example_request,
    http_response,
    http_table,
    local_service,
)
from telegraft.harness.systems.system import NotDone, UnknownOutcome
from telegraft.harness.workloads.built_in_workloads import WORKLOADS

pytestmark = pytest.mark.long

FAILED, UNKNOWN, REFUSED = Ending

READS = ("read", "get", "dequeue")
QUESTIONS = ("cas", "healthy", "leader")

EMPTY = {"kv": "", "set": [], "eventual-set": [], "counter": 0, "eventual-counter": 0}
"""What a read that finds nothing means to a model. For all others, it is None."""

NUMBERS = [0, 1, -1, 7, 2**63 + 1]
DAMAGED = ["7x", "07", "7 8", "NaN", "[7", "é", 7.5, False, True, {}, {"value": 7}]
"""No workload writes these. They must reach the checker, which blames the store."""

LISTS = [[], [0], [8, 7], [7, 7], [7, None], [7, "7x"], list(range(2000))]
TEXTS = ["1-7", "1-07", "Ab é"]
STEPS = [[], [["r", "k", None]], [["r", "k", []]], [["append", "k", 7], ["r", "k", [8, 7, 7]]], None, "7"]
NOT_BOOLEANS = [None, 0, 1, "", "yes", [], [True], {"succeeded": False}]


def operations(model):
    return [*WORKLOADS[model].operations, "healthy", "leader"]


def uncertain(f):
    """Return the ending of a call whose outcome is unknown. A read that changes nothing has simply failed."""
    return FAILED if f in ("read", "get") else UNKNOWN


def meanings(model, f):
    """Return the values that a successful operation may be answered with, each with its meaning."""
    if f in QUESTIONS:
        return [(True, True), (False, False), *((value, REFUSED) for value in NOT_BOOLEANS)]
    if f == "txn":
        return [(steps, steps) for steps in STEPS]
    if f not in READS:
        return [(value, None) for value in (None, True, 7, "OK", [7], {"revision": 7})]

    nothing = [(value, EMPTY.get(model)) for value in (None, "")]
    if f == "get":
        return nothing + [(value, value) for value in (*TEXTS, 0, False, [])]
    unchanged = [(value, value) for value in (*NUMBERS, *DAMAGED, *LISTS)]
    as_text = [(json.dumps(value), value) for value in (*NUMBERS, [], [8, 7, 7])]
    return [*nothing, *unchanged, *as_text, (["8", 7, "7", "0"], [8, 7, 7, 0])]


def usual(model, f):
    """Return the value of an ordinary answer, and its meaning."""
    if f in QUESTIONS:
        return True, True
    if f == "txn":
        return STEPS[1], STEPS[1]
    return 7, 7 if f in READS else None


# --- client programs -------------------------------------------------------------------------------------------------

SPELLINGS = [
    '{"value":%s,"type":"ok"}\n',
    ' \t{"type": "ok", "value": %s} \r\n',
    '\n \r\n{"type": "ok", "value": %s}\n\n',
    '{"type": "ok", "value": %s, "error": null}\n',
    '{"type": "ok", "value": %s, "error": "a warning", "f": "other", "key": "other"}\n',
]

OTHER_TYPES = [
    "info",
    "unknown",
    "error",
    "timeout",
    "invoke",
    "OK",
    "okay",
    "Fail",
    "failed",
    "",
    None,
    True,
    0,
    ["ok"],
]

STRAY_LINES = [
    *(b"connected", b"ok", b"7", b"null", b"true", b'"type"', b'["type"]', b"{}", b'{"value": 7}', b'{"Type": "ok"}'),
    *(b"{'type': 'ok'}", b'{"type": "ok"', b'{"type": "ok"} {"type": "ok"}', b'log: {"type": "ok"}', b"\xff\xfe\xfd"),
]


def line(**fields):
    return json.dumps(fields, ensure_ascii=False).encode() + b"\n"


@pytest.mark.parametrize("model", WORKLOADS)
async def test_every_value_in_the_answer_of_a_program(tmp_path, model):
    async with local_service(tmp_path, model, PROGRAM) as service:
        for f in operations(model):
            for value, meaning in meanings(model, f):
                await service.expect(f, line(type="ok", value=value), meaning)
                if value is None:
                    await service.expect(f, line(type="ok"), meaning)


async def test_every_type_and_spelling_of_the_answer_of_a_program(tmp_path):
    model = "cas-register"  # which matters only for the value of a read
    async with local_service(tmp_path, model, PROGRAM) as service:
        for f in dict.fromkeys(f for other in WORKLOADS for f in operations(other)):
            value, meaning = usual(model, f)
            for spelling in SPELLINGS:
                await service.expect(f, (spelling % json.dumps(value)).encode(), meaning)

            for rest in [{}, {"value": value}, {"value": None}, {"error": "timeout"}, {"error": {"code": 7}}]:
                await service.expect(f, line(type="fail", **rest), FAILED)
                await service.expect(f, line(type="info", **rest), uncertain(f))
            for other in OTHER_TYPES:
                await service.expect(f, line(type=other, value=value, error="refused"), uncertain(f))

            for stray in STRAY_LINES:
                await service.expect(f, stray + b"\n" + line(type="ok", value=value), REFUSED)

            sent = set(service.nodes[1].requests)
            assert list(map(json.loads, sent)) == [example_request(f)._asdict()]
            service.nodes[1].requests.clear()


@pytest.mark.parametrize("f", ["read", "write"])
async def test_program_that_exits_leaves_the_outcome_unknown_and_is_not_asked_twice(tmp_path, f):
    async with local_service(tmp_path, "register", PROGRAM) as service:
        for last_words in [b"", b'{"type": "fail"', b'{"type": "ok", "value": 1']:
            await service.expect(f, LastWords(last_words), uncertain(f))
        await service.expect("read", line(type="ok", value=7), 7)
        assert len(service.nodes[1].requests) == 4


async def test_late_answer_of_a_program_is_unknown_and_is_not_taken_for_the_next(tmp_path, mock_clock):
    async with local_service(tmp_path, "register", PROGRAM) as service:
        for kind, bytes_in_time in product(["ok", "fail", "info"], [0, 5]):
            late = line(type=kind, value=7)

            def time_out(_, begun=late[:bytes_in_time]):
                mock_clock.jump(PATIENCE_S + 1)
                return begun

            await service.expect("read", line(type="ok", value=8), 8)
            service.nodes[1].answer = time_out
            assert await service.ending("write") == UNKNOWN
            await service.nodes[1].add(late[bytes_in_time:])
        await service.expect("read", line(type="ok", value=9), 9)


async def test_long_answer_of_a_program_is_whole_and_an_endless_one_fails_only_its_call(tmp_path):
    elements = list(range(40_000))
    async with local_service(tmp_path, "set", PROGRAM) as service:
        await service.expect("read", b" " * (MAX_REPLY_BYTES + 1), FAILED)
        assert service.system._reply_refusal == TOO_LARGE
        await service.expect("read", line(type="ok", value=elements), elements)


async def test_late_answer_beyond_the_limits_is_noted_although_no_call_gets_it(tmp_path, mock_clock):
    def time_out(_):
        mock_clock.jump(PATIENCE_S + 1)
        return b""

    async with local_service(tmp_path, "register", PROGRAM) as service:
        await service.expect("read", line(type="ok", value=8), 8)
        service.nodes[1].answer = time_out
        assert await service.ending("read") == FAILED
        await service.nodes[1].add(b"[" * 1_000_000 + b"\n")  # more levels than the stack holds
        mock_clock.rate = 1  # the client pauses before it connects again
        await service.expect("read", line(type="ok", value=9), 9)
        assert service.system._reply_refusal == TOO_DEEP


async def test_no_text_of_a_program_ends_the_run_or_keeps_its_control_characters(tmp_path):
    errors = {rb"cut \ud83d": r"cut \ud83d", b"cut \xf0\x9f": "cut \ufffd", b"\x1b[2J\tx\\ny": r"\x1b[2J x y"}
    async with local_service(tmp_path, "register", PROGRAM) as service:
        for sent, shown in errors.items():
            service.nodes[1].always(b'{"type": "fail", "error": "%b"}\n' % sent)
            done = await service.caller.call("read", {"key": "k"}, node=1, timeout_s=PATIENCE_S)
            assert done.value["detail"] == shown
        await service.expect(
            "read", rb'{"type": "ok", "value": {"\ud83d": ["\udc00"]}}' + b"\n", {r"\ud83d": [r"\udc00"]}
        )


# --- HTTP ------------------------------------------------------------------------------------------------------------

HTTP_MODELS = [model for model in WORKLOADS if model != "list-append"]

NOT_READS = {f: model for model in HTTP_MODELS for f in operations(model) if f not in READS}
"""Each with a model that has it. Their replies mean the same to all models."""

SUCCESSES = [200, 201, 202, 299]
OTHER_STATUSES = [300, 301, 302, 307, 308, 400, 401, 403, 404, 408, 409, 410, 412, 429, 500, 501, 502, 503, 504]

PATH = "items.1.value"
WITHOUT_FIELD = ["", "7", "null", "true", "<html>", "{}", '{"items": null}', '{"items": [7]}', '{"items": [7, {}]}']


def nested(value):
    return json.dumps({"value": 5, "items": [{"value": 6}, {"value": value}, {"value": 9}]})


def as_body(value):
    return value if isinstance(value, str) else json.dumps(value)


@pytest.mark.parametrize("model", HTTP_MODELS)
async def test_every_status(tmp_path, model):
    for f in [f for f in operations(model) if NOT_READS.get(f, model) == model]:
        value, meaning = usual(model, f)
        if f in READS:
            key, listed_meaning = "null", EMPTY.get(model)
        else:
            key, listed_meaning = "false", False if f in QUESTIONS else FAILED

        for statuses in [[], [202, 404, 503]]:
            async with local_service(tmp_path, model, http_table(f, **{key: statuses})) as service:
                for status in SUCCESSES + OTHER_STATUSES:
                    expected = meaning if status in SUCCESSES else uncertain(f)
                    response = http_response(status, as_body(value))
                    await service.expect(f, response, listed_meaning if status in statuses else expected)
                assert len(service.nodes[1].requests) == len(SUCCESSES + OTHER_STATUSES)


@pytest.mark.parametrize("model", HTTP_MODELS)
async def test_every_value_of_a_read_in_the_body_or_in_a_field(tmp_path, model):
    f = WORKLOADS[model].operations[0]
    async with local_service(tmp_path, model, http_table()) as service:
        for (value, meaning), ending in product(meanings(model, f), ["", "\r\n"]):
            await service.expect(f, http_response(200, as_body(value) + ending), meaning)

    async with local_service(tmp_path, model, http_table(f, reply=PATH)) as service:
        for value, meaning in meanings(model, f):
            await service.expect(f, http_response(200, nested(value)), meaning)
        for body in WITHOUT_FIELD:
            await service.expect(f, http_response(200, body), uncertain(f))


YES, NO, UNCLEAR = "yes", "no", "unclear"

BODIES = [
    # the settings, and what each body says
    ({}, {"true": YES, "false": NO, "": UNCLEAR, "OK": UNCLEAR, "1": UNCLEAR, '{"succeeded": false}': UNCLEAR}),
    ({"false": [412]}, {"true": YES, "false": NO, "": YES, "OK": YES, "0": YES, "null": YES}),
    ({"equals": "OK"}, {"OK": YES, "OK\n": YES, '"OK"': YES, "NOT OK": NO, "OKAY": NO, "ok": NO, "true": NO, "": NO}),
    ({"equals": 0}, {"0": YES, '"0"': YES, "1": NO, "true": NO, "": NO}),
    ({"equals": False, "false": [412]}, {"false": YES, "true": NO, "null": NO}),
    ({"equals": "", "reply": PATH}, {nested(""): YES, nested("no leader"): NO, nested(None): NO}),
    ({"equals": "7", "reply": PATH}, {nested(7): YES, nested("7"): YES, nested(77): NO, nested(True): NO}),
    ({"reply": PATH}, {nested(True): YES, nested("true"): YES, nested(False): NO, nested("false"): NO}),
    ({"reply": PATH, "false": [412]}, {nested(True): YES, nested(False): NO}),
]


@pytest.mark.parametrize("f", NOT_READS)
async def test_every_body_for_an_update_or_a_question(tmp_path, f):
    """Only a status can say that an update had no effect. Only `cas` and `leader` need more than a success."""
    if f in QUESTIONS:
        endings = {YES: True, NO: False, UNCLEAR: True if f == "healthy" else REFUSED}
    else:
        endings = {YES: None, NO: UNKNOWN, UNCLEAR: None}

    for settings, bodies in BODIES:
        async with local_service(tmp_path, NOT_READS[f], http_table(f, **settings)) as service:
            for body, says in bodies.items():
                await service.expect(f, http_response(200, body), endings[says])
                await service.expect(f, http_response(500, body), UNKNOWN)
            for body in WITHOUT_FIELD if "reply" in settings else []:
                await service.expect(f, http_response(200, body), UNKNOWN)

            if "reply" in settings and "equals" not in settings:
                for value, update in [(1, None), ("done", None), (0, UNKNOWN), ("0", UNKNOWN), (None, UNKNOWN)]:
                    await service.expect(f, http_response(200, nested(value)), REFUSED if f in QUESTIONS else update)


@pytest.mark.parametrize("model", HTTP_MODELS)
async def test_response_that_is_cut_off_leaves_the_outcome_unknown(tmp_path, model):
    for f in WORKLOADS[model].operations:
        value, meaning = usual(model, f)
        whole = http_response(200, as_body(value))
        unframed = b"HTTP/1.0 200 OK\r\n\r\n"
        async with local_service(tmp_path, model, http_table(f, **{} if f in READS else {"false": [412]})) as service:
            for part in [b"", whole[:12], whole[:-1], b"rubbish\r\n\r\n"]:
                await service.expect(f, LastWords(part), uncertain(f))
            await service.expect(f, LastWords(unframed + as_body(value).encode()), meaning)
            await service.expect(f, LastWords(unframed), uncertain(f) if f in (*READS, "cas") else None)
            await service.expect(f, Reset(), uncertain(f))
            assert len(service.nodes[1].requests) == 7


@pytest.mark.parametrize(("depth", "settings"), [(101, {}), (101, {"reply": "0"}), (5000, {}), (5000, {"reply": "0"})])
async def test_body_that_is_nested_too_deeply_fails_its_call_and_is_noted(tmp_path, depth, settings):
    async with local_service(tmp_path, "register", http_table("read", **settings)) as service:
        await service.expect("read", http_response(200, "[" * depth + "]" * depth), FAILED)
        assert service.system._reply_refusal == TOO_DEEP


async def test_response_to_a_question_beyond_the_limits_is_noted(tmp_path):
    async with local_service(tmp_path, "register", http_table()) as service:
        service.nodes[1].always(b"HTTP/1.1 200 OK\r\nContent-Length: 50000000\r\n\r\n")
        with pytest.raises(UnknownOutcome):
            await service.system.leader(service.sites)
        assert service.system._reply_refusal == TOO_LARGE


async def test_health_check_may_use_head(tmp_path):
    table = http_table().replace("POST /healthy", "HEAD /healthy")
    async with local_service(tmp_path, "register", table) as service:
        service.nodes[1].always(b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n")
        assert await service.system.is_healthy(service.sites)


async def test_request_has_each_variable_in_its_place(tmp_path):
    async with local_service(tmp_path, "kv", http_table()) as service:
        service.nodes[1].always(http_response(200, "true"))
        await service.caller.call("cas", {"key": "a/b", "value": ["", "$old &?"]}, node=1, timeout_s=PATIENCE_S)
        await service.caller.call("cas", {"key": "k", "value": [0, 8]}, node=1, timeout_s=PATIENCE_S)
        paths = [request.split()[:2] for request in service.nodes[1].requests]
        assert paths == [[b"POST", b"/cas/a%2Fb/%24old%20%26%3F/"], [b"POST", b"/cas/k/8/0"]]


# --- questions about the cluster -------------------------------------------------------------------------------------

STANCES = {
    "program": {True: line(type="ok", value=True), False: line(type="ok", value=False), None: line(type="info")},
    "http": {True: http_response(200, "true"), False: http_response(200, "false"), None: http_response(500)},
}
CLIENTS = {"program": PROGRAM, "http": http_table()}


@pytest.mark.parametrize("client", CLIENTS)
async def test_operations_go_where_faults_reach_them_and_questions_go_past_the_faults(tmp_path, client):
    async with local_service(tmp_path, "register", CLIENTS[client], nodes=2) as service:
        advertised, direct = service.nodes.values()
        service.sites[1].bind_host = service.sites[2].bind_host
        direct.always(STANCES[client][True])
        for _ in range(2):  # the second time, there are idle clients for both addresses
            await service.expect("write", STANCES[client][None], UNKNOWN)
            assert await service.system.leader({1: service.sites[1]}) == 1
        assert (len(advertised.requests), len(direct.requests)) == (2, 2)


@sampled("http")
@pytest.mark.parametrize("client", CLIENTS)
async def test_cluster_is_healthy_only_if_every_node_says_so(tmp_path, client):
    async with local_service(tmp_path, "register", CLIENTS[client], nodes=2) as service:
        for stances in product([False, None, True], repeat=2):
            for node, stance in zip(service.nodes.values(), stances, strict=True):
                node.always(STANCES[client][stance])
            if all(stances):
                assert await service.system.is_healthy(service.sites) is True
            else:
                with pytest.raises(NotDone, match="node2" if stances[0] else "node1") as refusal:
                    await service.system.is_healthy(service.sites)
                if request := service.system.description.http.get("healthy"):
                    assert request.request in str(refusal.value)


async def test_every_node_is_asked_although_the_first_is_unhealthy(tmp_path):
    async with local_service(tmp_path, "register", http_table(), nodes=2) as service:
        for node in service.nodes.values():
            node.always(http_response(503, "no table"))
        with pytest.raises(NotDone, match="node1"):
            await service.system.is_healthy(service.sites)
        assert [len(node.requests) for node in service.nodes.values()] == [1, 1]


async def test_a_failed_health_check_does_not_show_its_query_string(tmp_path):
    table = http_table().replace("POST /healthy", "POST /healthy?token=secret")
    async with local_service(tmp_path, "register", table) as service:
        service.nodes[1].always(http_response(503, "starting"))
        with pytest.raises(NotDone) as refusal:
            await service.system.is_healthy(service.sites)
    assert str(refusal.value) == "node1: POST /healthy: status 503 starting"


@pytest.mark.parametrize("client", CLIENTS)
async def test_leader_is_the_node_that_has_claimed_to_lead_for_the_shortest_time(tmp_path, client):
    steps = [
        ((False, False), None),
        ((False, True), 2),
        ((True, True), 1),
        ((True, True), 1),
        ((None, True), 2),
        ((True, False), 1),
        ((True, True), 2),
        ((False, False), None),
    ]
    async with local_service(tmp_path, "register", CLIENTS[client], nodes=2) as service:
        for stances, leader in steps:
            for node, stance in zip(service.nodes.values(), stances, strict=True):
                node.always(STANCES[client][stance])
            assert await service.system.leader(service.sites) == leader


@pytest.mark.parametrize(("missing", "expected"), [(404, 503), (503, None)])
async def test_server_error_in_null_is_noted_unless_a_missing_key_has_it(tmp_path, missing, expected):
    async with local_service(tmp_path, "register", http_table("read", null=[404, 503])) as service:
        await service.expect("read", http_response(missing), None)
        await service.expect("read", http_response(503), None)
    assert service.system.statuses.error_as_null == expected


@pytest.mark.parametrize(("status", "doubtful"), [(409, None), (503, 503)])
async def test_server_error_that_is_taken_for_a_refusal_is_noted(tmp_path, status, doubtful):
    async with local_service(tmp_path, "register", http_table("write", false=[409, 503])) as service:
        await service.expect("write", http_response(status), Ending.FAILED)
    assert service.system.statuses.error_as_refusal == doubtful


async def test_nodes_that_all_claim_to_lead_are_noted_until_one_denies_it(tmp_path):
    async with local_service(tmp_path, "register", http_table(), nodes=2) as service:
        for reply, expected in (("true", True), ("false", False), ("true", False)):
            service.nodes[1].always(http_response(200, "true"))
            service.nodes[2].always(http_response(200, reply))
            await service.system.leader(service.sites)
            assert service.system.do_all_nodes_lead == expected
