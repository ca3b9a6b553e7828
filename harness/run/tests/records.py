"""Writes and renders the content of a verdict.json, which tests vary key by key."""

from telegraft.harness.report.remarks import HARNESS_RUN
from telegraft.harness.report.tests.saved_results import saved_result
from telegraft.harness.run import summary
from telegraft.harness.run.verdict import result_of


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
