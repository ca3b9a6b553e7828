"""Verdicts of contracts: faulty specimens, a few quick built-in contracts, and the command."""

import json
import random
import subprocess
import sys
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

import pytest
from typer.testing import CliRunner

from telegraft.dev.sizes import sized
from telegraft.impl.storage import codec
from telegraft.model_checks.cli import conformance as cli
from telegraft.model_checks.cli import model_app
from telegraft.model_checks.contracts.contract import Contract, all_contracts, contracts_of, find_contract
from telegraft.model_checks.contracts.run import (
    Exploration,
    Finding,
    check_contracts,
    explore_in_worker,
    overall_verdict,
)
from telegraft.model_checks.contracts.tests import specimens
from telegraft.model_checks.mutants import injected

CONTRACTS = all_contracts()


def specimen(name: str) -> Contract:
    return next(one for one in contracts_of(specimens.__name__) if one.name == name)


@pytest.fixture(scope="module", autouse=True)
def explorations() -> Iterator[None]:
    """What ``check_contracts`` has explored once is not explored again: each exploration is a process."""
    made: dict[tuple[Contract, str], Exploration] = {}

    def once(contract: Contract, budget_s: float, bug: str = "") -> Exploration:
        if (contract, bug) not in made:
            made[contract, bug] = explore_in_worker(contract, budget_s, bug)
        return made[contract, bug]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("telegraft.model_checks.contracts.run.explore_in_worker", once)
        yield


def found(name: str, budget_s: float = 20.0) -> Finding:
    return next(check_contracts([specimen(name)], budget_s=budget_s))


# --- one exploration -------------------------------------------------------------------------------------------------


@pytest.mark.long
def test_a_sound_contract_is_confirmed_and_its_bug_refuted() -> None:
    finding = found("sound")
    assert finding.explored.outcome == "confirmed"
    assert finding.explored.paths > 0
    assert [bug.outcome for _, bug in finding.bugs] == ["refuted"]
    assert finding.verdict == "valid"


@pytest.mark.long
def test_a_wrong_contract_is_refuted_with_numbers_that_refute_it_here_too() -> None:
    finding = found("wrong")
    assert finding.verdict == "invalid"
    assert finding.explored.counterexample is not None
    assert specimens.wrong(**finding.explored.counterexample) is False  # type: ignore[arg-type]
    assert finding.explored.answer == "says False"


@pytest.mark.long
def test_an_exception_refutes() -> None:
    finding = found("raises")
    assert finding.verdict == "invalid"
    assert finding.explored.counterexample == {"number": 3}
    assert finding.explored.answer.startswith("raises ZeroDivisionError")


@pytest.mark.long
def test_a_spurious_counterexample_is_not_reported() -> None:
    finding = found("false_by_design")
    assert finding.explored.outcome == "unknown"
    assert finding.explored.counterexample is None
    assert "in plain Python" in finding.explored.reason
    assert finding.verdict == "unknown"


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("without_contract", "no contract found"),
        ("unreadable", "cannot be parsed"),
        ("of_text", "not all ints"),
        ("excludes_everything", "no path within the bounds"),
        ("ends_its_process", "killed by signal 9"),
    ],
)
def test_an_unexplored_contract_is_unknown(name: str, reason: str) -> None:
    reported = explore_in_worker(specimen(name), 5.0)
    assert reported.outcome == "unknown"
    assert reason in reported.reason
    assert Finding(specimen(name), reported, (("bug", Exploration("refuted")),)).verdict == "unknown"


@pytest.mark.long
def test_a_budget_that_no_path_ends_within_leaves_it_unknown() -> None:
    reported = explore_in_worker(specimen("endless"), sized(0.3, 1.0))
    assert (reported.outcome, reported.paths) == ("unknown", 0)
    assert "budget" in reported.reason


@pytest.mark.long
def test_a_module_that_cannot_be_imported_leaves_it_unknown() -> None:
    def nowhere() -> bool:
        return True

    nowhere.__module__ = "telegraft.model_checks.contracts.nowhere"
    reported = explore_in_worker(Contract(nowhere, "", ()), 5.0)
    assert reported.outcome == "unknown"
    assert "No module named" in reported.reason


