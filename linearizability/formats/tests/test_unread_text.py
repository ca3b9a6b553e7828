"""Jepsen's logs and Porcupine's histories lose no line and no column in silence."""

import pytest

from linearizability import HistoryError, check, formats
from linearizability.models import find

EARLY = "INFO  jepsen.util - "
OWN_LOGGER = "10:00:01 INFO [w] my.test: "


@pytest.fixture
def read(tmp_path):
    def read_lines(*lines, prefix=""):
        file = tmp_path / "history"
        file.write_text("".join(f"{prefix}{line}\n" for line in lines))
        return formats.read(file)

    return read_lines


@pytest.mark.parametrize("prefix", ["", EARLY, OWN_LOGGER])
@pytest.mark.parametrize(
    "damaged",
    [
        "0",
        "0\t:o",
        "0 :ok :read",
        "0 :okay :read 1",
        "0 ok :read 1",
        '0 :ok "read" 1',
        "c0 :ok :read 1",
        "0\t:ok\t:read\t1 [2",
        "0\t:ok\t:read\t12\t:invoke\t:read\tnil",
        "0\t:fail\t:read\tnil\t:timeout2\t:invoke\t:read\tnil",
        "0 :ok :read 1 2 :invoke :read nil",
        ":nemesis\t:info\t:start\tnilINFO jepsen.util: 0\t:ok\t:read\t1",
        "0\t:ok\tINFO jepsen.util: 2\t:invoke\t:read\tnil",
    ],
)
def test_a_damaged_operation_in_a_log_is_rejected(prefix, damaged, read):
    with pytest.raises(HistoryError, match="line 2"):
        read("0 :invoke :read nil", damaged, prefix=prefix)


def test_a_damaged_first_operation_of_any_logger_is_rejected(read):
    with pytest.raises(HistoryError, match="line 1: not an operation"):
        read("1 :invoke :write", "0 :invoke :read nil", prefix=OWN_LOGGER)


def test_other_messages_of_the_same_logger_are_skipped(read):
    assert read("0 :invoke :read nil", "3 nodes are up", "n1 :ok", prefix=OWN_LOGGER).records == 1


@pytest.mark.parametrize(
    ("prefix", "completion", "field"),
    [
        ("", "0\t:ok\t:cas\t[nil 2]\t:timeout", "error"),
        (OWN_LOGGER, "0 :ok :cas [nil 2] :key 7", "error"),
        (EARLY, "0\t:fail\t:cas\t[nil 2]\t:refused", "error"),
        (EARLY, "0\t:fail\t:cas\t:timed-out", "error"),
        ("key7\t", "0\t:ok\t:cas\t[nil 2]", "prefix"),
    ],
)
def test_an_extra_column_of_a_log_is_named_in_a_warning(prefix, completion, field, read):
    history = read("0\t:invoke\t:cas\t[nil 2]", completion, prefix=prefix)
    initial = 1 if ":fail" in completion else None  # which makes the history valid
    assert field in " ".join(check(find("cas-register"), history.operations, initial=initial).warnings)


def call(f, request, reply, kind="ok", more=""):
    record = '{{:process 0, :type :{}, :f :{}, :key "k", :value {}{}}}'.format
    return record("invoke", f, request, ""), record(kind, f, reply, more)


@pytest.mark.parametrize(
    ("model", "written", "reply", "verdict"),
    [
        ("map", '""', "nil", "invalid"),
        ("map", "nil", '""', "invalid"),
        ("map", "nil", "nil", "valid"),
        ("kv", '""', "nil", "valid"),
        ("kv", "nil", '""', "valid"),
        ("kv-whole", "nil", "nil", "valid"),
        ("kv", '"a"', "nil", "invalid"),
        ("kv", '"\\u0041\\""', '"A\\""', "valid"),
    ],
)
def test_a_porcupine_history_keeps_nil_and_decodes_escapes(model, written, reply, verdict, read):
    history = read(*call("put", written, written), *call("get", "nil", reply))
    assert history.format == "porcupine-kv"
    assert check(find(model), history.operations).verdict == verdict


@pytest.mark.parametrize("kind", ["fail", "info"])
def test_any_porcupine_completion_of_another_request_is_rejected(kind, read):
    with pytest.raises(HistoryError, match="line 2: the reply is to a different request"):
        read(*call("put", '"a"', '"b"', kind))


def test_a_jepsen_history_that_only_begins_like_porcupines_is_read_as_edn(read):
    history = read(*call("put", '"a"', '"a"', "fail", ", :error :full"), *call("get", "nil", '"a"'))
    assert history.format == "edn"
    assert check(find("kv"), history.operations).verdict == "invalid"


def test_a_recurring_line_of_an_early_log_has_its_own_instant_and_the_meaning_of_its_file(read):
    lines = [f"{EARLY}0\t:{kind}\t:cas\t[1 2]" for kind in ("invoke", "fail")]
    assert [(op.call, op.ret) for op in read(*lines, *lines).operations] == [(1, 2), (3, 4)]
    assert len(read(f"{OWN_LOGGER}1 :invoke :read nil", *lines).failed) == 1
