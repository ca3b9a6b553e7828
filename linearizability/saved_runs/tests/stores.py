"""Writes small runs in the layout of Jepsen's store, and checks them."""

import json
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO

from linearizability.__main__ import main

STAMP = "20250102T030405.000+0100"

RECOVERY = "recovery"
"""Stands for Maelstrom's wait before the final reads."""


def call(f, request="nil", reply=None, *, process=0, outcome="ok", final=False):
    """Describe a call, with its values in EDN."""
    return process, f, request, request if reply is None else reply, outcome, final


def add(value, f="add", **more):
    return call(f, value, **more)


def read(value, **more):
    return call("read", "nil", value, **more)


def edn_and_text(calls):
    edn = []
    text = []
    time = 0
    for each in calls:
        if each == RECOVERY:
            time += 10**10
            continue
        process, f, request, reply, outcome, final = each
        for kind, value in (("invoke", request), (outcome, reply)):
            time += 1000
            mark = ", :final? true" if final else ""
            edn.append(f"{{:time {time}, :type :{kind}, :process {process}, :f :{f}, :value {value}{mark}}}\n")
            text.append(f"{process}\t:{kind}\t:{f}\t{value}\n")
    return "".join(edn), text


def message(text, logger="jepsen.core"):
    return f"2025-01-02 03:04:05,000{{GMT}}\tINFO\t[jepsen test runner] {logger}: {text}\n"


FINISHED = message("Run complete, writing") + message("Analyzing...")
CRASHED = message("Test crashed!") + "clojure.lang.ExceptionInfo: Node n1 exited with status 3. It wrote:\n"


def save(store, name, calls, *, options="", test_map="", end=FINISHED, stamp=STAMP, is_maelstrom=True):
    """Write a run with all its files, and return its folder."""
    folder = store / name / stamp
    folder.mkdir(parents=True)
    edn, text = edn_and_text(calls)
    program = f"-w {name} --bin ./node" if is_maelstrom else "--password hunter2"
    log = message("Command line:") + f"lein run test {program} {options}\n"
    log += message("Running test:") + f'{{:concurrency 2\n :db\n #object[a.B 0x1 "a"]\n {test_map}}}\n\n'
    log += "".join(message(line.rstrip(), "jepsen.util") for line in text) + end
    (folder / "jepsen.log").write_text(log)
    (folder / "history.edn").write_text(edn)
    (folder / "history.txt").write_text("".join(text))
    return folder


def bare(folder, calls):
    """Write a history that belongs to no run, and return its path."""
    path = folder / "history.edn"
    path.write_text(edn_and_text(calls)[0])
    return path


def keep_only(folder, *names):
    for file in folder.iterdir():
        if file.name not in names:
            file.unlink()
    return folder


def checked(path, *options):
    """Return the JSON object of the command, with its exit ``code`` and its ``text``."""
    with redirect_stdout(StringIO()) as output, redirect_stderr(StringIO()) as text:
        code = main([str(path), *map(str, options), "--json"])
    return json.loads(output.getvalue()) | {"code": code, "text": text.getvalue()}


ECHOES = [call("echo", '"hi"', '{:echo "hi", :type "echo_ok"}')]
WRONG_ECHOES = [call("echo", '"hi"', '{:echo "ho", :type "echo_ok"}')]
