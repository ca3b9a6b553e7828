"""``telegraft doctor --cluster`` detects a nondeterministic state machine."""

import httpx2
import pytest

from telegraft.impl.cli.doctor.plugin_determinism import Comparison, ask, compare, print_comparison
from telegraft.impl.cli.tests.played import PlayedGroup
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import NodeApi


def known(**digests):
    return {int(index[1:]): (digest, f"command {index}") for index, digest in digests.items()}


@pytest.mark.parametrize(
    ("digests", "found"),
    [
        ({}, Comparison(0)),
        ({1: known(e7="a"), 2: known(e8="a")}, Comparison(0)),
        ({1: known(e7="a", e8="b"), 2: known(e7="a", e9="c"), 3: known(e8="b")}, Comparison(2)),
        (
            {1: known(e7="a", e9="c", e8="b"), 2: known(e9="x", e8="x"), 3: known(e7="a", e8="b")},
            Comparison(3, 8, "command e8", ((1, 3), (2,))),
        ),
    ],
)
def test_comparison_finds_the_first_entry_at_which_nodes_differ(digests, found):
    assert compare(digests) == found


async def test_all_members_that_answer_are_asked(capfd):
    group = PlayedGroup()

    def answered(request):
        if request.url.path != "/v1/state-machine/digests":
            return group.answer(request)
        if request.url.host == "node-3":
            raise httpx2.ConnectError("refused")
        digest = "a" if request.url.host == "node-1" else "b"
        return httpx2.Response(200, json={"items": [{"index": 7, "digest": digest, "command": '{"now":1}'}]})

    api = NodeApi("http://node-2", open_http(1.0, httpx2.MockTransport(answered)))
    found = await ask(api)
    assert print_comparison(found, as_json=False) == 1
    said = capfd.readouterr()
    assert "node 3 is skipped" in said.err
    assert 'At log entry 7 node 1 and node 2 differ. The command: {"now":1}' in said.out
    assert print_comparison(found, as_json=True) == 1
    assert print_comparison(Comparison(5), as_json=False) == 0
    assert print_comparison(Comparison(0), as_json=False) == 2
