"""The section on the findings of crash images."""

from types import SimpleNamespace

from telegraft.harness.report.crash_section import crash_section


def test_commands_are_code_and_the_text_of_a_node_stays_as_it_is():
    finding = SimpleNamespace(heading="lost", reason="no table `t` in <db>", state="", listings=dict, image="")
    html = crash_section([finding], ["The node's command was `store -d <dir>`."]).source
    assert "<code>store -d &lt;dir&gt;</code>" in html
    assert "no table `t` in &lt;db&gt;" in html
