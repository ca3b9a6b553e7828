"""A limit on the size of replies is told from lost writes."""

import json

import pytest

from harness.run.workload import Request
from harness.systems.checks.bank import page_size_of_bank
from harness.systems.checks.paged_reads import page_size_of_sets


def history(folder, calls):
    records = ({"type": "ok", "f": one.f, "value": {"request": one.recorded, "reply": reply}} for one, reply in calls)
    (folder / "history.jsonl").write_text("\n".join(map(json.dumps, records)))
    return folder / "history.jsonl"


@pytest.mark.parametrize(
    ("added", "read", "size"),
    [
        ((30, 34, 7), (20, 20, 7), 20),
        ((30, 34, 7), (20, 20, 6), None),
        ((30, 34, 31), (27, 27, 26), None),
        ((30, 30), (27, 27), None),
        ((30, 34), (1, 1), None),
    ],
)
def test_sets_are_paged_only_if_all_stop_at_one_size(tmp_path, added, read, size):
    calls = [(Request("add", str(key), n), None) for key, adds in enumerate(added) for n in range(adds)]
    calls += [(Request("read", str(key)), list(range(length))) for key, length in enumerate(read)]
    assert page_size_of_sets(history(tmp_path, calls)) == size


@pytest.mark.parametrize(("later", "size"), [("bc", 2), ("abc", None)])
def test_bank_is_paged_if_new_accounts_only_replace_others(tmp_path, later, size):
    calls = [(Request("read"), dict.fromkeys(accounts, 1)) for accounts in ("ab", later)]
    assert page_size_of_bank(history(tmp_path, calls)) == size
