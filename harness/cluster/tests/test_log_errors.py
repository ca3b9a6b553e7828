"""The texts are shortened from what Node.js 20, Java 17, Go and Rust print."""

import pytest

from telegraft.harness.cluster.log_errors import buried_error, error_line, exception_line, is_same_error, uncaught_error
from telegraft.harness.cluster.node import SupervisedNode

AT = "    at open (/app/errors.js:2:7)\n    at node:internal/main/run_main_module:28:49"
JAVA_AT = "\tat app.FatalErrorHandler.panic(FatalErrorHandler.java:2)\n"
GOROUTINE = "\ngoroutine 1 [running]:\nlog.Panic({0x2b?, 0x70?})\n\t/go/src/log/log.go:451 +0x6e\n"
MAIN = 'Exception in thread "main" '
PANIC = "thread 'main' (4970) panicked at r.rs:5:10:\n"
PANICKED = "thread 'main' panicked at r.rs:5:10: "
NOTE = "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace\n"
BACKTRACE = "stack backtrace:\n   0: core::panicking::panic_fmt\n             at /rustc/src/panic.rs:80:14\n"


def thrown(text, source="throw new TypeError(why) // fatal error", caret="^"):
    return f"/app/store.js:2\n{source}\n{caret}\n\n{text}\n\nNode.js v20.20.2\n"


UNCAUGHT = {
    "Error: no header": thrown(f"Error: no header\n{AT}") + "npm error code 1",
    "Error: in a bundle": thrown(f"Error: in a bundle\n{AT}", caret="   "),
    "Error [ERR_X]: no header": thrown(f"Error [ERR_X]: no header\n{AT} {{\n  severity: 'FATAL'\n}}"),
    "Error: Invalid call: no table": thrown(f"Error: \nInvalid call:\n\nno table\n{AT}"),
    "AggregateError: EPIPE": thrown(f"AggregateError\n{AT} {{\n  code: 'EPIPE'\n}}"),
    "AggregateError [EPIPE]; caused by: Error: write": thrown(
        f"AggregateError [EPIPE]: \n{AT}\nEmitted 'error' event on Socket instance at:\n{AT} {{\n"
        f"  [errors]: [\n    Error: write\n    {AT}\n  ]\n}}"
    ),
    "TypeError: fetch failed; caused by: Error: reset": thrown(
        f"TypeError: fetch failed\n{AT} {{\n  [cause]: Error: reset\n  {AT}\n}}"
    ),
    "no header": thrown("no header\n(Use `node --trace-uncaught ...` to show where the exception was thrown)"),
    "{ code: 7 }": thrown("{\n  code: 7\n}"),
    "FATAL ERROR: Allocation failed": "FATAL ERROR: Allocation failed\n 1: 0xb78db3 node::Abort() [node]\nAborted",
    "panic: no header": "panic: no header\n" + GOROUTINE * 150 + "exit status 2",
    "panic: bad config: no port": "panic: bad config:\n\tno port\n" + GOROUTINE,
    "fatal error: stack overflow": "fatal error: stack overflow\n\nruntime stack:\n" + GOROUTINE,
    "SIGSEGV: segmentation violation": f"SIGSEGV: segmentation violation\nPC=0x40866e\n{GOROUTINE}rax 0x0",
    f"{MAIN}java.lang.StackOverflowError": f"{MAIN}java.lang.StackOverflowError\n" + JAVA_AT * 400,
    f"{MAIN}Damaged: no header": f"{MAIN}Damaged: no header\n{JAVA_AT}\tSuppressed: a.IOException: closed\n"
    f"\t{JAVA_AT}\tCaused by: java.lang.Error: inner\n\t\t... 2 more",
    "Caused by: a.Damaged: root": f"{MAIN}a.Error: top\n{JAVA_AT}Caused by: a.IOException: middle\n\t... 1 more\n"
    "Caused by: a.Damaged: root\n\t... 1 more",
    f"{MAIN}a.Error: no header; caused by: a.EOFException": f"{MAIN}a.Error: no header\n{JAVA_AT}"
    "Caused by: a.EOFException\n\t... 1 more",
    "Error occurred during initialization of VM: Too small": "Error occurred during initialization of VM\nToo small",
    "Error: Could not create the Java Virtual Machine. Unrecognized option: -X": "Unrecognized option: -X\n"
    "Error: Could not create the Java Virtual Machine.\nError: A fatal exception has occurred. Program will exit.",
    f"{PANICKED}no header": f"{PANIC}no header\n{BACKTRACE}",
    f"{PANICKED}unequal left: 1 right: 2": f"{PANIC}unequal\n  left: 1\n right: 2\n{NOTE}",
    f"{PANICKED}first": f"{PANIC}first\n{NOTE}\n{PANIC}called `Result::unwrap()` on an `Err` value: Any {{ .. }}",
}

