"""``telegraft cluster compare`` succeeds only if every member's state was confirmed."""

import httpx2
import pytest

from telegraft.impl.api.schemas import status
from telegraft.impl.api.tests.fake_service import STATUS
from telegraft.impl.cli.cluster import compare
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import NodeApi
from telegraft.impl.node.service import ComparisonView


async def result_of(response):
    def answer(request):
        is_status = request.url.path == "/v1/status"
        return httpx2.Response(200, content=status(STATUS).model_dump_json()) if is_status else response

    return await compare.request(NodeApi("http://node-2", open_http(1.0, httpx2.MockTransport(answer))), 10)


@pytest.mark.parametrize(("third", "code"), [("confirmed", 0), ("diverged", 1), ("disputed", 1), ("unconfirmed", 3)])
async def test_exit_code_follows_the_worst_result(third, code):
    view = ComparisonView(7, {1: "confirmed", 2: "confirmed", 3: third})
    result = await result_of(httpx2.Response(200, json={"verdict": view.verdict, "index": 7, "members": view.members}))
    assert compare.EXIT_CODES[result["verdict"]] == code
    assert f"3  {third}" in compare.report(result, as_json=False)
