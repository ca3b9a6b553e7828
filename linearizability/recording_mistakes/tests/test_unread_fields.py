"""Every field of a record is read, or a message names it."""

import json
import random
import re

import pytest

from linearizability import Model, Verdict, check, formats, models
from linearizability.command import Arguments, run
from linearizability.online.follow import StopReason, follow
from linearizability.report import write_report
from telegraft.dev.sizes import sized

END_OF_RUN = {"process": "cluster", "type": "info", "f": "end-of-run"}


def calls(*rows):
    """Return the records of sequential calls, each by its own process, from (f, argument, reply[, other fields])."""
    records = []
    for process, (f, argument, reply, *fields) in enumerate(rows):
        common = {"process": process, "f": f, **dict(*fields)}
        records += [common | {"type": "invoke", "value": argument}, common | {"type": "ok", "value": reply}]
    return records


def last_call_first(records):
    """Add times, and reorder the lines so that only the times show the order of the calls."""
    timed = [record | {"time": 100 + 7 * number} for number, record in enumerate(records)]
    return timed[-2:] + timed[:-2]


def renamed(records, old, new):
    return [{new if name == old else name: content for name, content in record.items()} for record in records]


def edn(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f":{name} {edn(content)}" for name, content in value.items()) + "}"
    if isinstance(value, list):
        return f"[{' '.join(map(edn, value))}]"
    return "nil" if value is None else json.dumps(value)


@pytest.fixture
def checked(tmp_path, capsys):
    """Run the command on records. Return the verdict or "refused", and the error, warnings and notes."""

    def checked(records, encode=json.dumps, **options):
        path = tmp_path / "history"
        path.write_text("".join(encode(record) + "\n" for record in records))
        run(Arguments(path, as_json=True, **options))
        result = json.loads(capsys.readouterr().out)
        messages = [result.get("error", ""), *result.get("warnings", ()), *result.get("notes", ())]
        return result.get("verdict", "refused"), " ".join(messages).replace(str(path), "").strip()

    return checked


X = {"key": "x"}
Y = {"key": "y"}


def two_keys(seen, write="write", read="read"):
    """Reading "new" is right, and reading "old" is stale. Without the keys it is the other way round."""
    return calls((write, "old", None, X), (write, "new", None, X), (write, "old", None, Y), (read, None, seen, X))


@pytest.mark.parametrize(("seen", "verdict"), [("new", "valid"), ("old", "invalid")])
@pytest.mark.parametrize("encode", [json.dumps, edn])
@pytest.mark.parametrize(
    "options",
    [{}, {"model": "register"}, {"model": "cas-register", "partition": "key"}, {"model": "register", "initial": "0"}],
)
def test_key_beside_the_value_names_the_object(checked, seen, verdict, encode, options):
    assert checked(two_keys(seen), encode, **options)[0] == verdict


@pytest.mark.parametrize(("seen", "verdict"), [("new", "valid"), ("old", "invalid")])
@pytest.mark.parametrize("model", ["kv", "kv-whole", "map"])
def test_key_value_stores_use_the_key_without_a_warning(checked, seen, verdict, model):
    assert checked(two_keys(seen, "put", "get"), model=model) == (verdict, "")


@pytest.mark.parametrize(("seen", "verdict"), [("new", "valid"), ("old", "invalid")])
def test_following_uses_the_key(checked, seen, verdict):
    assert checked([*two_keys(seen), END_OF_RUN], model="register", follow=True)[0] == verdict


def test_python_api_and_its_report_use_the_key(checked, tmp_path):
    checked(two_keys("old"))
    history = formats.read(tmp_path / "history")
    model = models.find("register")
    result = check(model, history.operations)
    assert result.verdict is Verdict.INVALID

    write_report(tmp_path / "report.html", model, history, result)
    assert re.search(r"key(&quot;|\"): (&quot;|\")x", (tmp_path / "report.html").read_text())


