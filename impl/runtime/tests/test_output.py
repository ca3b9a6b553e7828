"""Output that cannot be written is dropped, and later lines stay intact."""

import json
import os
import resource
import signal
from contextlib import contextmanager

from telegraft.impl.runtime.output import (
    ERROR,
    EXIT_USAGE,
    OUT,
    Stream,
    print_confirmation,
    print_result,
    without_ci_commands,
)


@contextmanager
def room_for(size_bytes):
    """Let no file of this process become longer: writes beyond fail as they do on a full disk, with another number."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    handler = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        signal.signal(signal.SIGXFSZ, handler)


def test_a_line_that_was_cut_short_is_ended_before_the_next(tmp_path):
    path = tmp_path / "node.log"
    with path.open("a") as file:
        stream = Stream("stderr", file)
        with room_for(10):
            stream.write_line("first")
            stream.write_line("second")
            stream.write_line("third")
        assert stream.lost == 2
        stream.write_line("fourth")
        stream.write_line("fifth")
    assert path.read_text() == "first\nseco\nfourth\nfifth\n"


def test_a_pipe_without_a_reader_does_not_raise():
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "w") as pipe:
        stream = Stream("stdout", pipe)
        stream.write_line("ready")
    assert stream.lost == 1


def test_a_closed_stream_does_not_raise(tmp_path):
    with (tmp_path / "log").open("w") as file:
        stream = Stream("stderr", file)
    stream.write_line("too late")
    assert stream.lost == 1


def test_output_follows_replaced_standard_streams(capsys):
    OUT.write_line("out")
    ERROR.write_line("error")
    assert capsys.readouterr() == ("out\n", "error\n")


def test_unencodable_characters_are_substituted(tmp_path):
    with (tmp_path / "log").open("w") as file:
        Stream("stderr", file).write_line("a lone surrogate \ud800")
    assert (tmp_path / "log").read_text() == "a lone surrogate \\ud800\n"


def test_unwritable_output_exits_without_success_or_verdict(monkeypatch, capsys):
    """``doctor`` ends with 1 where it has found damage: not here. What a command has done is said elsewhere."""
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "w") as pipe:
        monkeypatch.setattr("telegraft.impl.runtime.output.OUT", Stream("stdout", pipe))
        assert print_result("healthy", 1) == EXIT_USAGE
        print_confirmation("formatted")
    said = "error: cannot write the result to standard output: Broken pipe\nformatted\n"
    assert capsys.readouterr().err == said


def test_diagnostics_cannot_be_taken_for_commands_of_github_actions(capsys):
    ERROR.write_line("::error::a\n   ::stop-commands::b\r::c at [::1] ##[error]d")
    assert capsys.readouterr().err == "\\::error::a\n   \\::stop-commands::b\r\\::c at [::1] #\\u0023[error]d\n"
    assert json.loads(without_ci_commands(json.dumps("\n::a ###[b"))) == "\n::a ###[b"
