"""What Maelstrom and Elle write: final reads, errors that span lines, and histories without invocations."""

import json

import pytest

from linearizability import HistoryError, Order, check, formats
from linearizability.__main__ import main
from linearizability.models import find
from linearizability.models.keyed import Keyed


@pytest.fixture
def saved(tmp_path):
    def save(*lines):
        file = tmp_path / "history"
        file.write_text("".join(line + "\n" for line in lines))
        return file

    return save


def as_edn(record):
    def value(name, each):
        return f":{each}" if name in ("type", "f") else json.dumps(each).replace("null", "nil")

    return "#jepsen.history.Op{" + ", ".join(f":{name} {value(name, each)}" for name, each in record.items()) + "}"


@pytest.mark.parametrize("write", [json.dumps, as_edn])
@pytest.mark.parametrize("marked", [("invoke",), ("ok",), ("invoke", "ok")])
@pytest.mark.parametrize(
    ("eventual", "strict", "f", "behind", "fresh"),
    [("eventual-counter", "counter", "add", 0, 8), ("eventual-set", "set", "broadcast", None, [8])],
)
def test_a_marked_read_is_final(eventual, strict, f, behind, fresh, marked, write, saved):
    def verdict(name, first_reply):
        records = [{"process": 1, "type": kind, "f": f, "value": 8} for kind in ("invoke", "ok")]
        for reply in (first_reply, fresh):
            for kind, value in (("invoke", None), ("ok", reply)):
                records.append({"process": 2, "type": kind, "f": "read", "value": value, "final?": kind in marked})
        return check(find(name), formats.read(saved(*map(write, records))).operations).verdict

    assert verdict(eventual, behind) == verdict(strict, behind) == "invalid"
    assert verdict(eventual, fresh) == verdict(strict, fresh) == "valid"


@pytest.mark.parametrize("outcome", ["info", "fail"])
def test_an_unanswered_final_read_of_a_key_gives_unknown(outcome, saved):
    file = saved(
        "{:process 4 :type :invoke :f :add :value [:k 2]} {:process 4 :type :ok :f :add :value [:k 2]}",
        "{:process 4 :type :invoke :f :read :value [:k nil]} {:process 4 :type :ok :f :read :value [:k 0]}",
        f"{{:process 4 :type :invoke :f :read :value [:k nil]}} {{:process 4 :type :{outcome} :f :read :final? true}}",
    )
    assert main([str(file), "--model", "eventual-counter", "--partition", "0"]) == 3


def test_a_final_mark_is_true_or_false(saved):
    with pytest.raises(HistoryError, match=r"""line 1: 'final\?' is "no". Give true or false"""):
        formats.read(saved('{"process": 0, "type": "invoke", "f": "read", "final?": "no"}'))


def test_an_error_in_a_text_history_may_span_lines(saved):
    lines = [
        "5\t:invoke\t:add\t1",
        "5\t:info\t:add\t1\tindeterminate: no reply to",
        "",
        "{:delta 1}",
        "\tat a.B(B.java:3)",
    ]
    read = ["6\t:invoke\t:read\tnil", "6\t:ok\t:read\t1"]
    assert [op.outcome for op in formats.read(saved(*lines, *read)).operations] == ["unknown", "ok"]

    for malformed in ([*lines, "6\t:invo"], [*lines, *read, "{:delta 1}"]):
        with pytest.raises(HistoryError, match=f"line {len(malformed)}: not an operation"):
            formats.read(saved(*malformed))


def test_only_the_operations_of_a_log_must_be_utf_8(tmp_path):
    file = tmp_path / "jepsen.log"
    start = b"INFO jepsen.core: n1 said \xff\nINFO jepsen.util: 1\t:invoke\t:add\t1\n"
    file.write_bytes(start + b"INFO jepsen.util: 1\t:info\t:add\t1\tgot \xfe\n")
    assert len(formats.read(file).operations) == 1

    file.write_bytes(start + b'INFO jepsen.util: 1\t:ok\t:add\t"\xfe"\n')
    with pytest.raises(HistoryError, match="line 3: byte 31 of the line is not UTF-8"):
        formats.read(file)


WRITE_SKEW = ("{:type :ok :value [[:r 1 []] [:append 2 5]]}", "{:type :ok :value [[:append 1 6] [:r 2 []]]}")


@pytest.mark.parametrize(
    ("level", "code", "words"),
    [
        ("serializable", 1, "G2-item"),
        ("read-committed", 0, "read committed holds"),
        ("strong-session-serializable", 2, "without a process"),
        ("strict-serializable", 2, "no invoke records"),
    ],
)
def test_completions_alone_are_checked_at_levels_that_need_no_order(level, code, words, saved, capsys):
    file = saved(*WRITE_SKEW, "{:type :ok :value [[:r 1 [6]] [:r 2 [5]]]}")
    assert main([str(file), "--model", "list-append", "--level", level]) == code
    text = "".join(capsys.readouterr())
    assert words in text
    assert code != 2 or "--level serializable" in text


def test_completions_with_processes_show_their_order(saved):
    file = saved(
        "{:process 1 :type :ok :value [[:append 1 5]]}",
        "{:process 2 :type :fail :value [[:r 1]]}",
        "{:process 2 :type :info :value []}",
        "{:process 1 :type :ok :value [[:r 1 []]]}",
        "{:process 3 :type :ok :value [[:r 1 [5]]]}",
    )
    history = formats.read(file)
    assert {op.known_order for op in history.operations + history.failed} == {Order.PROCESS}
    assert check(find("list-append", level="serializable"), history.operations).verdict == "valid"
    assert check(find("list-append", level="strong-session-serializable"), history.operations).verdict == "invalid"


@pytest.mark.parametrize("model", [find("counter"), find("eventual-counter"), Keyed(find("counter"), "0")])
def test_a_model_that_needs_real_time_refuses_completions_alone(model, saved):
    history = formats.read(saved("{:process 1 :type :ok :f :read :value 0 :time 7}"))
    with pytest.raises(HistoryError, match="no invoke records"):
        check(model, history.operations)


def test_unique_ids_need_no_invocations_unless_they_are_followed(saved):
    file = saved(*["{:process 1 :type :ok :f :generate :value 3}"] * 2)
    assert main([str(file), "--model", "unique-ids"]) == 1
    assert main([str(file), "--model", "unique-ids", "--follow"]) == 2


@pytest.mark.parametrize(("kinds", "line"), [(("ok", "invoke", "ok"), 1), (("invoke", "ok", "ok"), 3)])
def test_a_history_with_only_some_invocations_is_malformed(kinds, line, saved):
    with pytest.raises(HistoryError, match=f"line {line}: process 0 ends 'txn' but has no open call"):
        formats.read(saved(*(f"{{:type :{kind} :value [[:r 1 nil]]}}" for kind in kinds)))
