"""Writes and renders the content of a verdict.json, which tests vary key by key."""

from telegraft.harness.report import summary
from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.verdict.decide import result_of
from telegraft.harness.verdict.remarks import HARNESS_RUN


def verdict_record(params, findings, **keys):
    return result_of(params, findings, **keys).record()


def sentences(remarks):
    return [remark.sentence(HARNESS_RUN) for remark in remarks]


def headline(record):
    return summary.headline(saved_result(record), HARNESS_RUN)


def headline_text(record):
    return summary.headline_text(saved_result(record), HARNESS_RUN)


def show(record, console):
    summary.show(saved_result(record), HARNESS_RUN, console)
