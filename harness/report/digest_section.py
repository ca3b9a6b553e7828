"""Renders the report section on members that did not agree on a file's ``digest``."""

from linearizability.shared_output.html_document import note, section
from linearizability.shared_output.markup import EMPTY, Html
from telegraft.harness.report.crash_findings import digest_listings
from telegraft.harness.report.crash_section import listing
from telegraft.harness.report.recorded_run import RecordedRun


def digest_section(run: RecordedRun) -> Html:
    """Return ``EMPTY`` unless the comparison after the workload has failed."""
    outcome = run.verdict.digest
    if outcome is None or outcome.verdict == "valid" or not any(outcome.outputs.values()):
        return EMPTY
    about = note("The command ran for all members at once, after the final reads. This is its last output for each.")
    listings = (listing(label, lines) for label, lines in digest_listings(outcome.outputs).items())
    return section("digest", "Digests of the members", about, listings)
