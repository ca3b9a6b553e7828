"""The table of published bugs: what counts as found, how the controls run, and the file that lists the bugs."""

import json
import os
import shlex
from pathlib import Path

import pytest

from telegraft.harness.campaign.track_record import expected_verdicts
from telegraft.harness.campaign.track_record import measure as track_record
from telegraft.harness.campaign.track_record.bug_catalog import Software, load_catalog
from telegraft.harness.systems import registry

PUBLISHED = Path(__file__).resolve().parents[4] / "docs/examples/published_bugs.toml"

ADAPTER = """
from pathlib import Path
from telegraft.harness.systems.adapters import executables
from telegraft.harness.systems.tests import small_system

class Store(small_system.SmallStore):
    fault_s = (0.2, 0.4)

    def version(self):
        program = executables.find("small-store")
        return program and Path(program).read_text()
"""

CATALOG = """
[software]
old = { version = "1.1", pip = "small-store==1.1" }
new = { version = "2", debian = "small-store" }

[bugs.forgets]
title = "Forgets | all"
report = "https://example.org/1"
system = "store.py"
software = "old"
flags = "--nodes 1 --faults kill --duration 4 --clients 8 --rate 50 --jobs 1 --option bug=memory"
anomalies = ["stale-read", "lost-write"]
control = { software = "new", flags = "--option bug=none" }
"""


def install(prefix, version):
    program = prefix / "bin/small-store"
    program.parent.mkdir(parents=True, exist_ok=True)
    program.write_text(version)
    program.chmod(0o755)
    return ""


@pytest.fixture
def measure(tmp_path, capsys):
    (tmp_path / "store.py").write_text(ADAPTER)
    install(tmp_path / "software/old", "1.1.5")
    install(tmp_path / "software/new", "2.0")

    def run(*flags, catalog=CATALOG, encoding="utf-8"):
        (tmp_path / "bugs.toml").write_text(catalog, encoding=encoding)
        status = expected_verdicts.main(["--bugs", str(tmp_path / "bugs.toml"), "--out", str(tmp_path), *flags])
        return status, capsys.readouterr().out.splitlines()[-1]

    return run


@pytest.fixture
def script(tmp_path, monkeypatch):
    """Replace the campaigns. Each outcome is a verdict, or the anomalies of an invalid run."""

    def replace(*outcomes, families=(), **keys):
        calls = []

        def run_harness(flags, variables):
            outcome = outcomes[len(calls)]
            words = [*map("=".join, variables.items()), *flags]
            calls.append((Path(os.environ["PATH"].split(os.pathsep)[0]).parent.name, shlex.join(words)))
            record = {"verdict": outcome, "reason": "why", "first_seed": 70, "seeds": 4, "duration_s": len(calls) ** 2}
            record |= {"families": families, "failures": [], "without_result": [{}] if outcome == "unknown" else []}
            if isinstance(outcome, list):
                result = {"verdict": "invalid", "violations": dict.fromkeys(outcome, 1), **keys}
                (tmp_path / "verdict.json").write_text(json.dumps(result))
                record |= {"verdict": "invalid", "failures": [{"property": outcome[0], "folder": str(tmp_path)}]}
            return record

        monkeypatch.setattr(track_record, "run_harness", run_harness)
        return calls

    return replace