@pytest.mark.long
def test_a_surviving_bug_makes_the_contract_unknown() -> None:
    finding = found("blind")
    assert finding.explored.outcome == "confirmed"
    assert finding.survivors == ("not-doubled",)
    assert finding.verdict == "unknown"


def test_an_injected_bug_that_no_longer_fits_the_code_is_not_refuted():
    broken = Exploration("refuted", answer="raises TypeError: <lambda>() takes 3 positional arguments but 4 were given")
    finding = Finding(specimen("sound"), Exploration("confirmed", 7), (("bug", broken),))
    assert (finding.survivors, finding.verdict) == (("bug",), "unknown")


@pytest.mark.long
def test_a_budget_that_ends_first_proves_nothing() -> None:
    """No counterexample on the paths that it sufficed for, and the bug refuted: still not valid."""
    unfinished = Finding(specimen("sound"), Exploration("no counterexample", 7), (("bug", Exploration("refuted")),))
    assert unfinished.verdict == "unknown"
    assert overall_verdict([unfinished]) == "unknown"


@pytest.mark.long
def test_the_command_does_not_take_an_unfinished_exploration_for_a_proof(monkeypatch: pytest.MonkeyPatch) -> None:
    def unfinished(contract: Contract, budget_s: float, bug: str = "") -> Exploration:
        return Exploration("refuted", 1) if bug else Exploration("no counterexample", 7)

    monkeypatch.setattr("telegraft.model_checks.contracts.run.explore_in_worker", unfinished)
    result = invoke("--target", "up_to_date", "--json")
    assert result.exit_code == 3
    reported = json.loads(result.stdout)
    assert (reported["verdict"], reported["contracts"][0]["verdict"]) == ("unknown", "unknown")
    assert "the budget ran out; retry with a larger --deadline" in result.stderr


@pytest.mark.long
def test_a_contract_without_bugs_proves_nothing() -> None:
    assert found("without_bugs").verdict == "unknown"


@pytest.mark.long
def test_a_bug_that_does_not_fit_is_reported() -> None:
    finding = found("outdated")
    assert finding.verdict == "unknown"
    assert "has no attribute 'twice'" in finding.bugs[0][1].reason


@pytest.mark.long
def test_a_bug_is_not_refuted_by_what_refutes_the_code_without_it() -> None:
    finding = found("half_seen")
    harmless = dict(finding.bugs)["harmless"]
    assert harmless.outcome == "unknown"
    assert "even without the bug" in harmless.reason


@pytest.mark.long
def test_the_same_exploration_finds_the_same_numbers() -> None:
    contract = find_contract("up_to_date")
    bug, first = next(check_contracts([contract])).bugs[0]
    assert explore_in_worker(contract, 20.0, bug)._replace(seconds=0) == first._replace(seconds=0)


# --- the catalogue ---------------------------------------------------------------------------------------------------


def test_contracts_have_unique_names_and_injected_bugs() -> None:
    assert len(CONTRACTS) == len({one.name for one in CONTRACTS}) >= 15
    for contract in CONTRACTS:
        assert contract.bugs, contract.name
        assert len({bug.name for bug in contract.bugs}) == len(contract.bugs)
        assert "post: _" in (contract.predicate.__doc__ or "")


@pytest.mark.long
@pytest.mark.parametrize("contract", CONTRACTS, ids=lambda contract: contract.name)
def test_random_numbers_refute_the_injected_bug_and_nothing_else(contract):
    """Symbolic execution could be wrong in both directions."""
    for numbers in islice(drawn(contract), 100):
        assert contract.predicate(**numbers), numbers
    for bug in contract.bugs:
        with injected(bug):
            assert any(refutes(contract, numbers) for numbers in islice(drawn(contract), 2000)), bug.name


def refutes(contract, numbers):
    try:
        return not contract.predicate(**numbers)
    except Exception:
        return True


def drawn(contract):
    """Numbers within the bounds of a contract, most of them small."""
    draw = random.Random(contract.name)
    within = bounds_of(contract)
    kinds = {name: kind for name, kind in contract.predicate.__annotations__.items() if name != "return"}
    while True:
        numbers = {name: draw.random() < 0.5 if kind is bool else number(draw) for name, kind in kinds.items()}
        if within(numbers):
            yield numbers


