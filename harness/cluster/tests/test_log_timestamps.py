"""The harness records when the nodes' logs grow."""

from types import SimpleNamespace

import trio

from telegraft.harness.cluster import log_timestamps


async def test_log_growth_is_timestamped(tmp_path, autojump_clock):
    nodes = {number: SimpleNamespace(log_path=tmp_path / f"{number}.log") for number in (1, 2)}
    start = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(log_timestamps.note, nodes, tmp_path, lambda: round((trio.current_time() - start) * 1000))
        await trio.sleep(1.01)
        nodes[1].log_path.write_text("one\n")
        await trio.sleep(1)
        nodes[1].log_path.write_text("one\ntwo\n")
        nodes[2].log_path.write_text("other\n")
        await trio.sleep(1)
        nursery.cancel_scope.cancel()
    found = log_timestamps.read(tmp_path)
    assert (found[1].sizes, found[2].sizes) == ([4, 8], [6])
    assert [found[1].written_at(offset) for offset in (0, 3, 4, 9)] == [1050, 1050, 2050, 2050]
    assert [found[1].size_at(at) for at in (1000, 1050, 2049, 3000)] == [0, 4, 4, 8]
    assert log_timestamps.read(tmp_path / "elsewhere") == {}
