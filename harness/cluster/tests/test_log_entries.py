"""Log lines that are JSON objects."""

from linearizability.formats.jsonl import MAX_DEPTH
from telegraft.harness.cluster.log_entries import format_line


def test_line_is_formatted_up_to_the_limit_on_nesting_and_kept_beyond():
    value = "[" * (MAX_DEPTH - 1) + "]" * (MAX_DEPTH - 1)
    assert format_line(f'{{"a": {value}}}') == f"a={value}"

    deeper = f'{{"a": [{value}]}}'
    assert format_line(deeper) == deeper