REPORTED = {
    "Error: Os { code: 2 }": "Error: Os { code: 2 }",
    "Error: no header": "Error: no header\nError: cannot go on",
    "Error: cannot open; caused by: no header": "Error: cannot open\n\nCaused by:\n    0: reading\n    1: no header",
    "Error: Could not find or load main class A; caused by: a.ClassNotFoundException: A": "Error: Could not find or "
    "load main class A\nCaused by: a.ClassNotFoundException: A",
    "failed: Error: no header": f"failed: Error: no header\n{AT}\nerror Command failed with exit code 1.",
    "2027/01/04 15:32:57 open a: no such file": f"2027/01/04 15:32:56 http: panic serving a: b\n{GOROUTINE}"
    "2027/01/04 15:32:57 open a: no such file",
    "memory allocation of 9 bytes failed": f"memory allocation of 9 bytes failed\n{NOTE}",
}


@pytest.mark.parametrize(("error", "log"), [*UNCAUGHT.items(), *REPORTED.items()], ids=lambda text: text[:30])
@pytest.mark.parametrize("indent", ["", "  "])
def test_the_error_is_quoted_without_source_frames_or_earlier_errors(error, log, indent):
    lines = ["ERROR a peer is down", *log.splitlines()]
    text = "\n".join(indent + line for line in lines)
    assert error_line(text) == error
    assert uncaught_error(text) == (error if log in UNCAUGHT.values() else "")


@pytest.mark.parametrize(
    "lines",
    [
        ["opening", "[ERROR] no header", "Error: exit status 1"],
        ["opening", "FATAL no header", "Error: cannot go on"],
        ["opening", "FATAL no header", "SIGABRT: abort", GOROUTINE],
        ["opening", "error: no header", "2027/01/04 15:32:57 stopping"],
        ["opening", "ERROR:  syntax error", "LINE 1: selec", "        ^"],
        ["opening", "npm error Missing script", "npm error A complete log is in a.log"],
        ["opening", "at offset 5 (no header)"],
    ],
)
def test_other_programs_keep_their_first_error(lines):
    assert error_line("\n".join(lines)) == lines[1]


def test_an_exception_before_the_searched_lines_is_not_quoted():
    log = f"a.IOException: old\n{JAVA_AT}" + "serving\n" * 200 + "no header"
    assert (error_line(log), exception_line(log)) == ("no header", "")


def test_a_logged_error_is_buried_only_while_few_lines_follow_it():
    log = f"Error: no header\n{AT}\nstopping\n"
    assert buried_error(log) == "Error: no header stopping"
    assert buried_error(log + "row\n" * 2) == ""


@pytest.mark.parametrize("end", ["", " because of the header" * 30])
def test_an_error_equals_itself_with_other_numbers(end):
    def quoted(port, verb="open"):
        return error_line(thrown(f"Error: port {port}{end}\n{AT} {{\n  [cause]: Error: {verb} {port}\t{end}.\n}}"))

    assert is_same_error(quoted(9), quoted(65000))
    assert not is_same_error(quoted(9), quoted(9, "read"))


@pytest.mark.parametrize(("frames", "begins"), [(1, "  /app/store.js:2"), (9, "  Error: no header\n  ...\n")])
def test_the_last_words_of_a_node_include_the_error_above_its_frames(frames, begins, tmp_path):
    node = SupervisedNode(1, tmp_path / "1.log", list)
    node.log_path.write_text(thrown("Error: no header" + f"\n{AT}" * frames))
    assert node.last_words().startswith(begins)
    assert node.last_words().endswith(node.log_tail())


@pytest.mark.parametrize(
    "lines",
    [
        ["ERROR giving up", "java.io.IOException: no header", "\tat Store.open(Store.java:7)", "ERROR exit code 1"],
        ["opening", "panic: no header", "goroutine 1:", "\truntime/panic.go:9"],
        ["[Note] opening", "[ERROR] no header", "[ERROR] Aborting"],
        ["opening", "no header", ""],
    ],
)
def test_the_error_line_is_the_cause_and_not_what_follows_it(lines):
    assert error_line("\n".join(lines)) == lines[1]


@pytest.mark.parametrize(
    ("log", "chosen"),
    [
        ("TRACE_queue.Empty\nerror: corrupt log", "error: corrupt log"),
        ("TRACEValueError: bad sum\nException ignored in atexit\nTRACEstore.Closed: closed", "ValueError: bad sum"),
        ("TRACEValueError: bad sum\nTRACESystemExit: 3", "ValueError: bad sum"),
    ],
)
def test_an_exception_that_is_not_the_cause_is_not_quoted(log, chosen):
    assert error_line(log.replace("TRACE", 'Traceback:\n  File "a.py", line 3, in f\n')) == chosen
