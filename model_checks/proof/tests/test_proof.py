"""The proof needs every guard, assumes nothing contradictory, and refuses what it cannot translate."""

from dataclasses import replace

import pytest
import z3

from telegraft.dev.sizes import sampled, sized
from telegraft.model_checks.proof import prover, solver
from telegraft.model_checks.proof.counterexample import find_counterexample
from telegraft.model_checks.proof.obligations import all_obligations, consequence
from telegraft.model_checks.proof.small_scope import Scope, find_example
from telegraft.model_checks.proof.translation import SERVER, SymbolicState, Untranslatable, translate
from telegraft.spec.raft.step_builder import require
from telegraft.spec.raft_protocol import actions, invariants, lemmas, theorems, values
from telegraft.spec.raft_protocol.notation import by_induction, fact, facts_of, use
from telegraft.spec.raft_protocol.state import State
from telegraft.spec.raft_protocol.values import EMPTY, Log, Server, Term, agree


@pytest.fixture(scope="module")
def obligations():
    return all_obligations()


@pytest.fixture(scope="module")
def scope():
    return Scope(3)


def obligations_of(action, obligations):
    return [each for each in obligations if each.step and each.step.action is action]


@pytest.mark.long
def test_every_guard_is_translated(obligations):
    assert sum(len(obligations_of(action, obligations)[0].step.after.guards) for action in actions.ACTIONS) == 33


@pytest.mark.long
@sampled("advance_term")
@pytest.mark.parametrize("action", actions.ACTIONS)
def test_removing_any_guard_gives_a_short_counterexample(action, obligations, scope, monkeypatch):
    own = obligations_of(action, obligations)
    for guard, _ in own[0].step.after.guards:
        with monkeypatch.context() as patch:
            patch.setattr(actions, "require", lambda holds, name, gone=guard: require(holds or name == gone, name))
            weakened = (replace(each, assumptions={**each.assumptions, guard: z3.BoolVal(True)}) for each in own)
            failing = (each for each in weakened if fails_within(scope, each))
            counterexample = next(filter(None, map(find_counterexample, failing)), None)
            assert counterexample is not None, guard
            assert len(list(counterexample.lines())) <= 24
        assert not counterexample.is_confirmed()


def fails_within(scope, obligation):
    formulas = map(scope.restrict, [*obligation.hypotheses, z3.Not(obligation.goal)])
    return solver.solve([scope.definition, *formulas]).model is not None


@pytest.mark.long
def test_hypotheses_and_premises_are_satisfiable(obligations):
    for obligation in obligations[:: sized(40, 1)]:
        is_initial = obligation.name.startswith("initially")  # then nothing has happened, so most premises are false
        premise = [obligation.goal.arg(0)] if z3.is_implies(obligation.goal) and not is_initial else []
        assert find_example([*obligation.hypotheses, *premise]) is not None, obligation.name


@pytest.mark.long
def test_contradictory_hypotheses_have_no_example():
    server = z3.FreshConst(SERVER)
    assert find_example([z3.Exists(server, server != server)]) is None


@fact
def all_logs_agree(one: Log, other: Log) -> bool:
    return agree(one, other)


def test_false_axiom_is_invalid(monkeypatch):
    monkeypatch.setattr(values, "terms_start_at_zero", all_logs_agree)
    result = prover.prove()
    assert (result.verdict, result.reason) == ("invalid", "the axiom 'all logs agree' is false")


@by_induction("term")
def nothing_is_committed(s: State, term: Term) -> bool:
    return s.committed[term] == EMPTY


@pytest.mark.long
def test_false_theorem_is_invalid_with_a_counterexample(monkeypatch):
    obligation = consequence(nothing_is_committed, facts_of(values, invariants))
    monkeypatch.setattr(prover, "all_obligations", lambda: [obligation])
    result = prover.prove()
    assert result.verdict == "invalid"
    assert "    committed[1] = [1:a]" in result.counterexample
    assert result.counterexample[-1] == "Then nothing_is_committed(term=1) is false."


@pytest.mark.long
def test_solver_that_gives_up_is_unknown(monkeypatch, obligations):
    monkeypatch.setattr(solver, "WORK_LIMIT", 1)
    monkeypatch.setattr(prover, "all_obligations", lambda: [o for o in obligations if o.fact is theorems.durability])
    assert prover.prove().verdict == "unknown"


@fact
def circular(s: State, term: Term) -> bool:
    use(circular)
    return s.has_leader[term]


def test_circular_proof_is_refused(monkeypatch):
    monkeypatch.setattr(lemmas, "circular", circular, raising=False)
    with pytest.raises(Untranslatable, match="used before it is proved"):
        all_obligations()


@pytest.mark.parametrize(
    ("module", "name", "value"),
    [(actions, "ACTIONS", actions.ACTIONS[:-1]), (theorems, "durability", theorems.durability.holds)],
)
def test_action_or_theorem_that_is_left_out_is_refused(monkeypatch, module, name, value):
    monkeypatch.setattr(module, name, value)
    with pytest.raises(Untranslatable, match="left out of the proof"):
        all_obligations()


def branches(s: State, server: Server) -> None:
    if s.term[server] == 0:
        s.log[server] = EMPTY


def calculates(s: State, server: Server) -> None:
    s.term[server] = s.term[server] + 1


def guards_late(s: State, server: Server) -> None:
    s.log[server] = EMPTY
    require(s.term[server] == 0, "late")


def filters(s: State, server: Server) -> bool:
    return all(s.term[other] == 0 for other in s.servers if other != server)


def mixes_sorts(s: State, server: Server) -> bool:
    return s.term[server] == server


@pytest.mark.parametrize("function", [branches, calculates, guards_late, filters, mixes_sorts])
def test_unknown_syntax_is_refused(function):
    with pytest.raises(Untranslatable, match=function.__name__):
        translate(function, SymbolicState(), [z3.FreshConst(SERVER)])
