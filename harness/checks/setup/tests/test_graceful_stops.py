"""Stop signals, and launchers that exit before their servers."""

import shlex
import sys

import pytest

from telegraft.harness.checks.setup.graceful_stops import GracefulStops
from telegraft.harness.checks.tests.support import check_of
from telegraft.harness.cluster.machines.image import read_config
from telegraft.harness.cluster.machines.tests.local_images import save_image
from telegraft.harness.cluster.node import SupervisedCluster, SupervisedNode
from telegraft.harness.cluster.stop_signal import parse_stop_signal

SERVER = "sh -c " + shlex.quote("trap 'echo flushed; exit' TERM; sleep 60 & echo ready; wait")


def with_socket(code):
    return shlex.join(
        [sys.executable, "-P", "-Sc", f"import _socket, os, time; s = _socket.socket(); {code}; time.sleep(60)"]
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "stop_signal", "flushes", "codes"),
    [
        (f"{SERVER}; true", "", True, []),
        (f"trap 'kill $!; wait; exit' TERM; {SERVER} & wait", "", True, []),
        (with_socket("os.fork() and print('ready')"), "", False, []),
        (f"trap exit TERM; {SERVER} & wait", "", False, ["server-killed"]),
        ("trap exit TERM; " + with_socket("print('ready')") + " & wait", "", False, ["server-killed"]),
        (f"{SERVER.replace('TERM', '37')}; true", "RTMIN+3", True, []),
        (SERVER, "gently", True, ["warning"]),
    ],
    ids=["shell", "forwarded", "helper", "handler", "socket", "other-signal", "invalid-signal"],
)
async def test_only_a_stop_that_misses_the_server_has_a_warning(tmp_path, script, stop_signal, flushes, codes):
    node = SupervisedNode(
        1, tmp_path / "log", lambda: [["sh", "-c", script]], is_ready_line=lambda line: b"ready" in line
    )
    node.stop_signal = parse_stop_signal(stop_signal)
    await node.start()
    assert await node.shut_down(60)
    assert node.has_exited
    assert ("flushed" in node.log_tail()) == flushes
    assert [found.code for found in check_of(GracefulStops, SupervisedCluster({1: node})).judge(None)] == codes


@pytest.mark.parametrize(
    ("value", "number"),
    [("SIGQUIT", 3), ("int", 2), ("3", 3), (3, 3), ("SIGRTMIN+3", 37), ("RTMAX-1", 63), ("64", 64), (None, 15)]
    + [(invalid, None) for invalid in ("0", "65", "SIGRTMIN+31", "SIG", [3])],
)
def test_image_names_its_stop_signal_or_gets_sigterm(tmp_path, value, number):
    found = read_config(save_image(tmp_path / "image.tar", [], StopSignal=value)).stop_signal
    assert (found.number, bool(found.problem)) == (number or 15, number is None)
