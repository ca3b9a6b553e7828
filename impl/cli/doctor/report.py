"""``telegraft doctor``: reports on a data directory, or moves the files of a corrupt one into a quarantine folder."""

import time
from collections.abc import Iterator
from pathlib import Path

import msgspec

from telegraft.impl.chat.store.database import StateUnusable, check_sqlite_version
from telegraft.impl.cli.doctor.inspection import CertificateReport, Report, Verdict, examine
from telegraft.impl.cli.options import OPEN_REGISTRATION
from telegraft.impl.cli.ownership import keeping_owner
from telegraft.impl.cli.path_limits import check_path_length
from telegraft.impl.cli.safety_copies import describe_copy
from telegraft.impl.raft.messages import Configuration
from telegraft.impl.runtime.checksum import SLOW_CHECKSUM_ADVICE, slow_checksum_warning
from telegraft.impl.runtime.config import ConfigError, NodeConfig, is_configured_by_environment, load_config
from telegraft.impl.runtime.entry_time import describe_entry
from telegraft.impl.runtime.output import EXIT_FAILED, EXIT_USAGE, print_confirmation, print_error, print_result
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.errors import DiskFull, StorageError
from telegraft.impl.storage.repair.quarantine import set_aside
from telegraft.impl.transport.tls.expiry import HOW_TO_RENEW, WARNING_DAYS, Expiry

EXIT_STATUS: dict[Verdict, int] = {
    "healthy": 0,
    "torn tail": 0,
    "damaged": EXIT_FAILED,
    "not formatted": EXIT_USAGE,
    "in use": EXIT_USAGE,
    "unreadable": EXIT_USAGE,
}


def describe_members(configuration: Configuration) -> str:
    """Return a one-line list of the voters and learners of a Raft configuration."""
    if not configuration.members:
        return "no members yet"
    words = f"voters {', '.join(map(str, configuration.voters))}"
    if configuration.outgoing:
        words += f" jointly with the outgoing {', '.join(map(str, configuration.outgoing))}"
    if configuration.learners:
        words += f"; learners {', '.join(map(str, configuration.learners))}"
    return words


def format_report(report: Report) -> list[str]:
    lines = [f"{report.directory}: {report.verdict}"]
    lines += _log_lines(report)
    lines += _state_lines(report)
    lines += [f"  {describe_copy(copy)}" for copy in report.safety_copies]
    lines += _certificate_lines(report)
    if report.advice:
        lines.append(report.advice)
    return lines


def _log_lines(report: Report) -> Iterator[str]:
    if report.identity is not None:
        directory = report.directory_id or "without an id"
        yield f"  {report.identity}; identity file of format {report.format}; directory {directory}"
        if report.incarnation not in (0, report.identity.incarnation):
            yield f"  incarnation since its last repair: {report.incarnation}"
        vote = f"voted for node {report.voted_for}" if report.voted_for else "no vote"
        yield f"  hard state: term {report.term}, {vote}"
        if report.base is None:
            yield "  base: none"
        else:
            base = report.base
            yield (
                f"  base: entry {base.index}, term {base.term}; {describe_members(base.configuration)} (since entry "
                f"{base.configuration_index})"
            )
        is_cut_short = report.damaged_file.endswith(".segment")
        extent = " (it is read no further than the damaged part)" if is_cut_short else ""
        yield f"  log: up to entry {report.last_index}, {len(report.segments)} segments{extent}"

    for segment in report.segments:
        held = (
            f"entries {segment.first_index}-{segment.last_index}, terms {segment.first_term}-{segment.last_term}"
            if segment.last_index
            else "no entries"
        )
        yield (
            f"    {segment.name}: {held}, {segment.frames} frames, {segment.used_bytes:,} bytes used, "
            f"{segment.free_bytes:,} free"
        )


def _state_lines(report: Report) -> Iterator[str]:
    for snapshot in report.snapshots:
        state = snapshot.problem or "verified"
        yield (
            f"  snapshot {snapshot.name}: entry {snapshot.index}, term {snapshot.term}, {snapshot.size_bytes:,} bytes, "
            f"{state}"
        )
    if report.recoverable_index is not None and report.reached_index is not None:
        recoverable = describe_entry(report.recoverable_index, report.recoverable_time_ms)
        reached = describe_entry(report.reached_index, report.reached_time_ms)
        yield f"  best copy: up to {recoverable}; the node had reached at least {reached}"
    if report.pins:
        yield f"  pins: records the directories of {report.pins} peers"

    if report.applied_index is not None:
        yield f"  chat.db: applied up to {describe_entry(report.applied_index, report.applied_time_ms)} at least"
    if report.state_differences == []:
        yield "  chat.db: every row matches the snapshot and the log"
        yield "    not checked: other nodes, and damage from before the snapshot; run `telegraft cluster compare`"
    if report.needs_sessions is not None:
        yield f"  access: {access(report)}"
    if report.needs_sessions and report.is_registration_open:
        yield f"    {OPEN_REGISTRATION}"
    if report.state_problem:
        yield (
            f"  chat.db: cannot be read ({report.state_problem}); the next start sets it aside and rebuilds it from "
            "snapshot and log"
        )