def test_partition_takes_any_field_of_the_record(checked):
    records = renamed(two_keys("old"), "key", "row")
    assert "'row' was not read" in checked(records, model="register")[1]
    assert checked(records, model="register", partition="row") == ("invalid", "")


@pytest.mark.parametrize("follow", [False, True])
def test_key_that_repeats_the_value_changes_nothing(checked, follow):
    records = calls(("put", ["x", "1"], None, X), ("put", ["y", "2"], None, Y), ("get", "x", "1", X))
    assert checked([*records, END_OF_RUN], model="kv", follow=follow) == ("valid", "")

    records = calls(("write", ["x", 1], None, X), ("write", ["y", 2], None, Y), ("read", ["x", None], ["x", 1], X))
    assert checked([*records, END_OF_RUN], model="register", partition="0", follow=follow) == ("valid", "")


@pytest.mark.parametrize("options", [{}, {"model": "register"}])
@pytest.mark.parametrize("seen", [None, 1])
def test_keys_that_may_be_request_ids_give_no_verdict_that_depends_on_them(checked, seen, options):
    verdict, messages = checked(calls(("write", 1, 1, X), ("write", 1, 1, X), ("read", None, seen, Y)), **options)
    assert verdict == "refused"
    assert "--partition key" in messages


@pytest.mark.parametrize(
    ("model", "records", "verdict"),
    [
        ("counter", calls(("add", 1, 1, X), ("add", 1, 1, Y), ("read", None, 2)), "valid"),
        ("map", calls(("put", ["a", 1], None, X), ("get", "a", None, Y)), "invalid"),
        ("register", calls(("write", 1, 1, X), ("read", None, 2, Y)), "invalid"),
        ("", calls(("write", [1, 1], None, X), ("write", [2, 2], None, Y), ("read", [1, None], [1, 1], Y)), "valid"),
    ],
)
def test_keys_that_name_no_object_are_ignored_with_a_warning(checked, model, records, verdict):
    actual, messages = checked(records, model=model)
    assert actual == verdict
    assert "'key' was not read" in messages


@pytest.mark.parametrize(
    ("records", "end"),
    [
        (two_keys("old"), StopReason.VIOLATION),
        (two_keys("new"), StopReason.INTERRUPT),
        (calls(("write", 1, 1, X), ("write", 2, 2, Y), ("read", None, 1)), StopReason.VIOLATION),
        (calls(("write", 1, 1, X), ("write", 2, 2, Y), ("read", None, 2)), StopReason.INTERRUPT),
    ],
)
def test_following_stops_exactly_at_a_violation_among_keys(checked, tmp_path, records, end):
    def interrupt(seconds):
        raise KeyboardInterrupt

    checked(records)
    _, result, actual = follow(models.find("register"), tmp_path / "history", sleep=interrupt)
    assert actual is end
    assert (result.verdict is Verdict.INVALID) == (end is StopReason.VIOLATION)


@pytest.mark.parametrize("changed", [{"key": "z"}, None])
def test_inconsistent_keys_are_refused(checked, changed):
    records = two_keys("new")
    records += [records[-2], records[-1] | changed] if changed else calls(("read", None, "new"))
    verdict, messages = checked(records, model="register")
    assert verdict == "refused"
    assert "'key'" in messages


def test_own_model_applies_to_each_key_unless_it_reads_them(checked, tmp_path):
    class Last(Model):
        def init(self):
            return None

        def step(self, state, input, output):
            return [input[1]] if input[0] == "write" else [state] * (state == output)

    checked(two_keys("old"))
    operations = formats.read(tmp_path / "history").operations
    assert check(Last(), operations).verdict == "invalid"

    Last.reads_fields = ("key",)
    assert check(Last(), operations).verdict == "valid"


MISSED_WRITE = last_call_first(calls(("write", 1, 1), ("read", None, None)))


