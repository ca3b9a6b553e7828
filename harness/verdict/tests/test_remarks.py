"""Every doubt, warning and hint can be stored and read, and its advice suits each command that may show it."""

import itertools
import re
from typing import get_args, get_origin

import pytest
import typer.main

from telegraft.harness.message import Message, joined
from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.verdict.hints import FaultsNotTried, TryAgain
from telegraft.harness.verdict.remarks import HARNESS_RUN, KINDS, Command, Doubt, Hint, Remark, Suspicion
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.violations import Violation
from telegraft.impl.cli.app import build

BESIDE_VERDICT = [code for code, kind in KINDS.items() if not issubclass(kind, Violation)]

SHOWING = ("demo", "verify", "harness replay", "harness day", "harness shrink", "harness report")


def values_of(annotation):
    if Remark in get_args(annotation) or any(Remark in get_args(inner) for inner in get_args(annotation)):
        return [None, TryAgain()]
    if annotation == str | Message:
        return ["{text}", joined("{text}", "{advice}")]
    if annotation == list[int]:
        return [[1, 2]]
    if annotation == dict[int, str]:
        return [{}, {2: "db"}]
    if annotation == dict[str, int]:
        return [{"404": 2}]
    if annotation == dict[str, dict[str, int]]:
        return [{"POST /a": {"200": 2}, "POST /b": {}}]
    by_type = {bool: [True, False], str: ["{text}"], list: [["power-loss"], []], dict: [{"kill": "why"}]}
    return by_type.get(get_origin(annotation) or annotation, [2])


def examples(kind):
    fields = kind.model_fields
    for values in itertools.product(*(values_of(field.annotation) for field in fields.values())):
        yield kind(**dict(zip(fields, values, strict=True)))


@pytest.fixture(scope="module")
def options():
    def options_of(name):
        command = root
        for word in name.split():
            command = command.commands[word]
        return {option for parameter in command.params for option in parameter.opts}

    root = typer.main.get_command(build())
    return {name: options_of(name) for name in (*SHOWING, "harness run")}


def test_no_two_kinds_share_a_code():
    with pytest.raises(AssertionError, match="the code node-crashed is taken"):

        class Second(Hint, code="node-crashed"): ...


@pytest.mark.parametrize("code", BESIDE_VERDICT)
def test_advice_names_only_options_of_the_command_or_else_the_command_that_has_them(code, options):
    for remark in examples(KINDS[code]):
        advised = set(re.findall(r"--[a-z-]+", remark.sentence(HARNESS_RUN)))
        assert advised <= options["harness run"]
        for name in SHOWING:
            for sentence in re.split(r"[.;] ", remark.sentence(Command(options[name]))):
                assert set(re.findall(r"--[a-z-]+", sentence)) <= options[name] or "harness run`" in sentence


def test_advice_names_no_other_command_if_this_one_accepts_it(options):
    assert TryAgain().sentence(Command(options["demo"])) == "try another seed or a longer --duration"


def test_advice_to_choose_faults_says_that_they_replace_a_schedule(options):
    command = Command(options["harness run"], has_schedule=True)
    assert FaultsNotTried(families=["power-loss"]).sentence(command).endswith("power-loss instead of --schedule.")


@pytest.mark.parametrize("code", BESIDE_VERDICT)
def test_a_remark_is_read_as_it_was_written(code):
    key = "coded_doubts" if issubclass(KINDS[code], Doubt) else "coded_hints"
    if issubclass(KINDS[code], Suspicion):
        key = "coded_warnings"
    remarks = list(examples(KINDS[code]))
    record = Result(verdict="unknown", **{key: remarks}).record()
    assert {entry["code"] for entry in record[key]} == {code}
    assert getattr(Result.model_validate(record), key) == remarks


def test_the_codes_of_a_later_release_do_not_keep_a_result_from_being_read():
    record = {"verdict": "unknown", "coded_doubts": [{"code": "new", "node": 1}], "coded_hints": [{"code": "newer"}]}
    assert Result.model_validate(record).verdict == "unknown"


BUSY = {"machine": {"busy": "it was busy", "slowdown": 3.0}}
SYSTEM = {"system": {"name": "store"}}
LOSS = {"unsynced_writes_lost": 4, "beyond_ext4": [], "startup_names_lost": ["wal"]}


@pytest.mark.parametrize(
    ("verdict", "keys", "codes"),
    [
        ("unknown", BUSY | SYSTEM | LOSS | {"faults_not_tried": ["pause"]}, ["machine-busy"]),
        ("valid", {"rate": {"harness_limit": "it was saturated"}}, ["rate-limited"]),
        ("valid", SYSTEM | LOSS | {"faults_not_tried": ["pause"]}, ["faults-not-tried", "cover-more"]),
        ("valid", SYSTEM | {"adapter": {"works": True}}, []),
        ("invalid", SYSTEM | LOSS, ["startup-names-lost", "files-lost", "sync-suspected"]),
        ("invalid", LOSS | {"anomaly": "failed-restart"}, ["startup-names-lost", "files-lost"]),
    ],
)
def test_hints_follow_from_the_keys_and_are_not_repeated_by_reading(verdict, keys, codes):
    record = saved_result({"verdict": verdict} | keys).record()
    assert [hint["code"] for hint in record["coded_hints"]] == codes
    assert Result.model_validate(record).record() == record
