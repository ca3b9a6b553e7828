"""Writes and renders the content of a verdict.json, which tests vary key by key."""

from telegraft.harness.report.remarks import HARNESS_RUN
from telegraft.harness.report.result import Result
from telegraft.harness.run import summary
from telegraft.harness.run.verdict import result_of


def verdict_record(params, findings, **keys):
    return result_of(params, findings, **keys).record()


def sentences(remarks):
    return [remark.sentence(HARNESS_RUN) for remark in remarks]


def headline(record):
    return summary.headline(Result.model_validate(record), HARNESS_RUN)


def headline_text(record):
    return summary.headline_text(Result.model_validate(record), HARNESS_RUN)


def show(record, console):
    summary.show(Result.model_validate(record), HARNESS_RUN, console)
