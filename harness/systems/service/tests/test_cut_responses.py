"""A response that ends with its connection is whole only if its node has kept running."""

import pytest

from telegraft.harness.systems.service.tests.local_service import (
    Ending,
    LastWords,
    http_response,
    http_table,
    local_service,
)

UNFRAMED = LastWords(b"HTTP/1.0 200 OK\r\n\r\n17")


@pytest.mark.parametrize(
    ("before", "meanwhile", "expected"),
    [
        pytest.param(["up"], [], 17, id="running"),
        pytest.param(["up", "down", "up"], [], 17, id="restarted earlier"),
        pytest.param(["up"], ["paused", "up"], 17, id="paused"),
        pytest.param(["up"], ["down"], Ending.FAILED, id="killed"),
        pytest.param(["up"], ["down", "up"], Ending.FAILED, id="restarted while a link held the response"),
        pytest.param(["up", "down"], [], Ending.FAILED, id="shutting down"),
    ],
)
@pytest.mark.parametrize("is_stand_in", [False, True])
async def test_response_without_a_length_needs_a_running_node(tmp_path, before, meanwhile, expected, is_stand_in):
    (tmp_path / "nodes").mkdir()
    async with local_service(tmp_path, "register", http_table(), nodes=2) as service:
        node, peer = (service.system.supervised_node(site) for site in service.sites.values())
        if is_stand_in:
            node.state = "down"
            node = node.for_recoveries(tmp_path / "log")

        def answer_with(response):
            for state in before:
                node.state = state

            def answer(request):
                peer.state = "down"
                for state in meanwhile:
                    node.state = state
                return response

            service.nodes[1].answer = answer

        answer_with(UNFRAMED)
        assert await service.ending("read") == expected
        answer_with(UNFRAMED)
        assert await service.ending("write") == (None if expected == 17 else Ending.UNKNOWN)
        answer_with(http_response(200, "17"))
        assert await service.ending("read") == 17
