"""What is new counts as progress, and what a loop repeats does not."""

import os

import pytest

from telegraft.harness.cluster import reaper
from telegraft.harness.cluster.network.links import CLIENTS, Links
from telegraft.harness.cluster.network.proxy import Direction
from telegraft.harness.crash_images.recovery import progress_signs
from telegraft.harness.crash_images.recovery.progress_signs import Files, Messages, Output, Traffic

STEPS = 12

SNAPSHOT = bytes(range(256)) * 64


def append(path, text):
    with path.open("a") as file:
        file.write(text)


def replace(path, content):
    path.with_suffix(".tmp").write_bytes(content)
    path.with_suffix(".tmp").rename(path)


def write_in_place(path, step):
    with path.open("r+b" if path.exists() else "wb") as file:
        file.truncate(2 * progress_signs.READ_BYTES)
        file.seek(progress_signs.READ_BYTES + step)
        file.write(b"x")
    os.utime(path, ns=(step, step))


def write_briefly(path, step):
    if step % 2:
        path.unlink()
    else:
        path.write_bytes(os.urandom(8))


def rename_when_complete(path, step):
    if step % 2:
        path.rename(path.with_name(f"segment-{step}"))
    else:
        path.write_bytes(b"\0%d" % step)


def replace_by_another_name(path, step):
    path.with_name(f"state-{step}").write_bytes(b"\0%d" % step)
    path.with_name(f"state-{step - 1}").unlink(missing_ok=True)


def copy_own_download(path, step):
    if step:
        path.with_suffix(".new").write_bytes(SNAPSHOT[: 5000 + 100 * step])
    else:
        path.write_bytes(SNAPSHOT)


FILE_CHANGES = {
    "copies what it has downloaded": (copy_own_download, True),
    "cuts its undo log": (lambda path, n: path.write_bytes(SNAPSHOT[: 9000 - 100 * n]), True),
    "names its state after its position": (replace_by_another_name, True),
    "leaves markers": (lambda path, n: path.with_name(f"done-{n}").touch(), True),
    "logs a progress bar": (lambda path, n: append(path, f"\rreplaying the log: {n}%"), True),
    "appends entries as text": (lambda path, n: append(path, f"{n} /a/{n}\n"), True),
    "appends equal entries": (lambda path, n: append(path, "add 1\n"), True),
    "downloads a snapshot": (lambda path, n: path.write_bytes(SNAPSHOT[: 1000 * n]), True),
    "replaces its state": (lambda path, n: replace(path, b"%4d" % n), True),
    "fills a preallocated file": (write_in_place, True),
    "renames each segment": (rename_when_complete, True),
    "logs its position": (lambda path, n: append(path, f"12:00:{n:02} applied entry {n}\n"), True),
    "saves the same snapshot": (lambda path, n: replace(path, SNAPSHOT), False),
    "leaks copies": (lambda path, n: path.with_name(f"copy-{n}").write_bytes(SNAPSHOT), False),
    "is caught while it copies": (lambda path, n: path.write_bytes(SNAPSHOT[: 5000 + 100 * n if n else None]), False),
    "deletes its temporary file": (write_briefly, False),
    "logs an error": (lambda path, n: append(path, f"12:00:{n:02} cannot install snapshot 7\n"), False),
    "logs a word": (lambda path, n: append(path, "waiting\n"), False),
}


