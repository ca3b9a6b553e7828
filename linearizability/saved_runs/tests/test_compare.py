"""Tests the tool that compares verdicts with saved ones."""

from linearizability.compare_runs import main
from linearizability.saved_runs.tests.stores import ECHOES, WRONG_ECHOES, save


def saved(store, calls, verdict):
    folder = save(store, "echo", calls)
    results = f'{{:perf {{:valid? {verdict}, :error "}} :valid? true"}}, :valid? {verdict}, :net {{:valid? true}}}}'
    (folder / "results.edn").write_text(results)
    return folder


def test_disagreements_are_listed_and_counted(tmp_path, capsys):
    saved(tmp_path / "a", ECHOES, "true")
    saved(tmp_path / "b", WRONG_ECHOES, "false")
    differing = saved(tmp_path / "c", ECHOES, ":unknown")
    save(tmp_path / "without results", "echo", ECHOES)
    assert main([str(tmp_path)]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[0].startswith(f"{differing}\tsaved unknown (perf: unknown)\there valid\t")
    assert lines[-1] == "2 of 3 verdicts agree (66.7%)"


def test_a_run_that_is_valid_only_here_fails_the_comparison(tmp_path):
    saved(tmp_path, ECHOES, "false")
    assert main([str(tmp_path)]) == 1


def test_a_folder_without_runs_is_a_usage_error(tmp_path):
    assert main([str(tmp_path)]) == 2
