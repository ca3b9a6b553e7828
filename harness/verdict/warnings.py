"""The warnings beside a verdict, in the order in which it shows them. Their codes and fields are public."""

from telegraft.harness.verdict.remarks import Command, PossibleCause, Suspicion


class AboutFile(Suspicion, code="about-file"):
    """The run does not use a key of the service's TOML file, such as ``model`` beside ``load``."""

    detail: str


class OldData(Suspicion, code="old-data"):
    """The ``key`` had a ``value``, in JSON, before the workload, so the run used other keys."""

    template = (
        "the service did not start empty: the key {key} had the value {value}, so this run used other keys. {detail}"
    )
    key: str
    value: str
    detail: str


class NodesNotAsked(Suspicion, code="nodes-not-asked"):
    """The client program sent no request to these ``nodes``, so the verdict covers only the others."""

    nodes: list[int]

    def sentence(self, command: Command) -> str:
        nodes = " or ".join(f"node {node}" for node in self.nodes)
        return f"the client sent no request to {nodes}, so the verdict covers only the other nodes"


class FileShared(Suspicion, code="file-shared"):
    """Several nodes write the same files, of which ``paths`` has a few. The run had no faults between them."""

    template = "{detail}. On separate machines, they could not"
    paths: list[str]
    detail: str


class SharedFileSuspected(PossibleCause, code="shared-file-suspected"):
    """The violation may be due to files with several writers, of which ``paths`` has a few."""

    template = "{detail}. If each should have its own, that may be the cause"
    paths: list[str]
    detail: str


class NoPeerTraffic(PossibleCause, code="no-peer-traffic"):
    """The nodes sent each other nothing, so they may be separate servers."""

    def sentence(self, command: Command) -> str:
        advice = f"for one server, use --nodes 1{command.redirect('--nodes')}"
        return f"the nodes sent each other nothing. Check that they form a cluster; {advice}"


class WritesNeverRead(PossibleCause, code="writes-never-read"):
    """No read returned a written value."""

    is_eventual: bool

    def sentence(self, command: Command) -> str:
        workers = ", that any worker runs, and that `patience_s` covers its delay" if self.is_eventual else ""
        return f"no read ever returned a written value. Check that reads and writes reach the same data{workers}"


class CasNeverSwapped(PossibleCause, code="cas-never-swapped"):
    """Every compare-and-set reported a mismatch."""

    template = "no `cas` ever succeeded. Check its request, and the order of the old and the new value"


class WorkerSuspected(PossibleCause, code="worker-suspected"):
    """The system has workers, but its ``model`` requires that each add is visible at once."""

    template = 'if a worker applies the adds after the response, write model = "eventual-{model}"'
    model: str


class AccountsAppeared(PossibleCause, code="accounts-appeared"):
    """A read of the bank had accounts that the first one lacked."""

    template = "new accounts appeared. Check that all exist from the start"


class ErrorTakenForRefusal(PossibleCause, code="error-taken-for-refusal"):
    """``false`` lists the server error ``status``, which an update had."""

    template = "`false` takes status {status} for an update that had no effect. If that is not certain, remove it"
    status: int


class SentAgainSuspected(PossibleCause, code="sent-again-suspected"):
    """A client acknowledged the update with the index ``operation``, although a fault had reset its connection."""

    template = (
        "the client acknowledged operation {operation} although the harness reset its connection meanwhile, so it "
        "may have sent that update again. Unless you are testing that, turn off the retries of its library"
    )
    operation: int


class ServerKilled(Suspicion, code="server-killed"):
    """The command of these ``nodes`` exited on its stop signal and left processes running, which were then killed."""

    nodes: list[int]
    detail: str


class AboutHistory(Suspicion, code="about-history"):
    """A warning that ``telegraft check`` gives for the history or its model."""

    detail: str


class AboutSteps(Suspicion, code="about-steps"):
    """A warning about the logged steps, or about the model that ``protocol`` names."""

    detail: str


class ActionChangedNothing(Suspicion, code="action-changed-nothing"):
    """The ``while_down`` of this ``action`` changed no file of its members. That is normal for a backup."""

    template = "`while_down` of {action} changed no file of its member; if it should, check its paths"
    action: str


class RunNotShortened(Suspicion, code="run-not-shortened"):
    """``--fail-fast`` could not watch for a violation, for example because the model is an eventual one."""

    template = "this run cannot fail fast, and goes on to its end: {detail}"
    detail: str


class OtherWarning(Suspicion, code="warning"):
    """Any other warning, which has only a text."""

    detail: str