def _certificate_lines(report: Report) -> Iterator[str]:
    for certificate in report.certificates:
        if certificate.days is None:
            yield f"  certificate {certificate.file}: cannot be read"
            continue
        renew = f"; {HOW_TO_RENEW}" if certificate.days < max(WARNING_DAYS) else ""
        yield f"  certificate {certificate.file}: {certificate.days} days until it expires{renew}"


def access(report: Report) -> str:
    """Return the report's sentence on whether the node requires login or trusts user ids."""
    if report.needs_sessions:
        return "login is required"
    return "login is required, except at a node with the option trust_user_header"


def _set_aside(directory: Path) -> int:
    """Move a damaged data directory's files to a quarantine folder and format it anew. Print the operator's next steps
    and return the exit status. Raises ``StorageError``."""
    if (verdict := examine(directory).verdict) in ("healthy", "torn tail", "in use"):
        return print_error(f"{directory} is {verdict}: nothing was set aside.")
    try:
        made = set_aside(RealDisk(), directory)
    except DiskFull as error:
        return print_error(
            f"there is no space in {directory} for a new log ({error.needed_bytes:,} bytes). The old files are kept. "
            "Free some space on this file system, and repeat the command to finish."
        )
    print_confirmation(
        f"Everything is kept in {made.folder}; the directory is formatted as {made.after}.\n"
        "It does not vote until it is a member again. On any working node of the cluster:\n"
        f"  1. telegraft member remove {made.before.node_id} --cluster URL\n"
        "  2. start this node: telegraft node --config FILE\n"
        "  3. telegraft member add URL_OF_THIS_NODE --cluster URL\n"
        "It then copies the state from its peers. Keep the folder until it has caught up (telegraft member list).\n"
        "These steps need a majority of other voters. Without one, as for a sole voter, run `telegraft recover` "
        "instead, which uses the folder."
    )
    return 0


def _certificates_of(config: NodeConfig) -> list[CertificateReport]:
    """Report on each certificate file, and on the CA's if it expires before the peer certificate."""
    expiries = [Expiry(file) for file in (config.peer_certificate, config.http_certificate) if file is not None]
    if config.peer_certificate is not None:
        expiries.append(Expiry(config.peer_certificate, config.peer_ca))
    days = {str(expiry.file): expiry.days(time.time()) for expiry in expiries}
    return [CertificateReport(file, days[file]) for file in sorted(days)]


def main(
    directory: Path | None,
    *,
    as_json: bool = False,
    aside: bool = False,
    config: Path | None = None,
    compare_state: bool = False,
) -> int:
    """Run ``telegraft doctor`` and return the exit status: 0 if healthy, 1 if damaged, 2 if it cannot be inspected.
    The directory defaults to that of the node that ``config`` or the environment describes."""
    try:
        check_sqlite_version()
        if problem := slow_checksum_warning():
            print_error(f"{problem}, and so is this inspection: {SLOW_CHECKSUM_ADVICE}.")
        directory = directory or load_config(config).data_dir
        check_path_length(directory)
        if aside:
            with keeping_owner(directory):
                return _set_aside(directory)
        loaded = load_config(config) if config is not None or is_configured_by_environment() else None
    except (StateUnusable, StorageError, ConfigError) as error:
        return print_error(error)
    with keeping_owner(directory):  # it may create the lock files
        report = examine(directory, compare_state=compare_state, program=loaded.state_machine if loaded else None)
    if loaded is not None:
        report.certificates = _certificates_of(loaded)
        report.needs_sessions = report.needs_sessions or not loaded.trust_user_header
        if not loaded.erase_hours:
            report.safety_copies = [msgspec.structs.replace(copy, expires=False) for copy in report.safety_copies]
    words = msgspec.json.encode(report).decode() if as_json else "\n".join(format_report(report))
    return print_result(words, EXIT_STATUS[report.verdict])