def number(draw):
    return draw.randrange(draw.choice((3, 3, 5, 6, 2**40)))


def bounds_of(contract: Contract) -> Callable[[dict[str, Any]], bool]:
    lines = [line.strip() for line in (contract.predicate.__doc__ or "").splitlines()]
    pre = [compile(line.removeprefix("pre: "), contract.name, "eval") for line in lines if line.startswith("pre: ")]
    scope = contract.predicate.__globals__
    return lambda numbers: all(eval(code, scope, numbers) for code in pre)


def test_a_frame_is_as_long_as_the_contract_has_it() -> None:
    for size in range(70):
        assert len(codec.encode_frame(0, 1, 0, bytes(size))[0]) == codec.frame_bytes(size)


# --- the command -----------------------------------------------------------------------------------------------------


def invoke(*arguments: str) -> Any:
    return CliRunner().invoke(model_app, ["contracts", *arguments])


@pytest.mark.long
def test_the_command_prints_one_object() -> None:
    result = invoke("--target", "up_to_date", "--json", "--jobs", "1")
    assert result.exit_code == 0
    reported = json.loads(result.stdout)
    assert reported["verdict"] == "valid"
    (contract,) = reported["contracts"]
    assert contract["outcome"] == "confirmed"
    assert [bug["outcome"] for bug in contract["planted"]] == ["refuted"]
    assert all(bug["counterexample"] for bug in contract["planted"])
    assert "1 of 1 contracts confirmed" in result.stderr


@pytest.mark.long
def test_the_command_prints_a_table() -> None:
    result = invoke("--target", "up_to_date")
    assert result.exit_code == 0
    assert "up_to_date  valid     confirmed" in result.stdout
    assert "1 of 1" in result.stdout
    assert "longer-only: (term=" in result.stdout


@pytest.mark.long
@pytest.mark.parametrize(("name", "code"), [("sound", 0), ("wrong", 1), ("blind", 3), ("without_contract", 3)])
def test_the_exit_code_is_the_verdict(name: str, code: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cli, "find_contract", specimen)
    assert invoke("--target", name).exit_code == code


@pytest.mark.parametrize(
    ("options", "expected"),
    [("", {"vote", "append"}), ("--quick", {"vote"}), ("--quick --target append", {"append"})],
)
def test_quick_omits_a_slow_contract_unless_it_is_named(options, expected, monkeypatch):
    names = set()

    def record(contracts, **_):
        names.update(contract.name for contract in contracts)
        return []

    monkeypatch.setattr(cli, "check_contracts", record)
    invoke(*options.split())
    assert names & {"vote", "append"} == expected


def test_an_unknown_name_is_rejected_with_the_valid_ones() -> None:
    result = invoke("--target", "up_to_dat")
    assert result.exit_code == 2
    assert "'up_to_dat'" in result.stderr
    assert "up_to_date" in result.stderr


def test_without_crosshair_the_command_reports_what_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "crosshair", None)
    result = invoke()
    assert result.exit_code == 2
    assert "`verify` extra" in " ".join(result.stderr.split())


def test_the_worst_verdict_is_the_verdict() -> None:
    contract = specimen("sound")
    valid = Finding(contract, Exploration("confirmed", 1), (("bug", Exploration("refuted")),))
    unknown = Finding(contract, Exploration("unknown"), ())
    invalid = Finding(contract, Exploration("refuted", 1), ())
    assert overall_verdict([]) == "unknown"
    assert overall_verdict([valid]) == "valid"
    assert overall_verdict([valid, unknown]) == "unknown"
    assert overall_verdict([unknown, invalid, valid]) == "invalid"


@pytest.mark.long
def test_without_crosshair_everything_but_the_exploration_can_be_imported() -> None:
    program = (
        "import sys; sys.modules['crosshair'] = None\n"
        "import telegraft.model_checks.cli\n"
        "import telegraft.model_checks.contracts.contract as c; c.all_contracts()\n"
        "import telegraft.model_checks.contracts.crosshair_analysis"
    )
    done = subprocess.run([sys.executable, "-P", "-c", program], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "install the project with its extra `verify`" in done.stderr.splitlines()[-1]