@pytest.mark.parametrize("options", [{}, {"model": "register", "follow": True}])
@pytest.mark.parametrize(("old", "new"), [("value", "val"), ("f", "op"), ("type", "kind"), ("process", "client")])
def test_renamed_field_is_refused_with_both_names(checked, old, new, options):
    verdict, messages = checked([*renamed(MISSED_WRITE, old, new), END_OF_RUN], **options)
    assert verdict == "refused"
    assert f"no '{old}', but the unknown field '{new}'" in messages


@pytest.mark.parametrize("options", [{}, {"model": "register", "follow": True}])
def test_a_clock_that_would_change_the_verdict_is_refused(checked, options):
    records = calls(("write", 1, 1), ("read", None, 1))
    records = [record | {"client_ms": n - 40 * record["process"]} for n, record in enumerate(records)]
    verdict, messages = checked([*records, END_OF_RUN], **options)
    assert verdict == "refused"
    assert "invalid if the times are those in 'client_ms'" in messages
    assert "record it as 'time'" in messages


@pytest.mark.parametrize("options", [{}, {"model": "register"}, {"model": "register", "follow": True}])
@pytest.mark.parametrize(("seen", "verdict"), [(1, "valid"), (2, "invalid")])
def test_ten_keys_that_all_differ_identify_requests(checked, options, seen, verdict):
    records = calls(("write", 1, 1, X), ("write", 1, 1, X), *(("read", None, seen, {"key": n}) for n in range(9)))
    records[1]["type"] = "info"  # the second write is a retry
    actual, messages = checked([*records, END_OF_RUN], **options)
    assert actual == verdict
    assert "'key' was not read" in messages
    assert checked([*records[:-2], END_OF_RUN], **options)[0] == ("refused" if seen == 1 else "invalid")


def test_keys_that_all_differ_give_no_violation_that_depends_on_them(checked):
    verdict, messages = checked(calls(("write", 1, 1, X), *(("read", None, None, {"key": n}) for n in range(9))))
    assert verdict == "refused"
    assert "valid if 'key' names an object" in messages


def test_clock_in_two_fields_is_found(checked):
    records = [renamed([each], "time", "start" if each["type"] == "invoke" else "end")[0] for each in MISSED_WRITE]
    assert "invalid if the times are those in 'start' and 'end'" in checked(records)[1]


def test_reply_beside_a_null_value_is_refused(checked):
    records = calls(("read", None, None), ("write", 1, 1))
    records[1]["result"] = 5
    assert "no 'value', but the unknown field 'result'" in checked(records)[1]


def test_key_recorded_as_node_gets_a_warning(checked):
    records = renamed(two_keys("old"), "key", "node")
    assert "'node' was not read" in checked(records)[1]
    assert checked(records, partition="node")[0] == "invalid"


def test_error_of_a_model_names_the_unread_fields(checked):
    verdict, messages = checked(calls(("cas", 2, 2, {"expected": 1})))
    assert verdict == "refused"
    assert "'expected' was not read" in messages


def test_doubtful_keys_do_not_rule_out_a_candidate(checked):
    verdict, messages = checked(calls(("acquire", None, None, X), ("acquire", None, None, Y)))
    assert verdict == "refused"
    assert "--model" not in messages


def test_clock_that_agrees_with_the_lines_only_warns(checked):
    records = [record | {"at": n} for n, record in enumerate(calls(("write", 1, 1), ("read", None, 1)))]
    verdict, messages = checked(records, model="register")
    assert verdict == "valid"
    assert "'at'" in messages
    assert "'time'" in messages


def test_omitted_nulls_beside_an_unknown_field_keep_the_verdict(checked):
    records = [{name: field for name, field in record.items() if field is not None} for record in MISSED_WRITE]
    assert checked([record | {"thread": record["process"]} for record in records], model="register")[0] == "invalid"


