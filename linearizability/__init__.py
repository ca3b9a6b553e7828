"""A standalone linearizability checker: ``check(model, operations)`` returns a verdict with its reason.

Start with ``checker``, which takes a history from its operations to its verdict. The rest answers five questions.

What was recorded?
    history              operations and histories; ``values`` says when two values in them are equal
    formats/             reads history files; ``key_places`` says where an operation has its key
    saved_runs/          reads the folder of a run of Jepsen, Maelstrom or Telegraft, and chooses options for it
    recording            records calls in the current process, also for ``pytest_plugin``
What is allowed?
    model                the class ``Model``; ``fast_check`` has the interfaces of fast paths and monitors
    models/              the built-in models, each family with its fast paths and monitors: a queue is in models/queue
Is there an order?
    search/              the general search, for any history that no fast path decides
    log/                 the exact solver for append-only logs, and their check while they are in use
    version_monitor/     refutes a history by the versions in its replies, while the search is stuck
    online/              checks a history while it is being written
    verdict              the result; ``limits`` bounds the time and the memory to reach it
    wording              writes its reason from its facts, as a ``message`` whose parts outputs can show separately
Why not?
    explanation/         reduces a violation to a few operations and a sentence
    root_causes/         finds the writes or the clock error that probably caused it
    report/              shows the result as an HTML page or as text
Is the model or the recording wrong?
    model_mistakes/      tests the methods of a user's model; ``subclass_overrides`` says which of them to trust
    recording_mistakes/  notices keys, fields and clocks that the check may have misread
    vacuity              notices a history that tested nothing

``command/`` is ``telegraft check``. ``shared_output/`` has the text, HTML and JUnit helpers of all of Telegraft's
tools. The ``layers`` contract in Telegraft's pyproject.toml states which part may import which.
"""

# ``python -m linearizability`` runs this file before it can catch a crash, and an uncaught crash exits with 1, which
# means invalid. So nothing is loaded before it is used.
lazy from linearizability.checker import check
lazy from linearizability.history import (
    UNKNOWN,
    CheckError,
    History,
    HistoryError,
    Operation,
    Order,
    Outcome,
    Record,
)
lazy from linearizability.model import Model, ModelError
lazy from linearizability.verdict import PartitionResult, Result, Verdict

__all__ = [
    "check",
    "CheckError",
    "History",
    "HistoryError",
    "Model",
    "ModelError",
    "Operation",
    "Order",
    "Outcome",
    "PartitionResult",
    "Record",
    "Result",
    "UNKNOWN",
    "Verdict",
]