LOST = ["lost-write"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_row_has_the_median_of_the_hits_and_each_miss(measure, script, encoding):
    script(LOST, ["G0", "stale-read"], "unknown", ["G0"], LOST, "valid")
    assert measure(encoding=encoding) == (
        0,
        (
            r"| [Forgets \| all](https://example.org/1) | 1.1.5 | 3 of 5 | 4 s "
            "| nothing in 4 seeds (1 unknown); G0 instead | 2.0 `--option bug=none` | valid, 4 seeds |"
        ),
    )


def test_control_runs_its_version_for_as_many_seeds_as_the_hits_needed(measure, script):
    before = os.environ["PATH"]
    calls = script(LOST, "valid", LOST, "valid")
    measure("--rounds", "3")
    assert [software for software, _ in calls] == ["old", "old", "old", "new"]
    assert "bug=memory --minutes 5 " in calls[0][1]
    assert "bug=memory --option bug=none --seeds 70..77 " in calls[-1][1]
    assert os.environ["PATH"] == before


def test_control_of_a_search_through_all_families_tries_them_all(measure, script):
    calls = script(LOST, "valid", families=[{"family": "kill"}])
    measure("--rounds", "1")
    assert "--option bug=none --minutes 5 --keep-going " in calls[-1][1]


SWITCHED = """
[bugs.app-NAME]
title = "NAME"
system = "store.py"
software = "old"
environment = { BUG = "NAME" }
anomalies = ["lost-write"]
control = { environment = { BUG = "" }, seeds = 10 }
"""


def test_bugs_selected_by_their_first_word_get_their_variables_and_share_a_control(measure, script):
    calls = script(LOST, "valid", LOST)
    catalog = CATALOG + SWITCHED.replace("NAME", "one") + SWITCHED.replace("NAME", "two")
    status, row = measure("app", "--rounds", "1", catalog=catalog)
    assert [line.split()[0] for _, line in calls] == ["BUG=one", "BUG=", "BUG=two"]
    assert "--seeds 70..79 " in calls[1][1]
    assert (status, row) == (0, "| two | 1.1.5 | 1 of 1 | 9 s |  | `BUG=''` | valid, 4 seeds |")


CRASHES = [
    {"state": "kill", "anomaly": "lost-write", "calls": ["write log", "rename log to old"], "reason": "3 are missing"},
    {"state": "ext4", "anomaly": "failed-restart", "reason": "empty manifest"},
]


@pytest.mark.parametrize(
    ("patterns", "hits"),
    [
        (["kill lost-write after rename log *"], 1),
        (["ext4 *: empty manifest", "!posix *"], 1),
        (["kill * after write log*"], 0),
        (["ext4 lost-write *"], 0),
        (["ext4 *", "!kill *"], 0),
    ],
)
def test_bugs_of_one_setup_share_a_campaign_and_each_needs_its_own_finding(measure, script, patterns, hits):
    calls = script(LOST, "valid", crash_images={"findings": CRASHES})
    second = SWITCHED.replace("app-NAME", "app-second").replace(json.dumps(LOST), json.dumps(patterns))
    _, row = measure("app", "--rounds", "1", catalog=CATALOG + SWITCHED + second)
    assert f"| {hits} of 1 |" in row
    assert len(calls) == 2


@pytest.mark.parametrize(("flags", "expected"), [(["--install"], ["old"]), ([], [])])
def test_package_without_a_version_is_installed_once_on_request(measure, script, monkeypatch, flags, expected):
    script(LOST, "valid")
    installed = []
    monkeypatch.setattr(Software, "install", lambda _, prefix: installed.append(prefix.name))
    measure("app", "--rounds", "1", *flags, catalog=CATALOG.replace('version = "1.1", ', "") + SWITCHED)
    assert installed == expected


@pytest.mark.parametrize(
    ("outcomes", "status"),
    [
        ((LOST, "valid", "valid"), 3),
        ((["G0"], ["G0"], "valid"), 3),
        ((LOST, LOST, "unknown"), 3),
        ((LOST, LOST, "no verdict"), 3),
        ((LOST, LOST, ["G0"]), 1),
    ],
)
def test_missed_bug_or_control_that_is_not_valid_shows_in_the_status(measure, script, outcomes, status):
    script(*outcomes)
    assert measure("--rounds", "2")[0] == status


QUEUE = """
[software]
queue-1.npm = "small-queue@1"
queue-2.npm = "small-queue@2"

[bugs.hangs]
title = "Hangs"
system = "store.py"
software = "queue-1"
anomalies = ["processing-stopped"]
control = { software = "queue-2", seeds = 7 }
"""


@pytest.fixture
def queue(tmp_path, monkeypatch):
    """Replace npm and the campaigns. Each letter is a run: valid, unknown, a lost job, a hang, or no job done."""
    (tmp_path / "store.py").write_text(ADAPTER.partition("    def version")[0] + "    version = lambda self: ''")
    monkeypatch.setattr(Software, "install", lambda _, prefix: prefix.mkdir())
    monkeypatch.delenv("NODE_PATH", raising=False)

    def failure(number, letter, is_kept):
        stop = {"code": "processing-stopped", "adds": 40, "faults": [], "tiers": ["worker"], "logs": []}
        hints = {"l": [], "h": [stop | {"at_s": 9.0}], "n": [stop | {"at_s": None}]}[letter]
        result = {"verdict": "invalid", "violations": {"lost-write": 1}, "coded_hints": hints}
        folder = tmp_path / str(number)
        folder.mkdir()
        (folder / "verdict.json").write_text(json.dumps(result))
        return {"property": "lost-write", "folder": str(folder) if is_kept else ""}

    def replace(letters, kept=7):
        runs = enumerate(letters)
        libraries = []

        def run_harness(flags, _):
            libraries.append(os.environ["NODE_PATH"])
            first, last = map(int, flags[flags.index("--seeds") + 1].split("..")) if "--seeds" in flags else (1, 1)
            batch = [next(runs) for _ in range(last - first + 1 if "--keep-going" in flags else 1)]
            invalid = [run for run in batch if run[1] in "lhn"]
            failures = [failure(*run, index < kept) for index, run in enumerate(invalid)]
            unknown = [{} for _, letter in batch if letter == "u"]
            verdict = "invalid" if failures else "unknown" if unknown else "valid"
            record = {"verdict": verdict, "reason": "why", "first_seed": first, "seeds": len(batch), "duration_s": 1}
            return record | {"failures": failures, "without_result": unknown}

        monkeypatch.setattr(track_record, "run_harness", run_harness)
        return libraries

    return replace


@pytest.mark.parametrize(
    ("control", "status", "cell"),
    [
        ("vvvvvvv", 0, "valid, 7 seeds"),
        ("vvvvvvu", 3, "unknown, 7 seeds: 1 unknown"),
        ("lvnvvvu", 1, "invalid, 7 seeds: none with this bug, 2 with lost-write instead, 1 unknown"),
        ("llllllh", 1, "invalid, 7 seeds: 1 with this bug, 6 with lost-write instead"),
    ],
)
def test_row_tells_a_hang_from_lost_jobs_in_all_seeds_of_the_control(measure, queue, control, status, cell):
    queue("hlh" + control)
    row = f"| Hangs | queue-1 | 2 of 3 | 1 s | lost-write instead | queue-2 | {cell} |"
    assert measure("--rounds", "3", "--install", catalog=QUEUE) == (status, row)


def test_control_counts_the_runs_that_its_campaign_did_not_keep(measure, queue):
    queue("hllllllh", kept=5)
    _, row = measure("--rounds", "1", "--install", catalog=QUEUE)
    assert row.endswith("5 with lost-write instead, 2 invalid but not examined |")


def test_npm_packages_must_be_installed_and_are_selected_only_for_their_campaigns(measure, queue, tmp_path):
    libraries = queue("hvvvvvvv")
    assert "For queue-1, add --install" in measure(catalog=QUEUE)[1]

    measure("--rounds", "1", "--install", catalog=QUEUE)
    assert libraries[:2] == [str(tmp_path / "software" / name / "node_modules") for name in ("queue-1", "queue-2")]
    assert "NODE_PATH" not in os.environ


@pytest.mark.parametrize(("software", "advice"), [("old", "add --install"), ("new", "apt install small-store")])
def test_wrong_version_runs_nothing_and_says_how_to_install(measure, script, tmp_path, software, advice):
    calls = script()
    install(tmp_path / "software" / software, "1.10")
    status, row = measure()
    assert (status, calls) == (3, [])
    assert "finds version 1.10" in row
    assert advice in row


def test_adapter_without_a_version_is_told_what_to_add(measure, script, tmp_path):
    script(LOST, "valid")
    (tmp_path / "store.py").write_text(ADAPTER.partition("    def version")[0] + "    version = lambda self: ''")
    assert "the adapter's `version` returns nothing" in measure()[1]

    catalog = CATALOG.replace('version = "1.1", ', "").replace('version = "2", ', "")
    assert measure("--rounds", "1", catalog=catalog)[0] == 0


def test_pip_installs_into_the_python_that_conda_provides(tmp_path):
    create, pip = Software(conda="python=3.13 pip", pip="store==1").install_commands(tmp_path)
    assert create[-2:] == ["python=3.13", "pip"]
    assert (pip[0], pip[-1]) == (f"{tmp_path}/bin/python", "store==1")


def test_install_adds_only_the_missing_version(measure, script, tmp_path, monkeypatch):
    script(LOST, "valid")
    (tmp_path / "software/old/bin/small-store").unlink()
    monkeypatch.setattr(Software, "install", lambda _, prefix: install(prefix, "1.1.9"))
    status, row = measure("--rounds", "1", "--install")
    assert status == 0
    assert "| 1.1.9 |" in row


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("control =", "contrl =", "bugs.forgets: Object contains unknown field `contrl`"),
        ('software = "new"', 'software = "newer"', '[software."newer"]'),
        ('software = "new", flags = "--option bug=none"', "", "needs `software`, `flags` or `environment`"),
        ("store.py", "stor.py", "stor.py does not exist"),
        ("bug=none", "bug='none", "cannot be split"),
        ("bugs.forgets", 'bugs."../up"', "matching regex"),
        ('"1.1",', '"1.1", programs = "/bin",', "relative path"),
        ('"old"', "\u201cold\u201d", "plain quotes"),
    ],
)
def test_mistake_in_the_file_is_a_usage_error(measure, capsys, old, new, message):
    with pytest.raises(SystemExit, match="2"):
        measure(catalog=CATALOG.replace(old, new))
    assert message in capsys.readouterr().err


@pytest.mark.long
def test_real_campaign_finds_a_store_without_a_disk_and_passes_its_control(measure):
    status, row = measure("--rounds", "1")
    assert "| 1 of 1 |" in row
    assert status == 0, row


@pytest.mark.long
def test_track_record_page_has_a_row_for_each_published_bug():
    page = (PUBLISHED.parents[1] / "faults/track_record.md").read_text()
    for bug in load_catalog(PUBLISHED).bugs.values():
        assert (f"| [{bug.title}]({bug.report}) |" if bug.report else f"| {bug.title} |") in page
        assert bug.system in registry.BUILT_IN or Path(bug.system).is_file()


def test_tables_mark_a_violation_that_needed_no_fault():
    campaign = {"duration_s": 1, "failures": [{"property": "G0"}], "counterexample": {"control_failed": True}}
    bug = next(iter(load_catalog(PUBLISHED).bugs.values()))
    assert track_record.Result(bug, hits=[campaign], misses=[campaign]).row().count(track_record.SEQUENTIAL) == 2

    run = {"verdict": "invalid", "reason": "why", "failed_control": "No fault was needed"}
    assert track_record.SEQUENTIAL in expected_verdicts.row("store", "", [run])
