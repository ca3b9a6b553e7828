"""The faults around a violation are all named or only counted, since the history does not say which one caused it."""

import pytest

from linearizability.report.fault_intervals import FaultPairing
from linearizability.report.headline import faults_during


@pytest.mark.parametrize(
    ("starts", "sentence"),
    [
        ([10], "No fault was active at the violation. Last healed: kill 10."),
        ([10, 20], "No fault was active at the violation. Between its operations: kill 10; kill 20."),
        ([10, 20, 30, 40, 50], "No fault was active at the violation. Between its operations: 5 faults."),
        ([90], "The violation occurred during: kill 90."),
        ([10, 90], "The violation occurred during: kill 90. Between its operations: kill 10."),
    ],
)
def test_every_fault_between_the_operations_is_a_candidate(starts, sentence):
    pairing = FaultPairing()
    for start in starts:
        for phase, time in (("start", start), ("end", start + 5)):
            pairing.add(time, "kill", {"phase": phase, "description": f"kill {start}", "nodes": [1]})
    assert faults_during(pairing.faults(), [(0, 1), (91, 92)]).sentence == sentence