def test_annotations_need_no_warning_but_an_error_in_an_ok_record_does(checked):
    records = last_call_first(calls(("write", 1, 1, {"was": 7, "utc": "noon"}), ("write", 2, 2), ("read", None, 1)))
    records[-1] |= {"type": "fail", "error": "busy"}
    assert checked(records, model="register") == ("valid", "")

    records[-3] |= {"error": "busy"}
    assert "'error' was not read" in checked(records, model="register")[1]


def test_other_field_inside_a_key_value_request_is_named(checked):
    records = calls(("put", X | {"value": 1, "table": "a"}, None), ("get", X | {"table": "b"}, 1))
    assert "'table' was not read" in checked(records, model="map")[1]


FINAL = {"final?": True}
APPEND = [["append", "x", 1]]

INVALID = [
    ("register", MISSED_WRITE),
    ("register", calls(("write", 1, 1), ("write", 2, 2), ("read", None, 1))),
    ("register", calls(("read", None, 5), ("write", 1, None))),
    ("cas-register", two_keys("old")),
    ("map", last_call_first(two_keys(None, "put", "get"))),
    ("map", calls(("put", X | {"value": 1}, None), ("get", X, None))),
    ("kv", calls(("put", ["x", "1"], None), ("get", "x", ""))),
    ("set", calls(("add", 1, 1, X), ("read", None, [1], X), ("read", None, [1], Y))),
    ("counter", last_call_first(calls(("add", 2, 2), ("read", None, 0)))),
    ("queue", calls(("enqueue", 1, 1), ("enqueue", 2, 2), ("dequeue", None, 2))),
    ("mutex", calls(("acquire", None, None, X), ("release", None, None, Y), ("acquire", None, None, Y))),
    ("eventual-counter", calls(("add", 1, 1), ("read", None, 0, FINAL), ("read", None, 1))),
    ("list-append", calls(("txn", APPEND, APPEND), ("txn", [["r", "x", None]], [["r", "x", [1, 1]]]))),
]


def mutate(records, rng):
    """Rename, move or add a field, in all records or in some. Return the field's name afterwards."""
    field = rng.choice(sorted({name for record in records for name in record}))
    new = rng.choice([field.upper(), field + "_", ":" + field, "data", "result", "ts", "id", "meta"])
    chosen = rng.choice([records, records, records[::2], records[1::2], records[-2:], [rng.choice(records)]])
    having = [record for record in chosen if field in record]
    match rng.choice(["rename", "nest", "leave null", "to other record", "add"]):
        case "rename":
            for record in having:
                record[new] = record.pop(field)
        case "nest":
            for record in having:
                record[new] = {field: record.pop(field)}
        case "leave null":
            for record in having:
                record |= {new: record[field], field: None}
        case "to other record":  # without overwriting a value, which would give another history
            first = rng.randrange(2)
            for source, target in zip(records[first::2], records[1 - first :: 2], strict=True):
                if source.get(field) is not None and (field != "value" or target[field] in (None, source[field])):
                    target[field] = source.pop(field)
            return field
        case "add":
            new = rng.choice([new, "key"])
            for record in chosen:
                record.setdefault(new, record["process"] % 3)
    return new


@pytest.mark.long
@pytest.mark.parametrize("number", range(len(INVALID)))
def test_no_change_of_fields_makes_a_history_valid_without_naming_the_field(checked, number):
    model, original = INVALID[number]
    assert checked(original, model=model)[0] == "invalid"

    rng = random.Random(number)
    for _ in range(sized(60, 150)):
        records = [dict(record) for record in original]
        field = mutate(records, rng)
        verdict, messages = checked(records, rng.choice([json.dumps, edn]), model=rng.choice([model, ""]))
        assert verdict != "valid" or f"'{field}'" in messages or f"--partition {field}" in messages, records


def test_reply_that_may_lack_its_key_is_refused(checked):
    records = calls(*[("add", [0, n], None) for n in range(3)], ("read", [0, None], [0, 1, 2]))
    verdict, messages = checked(records, model="set", partition="0")
    assert verdict == "refused"
    assert "taken for the key" in messages