@pytest.mark.parametrize("name", FILE_CHANGES)
def test_files_show_progress_only_with_new_content_that_lasts(name, tmp_path):
    change, is_progress = FILE_CHANGES[name]
    files = Files(tmp_path, Messages())
    files.changed()
    signs = []
    for step in range(STEPS):
        change(tmp_path / "file", step)
        signs.append(files.changed())
    assert any(signs[STEPS // 2 :]) == is_progress


@pytest.mark.parametrize(
    "change",
    [
        lambda home, n: (home / "new").write_bytes(SNAPSHOT[: 5000 + 100 * n]),
        lambda home, n: (home / "0").write_bytes(SNAPSHOT[: 5000 + 100 * n]),
        lambda home, n: (home / f"copy-{n}").write_bytes((home / str(n)).read_bytes()),
        lambda home, n: (home / str(n)).unlink(),
    ],
    ids=["copies a file", "writes a leftover anew", "copies one file after another", "removes them"],
)
def test_first_use_of_the_files_that_were_there_is_progress(change, tmp_path):
    for number in range(STEPS):
        (tmp_path / str(number)).write_bytes(SNAPSHOT + b"%d" % number)
    files = Files(tmp_path, Messages())
    files.changed()
    signs = []
    for step in range(STEPS):
        change(tmp_path, step)
        signs.append(files.changed())
    assert all(signs[1:])


@pytest.mark.parametrize(
    ("text", "is_progress"),
    [
        ("replaying {n} of 99\r", True),
        ("\rreplaying {n} of 99", True),
        ("\b\b{n:2}", True),
        (".", True),
        ("{long} {n}\n", True),
        ("waiting for the leader\r", False),
        ("the leader\nwaiting for ", False),  # from a buffer that ends within a line
        ("", False),
    ],
)
def test_output_shows_progress_however_its_lines_end(text, is_progress, tmp_path):
    output = Output(tmp_path / "log", Messages())
    signs = []
    for step in range(STEPS):
        append(tmp_path / "log", text.format(n=step, long="x" * 2 * progress_signs.HEAD_BYTES))
        signs.append(output.has_news())
    assert set(signs[STEPS // 2 :]) == {is_progress}


def test_output_is_news_although_its_log_has_been_cut(tmp_path, monkeypatch):
    monkeypatch.setattr(reaper, "MAX_LOG_BYTES", 400)
    monkeypatch.setattr(reaper, "KEPT_BYTES", 100)
    log = tmp_path / "log"
    append(log, "an old line\n" * 33)
    output = Output(log, Messages())
    with log.open("ab") as file:
        reaper.append_to_log(file.fileno(), str(log), b"entry 1\n")
    assert log.stat().st_size < 300
    assert (output.has_news(), output.has_news()) == (True, False)


@pytest.mark.parametrize(
    ("line", "is_progress"),
    [
        ("replayed {n} entries", True),
        ("WARN cannot serve: {n} entries behind", True),
        ("error: only {n} of 400", True),
        ("2026-08-01T12:00:0{n}.5Z waiting for the leader", False),
        ("180000000{n}.25 waiting for the leader", False),
        ('{{"ts": {n}, "msg": "waiting"}}', False),
        ("fetched 40 entries from 10.0.0.1:4000{n} in {n} ms, attempt {n}", False),
        ("[   1{n}.123456] waiting for the leader", False),
        ("INFO 2026-08-01 12:00:0{n},123 waiting for the leader", False),
        ("WARN repairing corrupt block {n}", True),
        ("1{n}.5% done", True),
        ("replayed up to 2026-08-01 12:00:0{n}", True),
        ("12:00:00 checkpoint=2026-08-01T11:00:0{n}", True),
        ("at offset 123456789{n}", True),
        ("ETA 00:01:0{n}", True),
        ("ready in {n} s", True),
        ("lag: {n} ms", True),
    ],
)
def test_a_message_is_new_unless_only_incidental_numbers_differ(line, is_progress):
    messages = Messages()
    assert [messages.read([line.format(n=n)]) for n in range(3)] == [True, is_progress, is_progress]


def test_the_most_telling_line_is_an_error_that_recurs():
    messages = Messages()
    noise = ["Traceback (most recent call last):", "    raise error", "BrokenPipeError: 32", "WARN slow", "GET / 503"]
    messages.read(["cannot open a.tmp (1)", *noise, "cannot open a.tmp (2)", "error: no metrics", *noise])
    assert messages.most_telling == "cannot open a.tmp (2)"


@pytest.mark.parametrize(
    ("piece", "is_progress"),
    [
        (lambda n: b"entry %d" % n, True),
        (lambda n: SNAPSHOT[100 * n :], False),
        (lambda n: b"HTTP/1.1 200 OK\r\nDate: Mon, %d Aug\r\n\r\n[]" % n, False),
        (lambda n: b'{"now": "12:00:0%d.25"}' % n, False),
    ],
)
def test_traffic_is_new_unless_it_has_arrived_before(piece, is_progress):
    traffic = Traffic()
    for n in range(3):
        traffic.receive(piece(n))
        assert traffic.has_news() == (is_progress or n == 0)


def test_only_what_peers_send_to_the_member_is_tapped():
    links = Links({(i, j, "port"): ("", 0) for i in (CLIENTS, 1, 2, 3) for j in (1, 2, 3)})
    with links.tapping(3, print):
        tapped = {(i, j, direction) for (i, j, _), link in links.routes.items() for direction in link.taps}
    assert tapped == {(n, 3, Direction.FORWARD) for n in (1, 2)} | {(3, n, Direction.BACKWARD) for n in (1, 2)}
    assert not any(link.taps for link in links.routes.values())
