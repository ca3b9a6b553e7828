"""``impl`` and ``linearizability`` cannot import each other, so each declares the exit codes and ``--json``."""

from typing import get_args

from linearizability.command import OPTIONS
from linearizability.verdict import EXIT_CODES, ExitCode
from telegraft.impl.cli.options import JsonOption
from telegraft.impl.runtime import output


def test_exit_codes_agree() -> None:
    assert EXIT_CODES == {"valid": 0, "invalid": 1, "unknown": 3}
    assert output.EXIT_FAILED == ExitCode.INVALID
    assert output.EXIT_USAGE == ExitCode.USAGE == 2
    assert output.EXIT_CRASHED == ExitCode.UNKNOWN


def test_json_options_agree() -> None:
    _, option = get_args(JsonOption)
    assert [option.help] == [other.help for other in OPTIONS if other.flag == "--json"]
