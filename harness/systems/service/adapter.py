"""Turns the description of a service into a ``System``."""

import math
import os
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import Any, ClassVar, TypeAlias

import trio

from telegraft.harness.cluster.network.direct_stream import connect
from telegraft.harness.cluster.node import Stops, SupervisedNode
from telegraft.harness.cluster.restart_policy import RestartPolicy
from telegraft.harness.cluster.topology import FRONT, host_names
from telegraft.harness.params.defaults import DEFAULT_CLIENTS
from telegraft.harness.systems.adapter_calls import FAILOVER_SHARE
from telegraft.harness.systems.reply_limits import noting_refusals
from telegraft.harness.systems.service.action_table import action_commands, declared_faults, method_name, with_nounset
from telegraft.harness.systems.service.client_program import ClientProgram, ProgramSettings
from telegraft.harness.systems.service.commands import Call, Invocation
from telegraft.harness.systems.service.description import (
    HEALTHY,
    LEADER,
    Description,
    at_line,
    own_protocol,
    own_workload,
    read_description,
)
from telegraft.harness.systems.service.http_client import HttpClient, SeenStatuses
from telegraft.harness.systems.service.load_client import LoadClient
from telegraft.harness.systems.service.node_program import NodeProgram
from telegraft.harness.systems.service.plain_paths import PlainPaths
from telegraft.harness.systems.service.replies import typed_reply
from telegraft.harness.systems.system import NotDone, Site, System, UnknownOutcome
from telegraft.harness.workloads.adapter_error import AdapterError
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.load_workload import LOAD, LOAD_TIMEOUT_S, LoadWorkload
from telegraft.harness.workloads.recorded_calls import PINNED_WRITERS
from telegraft.harness.workloads.words import Words
from telegraft.harness.workloads.workload import Workload

Client: TypeAlias = ClientProgram | HttpClient

ATTRIBUTES = {"keeps_startup_names", "scratch_files", "fault_s", "operation_timeout_s", "patience_s"}
"""The keys that set the attribute of ``System`` with their name."""

LATE_ANSWER_TIMEOUTS = 2
"""The operation timeouts after which a silent client program is replaced."""


def adapter_for(file: Path) -> type[DescribedService]:
    """Return the adapter class for a TOML file. Raises ``ConfigError``."""
    description, warnings = read_description(file)
    models = [model for model in (description.model, *WORKLOADS) if not description.missing_requests(model)]
    if description.load:
        models.insert(0, LOAD)
    # The instances of an application rarely elect a leader, so its client is asked only if the file says so.
    asks_client = bool(description.client) and (bool(description.has_leader) or not description.tier)
    can_name_leader = asks_client or LEADER in description.http
    commands = action_commands(description.action)
    attributes = description.model_dump(include=ATTRIBUTES) | {
        "description": description,
        "workload_class": own_workload(file, description),
        "protocol": own_protocol(file, description),
        "warnings": tuple(warnings),
        "faults": tuple(declared_faults(description.action)),
        **{method_name(place): _action_method(place, words) for place, words in commands.items()},
        "file": file.resolve(),
        "folder": file.resolve().parent,
        "name": file.stem,
        "_message_words": _words(file, description),
        "models": tuple(dict.fromkeys(models)),
        "has_leader": can_name_leader and description.has_leader is not False,
    }
    if description.load and "operation_timeout_s" not in description.model_fields_set:
        attributes["operation_timeout_s"] = LOAD_TIMEOUT_S
    return type(DescribedService.__name__, (DescribedService,), attributes)


def _action_method(place: tuple[str, ...], words: list[str]) -> Callable[[DescribedService, Site], Awaitable[None]]:
    async def method(service: DescribedService, site: Site) -> None:
        call = Call()
        try:
            await service.run_command(with_nounset(words), call, site)
        finally:
            if call.status != 0:
                call.log(method_name(place), f"{site.host_name}:")
        if call.status != 0:
            raise NotDone(call.describe_failure())

    return method


def _words(file: Path, description: Description) -> Words:
    request = "request or reply in the client program" if description.client else "route or `reply` in [http]"
    return Words(
        mistakes=f"a wrong {request}, a wrong `model` in {file.name}",
        name=f"the file {file.name}",
        data_folder="their working directories or `volumes`",
        address_advice="The client must use the address in its variable HOST",
        model_advice="A model needs a request for each of its operations. The built-in ones are {}",
        padding_advice=f"value-bytes is not available with a TOML file such as {file.name}",
        terms={
            "models": f"`model` in {file.name}",
            "ask": "the client program" if description.client else "the request in [http]",
            "commands": f"`command` in {file.name}",
            "connect": "connecting to `port`",
            "is_healthy": f"`{HEALTHY}`",
            "leader": f"`{LEADER}`",
            **{method_name(place): f"`{place[-1]}`" for place in action_commands(description.action)},
        },
    )


class DescribedService(System):
    """The base of the classes that ``adapter_for`` creates."""

    description: ClassVar[Description]
    workload_class: ClassVar[type[Workload] | None]  # if ``model`` names a Python file
    protocol: ClassVar[Path | None]  # the model of the steps
    warnings: ClassVar[tuple[str, ...]]  # about the file
    file: ClassVar[Path]
    folder: ClassVar[Path]  # that of the file

    _message_words: Words

    ports = ("client",)
    own_network = True

    def __init__(self, model: str = "", chosen: Mapping[str, str] | None = None) -> None:
        super().__init__(model, chosen)
        self._clients: list[Client] = []
        self._idle: dict[str, list[Client]] = defaultdict(list)  # by host
        self._claimants: list[int] = []  # the nodes that say that they lead, the newest last
        self._stops: dict[int, Stops] = defaultdict(Stops)  # by node
        self.statuses = SeenStatuses()
        self.plain_paths = PlainPaths()
        self._has_seen_follower = False
        self._has_seen_rivals = False
        self._has_had_answer = False
        self._shares_clients = False  # between the health check and the operations
        self.use_direct_addresses: Callable[[], None] | None = None
        """Makes the nodes' host names lead past all link faults, for the process that calls it."""
        if self.model == LOAD:
            self._message_words = self._message_words._replace(terms={**self._message_words.terms, "ask": "`load`"})

    # --- nodes ---

    @cached_property
    def programs(self) -> dict[str, NodeProgram]:
        """What the nodes of each tier run, beginning with the front."""
        top = self.description
        programs = {FRONT: NodeProgram(top, self.folder, self.plain_paths, top.variables)}
        for name, tier in top.tier.items():
            inherited = {
                "environment": top.environment | tier.environment,
                "scratch_files": top.scratch_files + tier.scratch_files,
            }
            keys = tier.model_copy(update=inherited)
            programs[name] = NodeProgram(keys, self.folder, self.plain_paths, top.variables)
        return programs

    def program_of(self, site: Site) -> NodeProgram:
        tiers = (name for name, tier in self.description.tier.items() if site.host_name in host_names(name, tier.nodes))
        return self.programs[next(tiers, FRONT)]

    def missing(self) -> str:
        for name, program in self.programs.items():
            if problem := program.missing():
                return problem if name == FRONT else f"tier {name}: {problem}"
        if self.protocol and not any(program.logs_steps for program in self.programs.values()):
            return "the file has a `protocol`, but no node gets $steps. Use it in `command`, [environment] or [files]"
        front = self.programs[FRONT]
        for key in (LOAD, "check", "digest", "client"):
            words = getattr(self.description, key)
            if words and (problem := front.missing_executable(words[0])):
                return problem if key == "client" else f"`{key}`: {problem}"
        for place, words in action_commands(self.description.action).items():
            if problem := front.missing_executable(words[0]):
                return at_line(self.file, place, f"`{place[-1]}`: {problem}")
        return ""

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        return [self.program_of(site).command(site)]

    def supervised_node(self, site: Site) -> SupervisedNode:
        node = super().supervised_node(site)
        node.stops = self._stops[site.node]
        if self.program_of(site).keys.restart:
            node.restart_policy = RestartPolicy()
        elif self.description.tier:
            node.exit_advice = "If it exits whenever another tier is unavailable, give it restart = true."
        return node

    # --- clients ---

    def workload(self) -> Workload:
        if self.model == LOAD:
            return LoadWorkload()
        if self.workload_class and self.model == self.description.model:
            return self.workload_class()
        return super().workload()

    async def connect(self, site: Site) -> Client | LoadClient:
        await self._require_listener(site.advertise_host)
        if self.model == LOAD:
            return LoadClient(site.advertise_host, partial(self._load_invocation, site))
        return await self._take_client(site, site.advertise_host)

    async def ask(self, connection: Client | LoadClient, f: str, key: str | None, value: Any) -> Any:
        with noting_refusals(self):
            reply = await connection.ask(f, key, value)
            self._has_had_answer = True
            return typed_reply(self.model, f, reply)

    async def close(self, connection: Client | LoadClient) -> None:
        if not isinstance(connection, LoadClient):
            self._idle[connection.host].append(connection)

    def _address_variables(self, site: Site, host: str) -> dict[str, str]:
        return {"HOST": host, "PORT": str(self.description.port), "NODE_NAME": site.host_name}

    def _load_invocation(self, site: Site, unique: int) -> Invocation:
        variables = self._address_variables(site, site.advertise_host) | {"UNIQUE": str(unique)}
        return self.programs[FRONT].invocation(self.description.load, site, variables)

    async def run_check(self, call: Call, site: Site) -> None:
        await self.run_command(self.description.check, call, site)

    async def run_digest(self, call: Call, site: Site) -> None:
        await self.run_command(self.description.digest, call, site)

    @property
    def has_direct_commands(self) -> bool:
        """Whether anything needs ``run_command``."""
        return bool(self.description.check or self.description.digest or self.description.action)

    async def run_command(self, words: Sequence[str], call: Call, site: Site) -> None:
        """Run a command that has the variables of ``check``. No link fault affects it."""
        variables = self._address_variables(site, site.bind_host) | {"NODE_DIR": self.plain_paths.of(site.directory)}
        invocation = self.programs[FRONT].invocation(words, site, variables)
        await call.run(invocation, self.use_direct_addresses)

    def stop_clients(self) -> None:
        for client in self._clients:
            client.close()

    def forget_clients(self) -> None:
        """End the clients for good. Their commands may have ``plain_paths`` that no longer exist."""
        self.stop_clients()
        self._clients.clear()
        self._idle.clear()

    @property
    def client_start_s(self) -> float:
        """The shortest time that a client program has needed for its first response."""
        return min((client.start_s for client in self._clients if isinstance(client, ClientProgram)), default=0)

    def replace_clients(self) -> None:
        """End the client programs of a run without link faults. From now on, one for each node does all the work."""
        self.stop_clients()
        self._shares_clients = True
        for idle in self._idle.values():
            del idle[1:]

    async def start_clients(self) -> None:
        """Start the programs that ``replace_clients`` has ended, without waiting for them."""
        for client in [client for idle in self._idle.values() for client in idle]:
            await client.prepare()

    async def reconnect(self, site: Site) -> None:
        """After a restart, each idle client has a broken connection. Keep one, and let it notice that now."""
        idle = self._idle[site.advertise_host]
        while len(idle) > 1:
            idle.pop().close()
        for client in idle:
            with suppress(NotDone, UnknownOutcome), noting_refusals(self):
                await client.prepare()
                await client.ask(HEALTHY, None, None)

    def extra_answer(self) -> str:
        """Stop the clients, and quote an answer that a program has given without a request, or return ""."""
        self.stop_clients()
        programs = (client for client in self._clients if isinstance(client, ClientProgram))
        return next(filter(None, (program.extra_answer for program in programs)), "")

    async def _require_listener(self, host: str) -> None:
        """Raise ``NotDone`` if the node is down. A program may report that as an unknown outcome, or wait."""
        port = self.description.port
        try:
            (await connect((host, port))).close()
        except OSError as error:
            raise NotDone(f"nothing listens at port {port} of the node's address or of 0.0.0.0") from error

    async def _take_client(self, site: Site, host: str) -> Client:
        client = self._idle[host].pop(0) if self._idle[host] else self._new_client(site, host)
        try:
            with noting_refusals(self):
                await client.prepare()
        except BaseException:
            self._idle[host].append(client)
            raise
        return client

    def _new_client(self, site: Site, host: str) -> Client:
        description = self.description
        client: Client
        if description.client:
            variables = self._address_variables(site, host)
            settings = ProgramSettings(
                self.programs[FRONT].client_command(description.client, site, {}),
                self.folder,
                os.environ | variables | {"PYTHONUNBUFFERED": "1"},
                site.directory.parents[1] / "client.log",
                first_answer_s=self.patience_s / 4,
                answer_s=LATE_ANSWER_TIMEOUTS * self.operation_timeout_s,
                may_buffer=lambda: not self._has_had_answer,
            )
            client = ClientProgram(settings, host)
        else:
            client = HttpClient(description.http, host, description.port, self.statuses, self._stops[site.node])
        self._clients.append(client)
        return client

    # --- questions about the cluster ---

    async def _query(self, site: Site, f: str) -> bool:
        client = await self._take_client(site, site.advertise_host if self._shares_clients else site.bind_host)
        try:
            return bool(await self.ask(client, f, None, None))
        finally:
            await self.close(client)

    async def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        can_ask = self.description.client or HEALTHY in self.description.http  # a file with ``load`` needs neither
        errors = []
        for site in sites.values():  # all of them, since the request to a later one may be what heals the others
            try:
                await self._require_listener(site.bind_host)
                if can_ask:
                    await self._require_healthy(site)
            except (NotDone, UnknownOutcome) as error:
                errors.append(f"{site.host_name}: {error}")
        if errors:
            raise NotDone(errors[0])

        if self.model != LOAD:
            for site in sites.values():
                await self._start_programs(site)
        return True

    async def _require_healthy(self, site: Site) -> None:
        """Raise ``NotDone`` unless a node calls itself healthy. The message names the request, which may be wrong."""
        operation = self.description.http.get(HEALTHY)
        # The message reaches CI logs, and the query string may hold a token.
        request = f"{operation.request.partition('?')[0]}: " if operation else ""
        try:
            is_healthy = await self._query(site, HEALTHY)
        except (NotDone, UnknownOutcome) as error:
            raise NotDone(f"{request}{error}") from error
        if not is_healthy:
            raise NotDone(f"{request}the reply to `{HEALTHY}` is false")

    async def _start_programs(self, site: Site) -> None:
        """Start the programs that a node's clients will need, so that their first operations do not time out."""
        host = site.advertise_host
        needed = math.ceil(DEFAULT_CLIENTS / len(site.sites)) + PINNED_WRITERS if self.description.client else 0
        while sum(client.host == host for client in self._clients) < needed:
            client = self._new_client(site, host)
            self._idle[host].append(client)
            await client.prepare()
            with noting_refusals(self):
                await client.ask(HEALTHY, None, None)

    async def leader(self, sites: Mapping[int, Site]) -> int | None:
        if not self.has_leader:
            return None

        claims: set[int] = set()
        errors: list[Exception] = []
        mistakes: list[AdapterError] = []  # in an exception group, their messages would be lost

        async def query(site: Site) -> None:
            try:
                is_leader = await self._query(site, LEADER)
            except (NotDone, UnknownOutcome) as error:
                errors.append(error)
            except AdapterError as mistake:
                mistakes.append(mistake)
            else:
                self._has_seen_follower |= not is_leader
                if is_leader:
                    claims.add(site.node)

        # A paused node must not use up the caller's time limit.
        with trio.move_on_after(0.8 * FAILOVER_SHARE * self.operation_timeout_s):
            async with trio.open_nursery() as nursery:
                for site in sites.values():
                    nursery.start_soon(query, site)
        if mistakes:
            raise mistakes[0]
        if errors and not claims:
            raise errors[0]

        # A leader that is cut off may not know that it has been replaced.
        self._claimants = [node for node in dict.fromkeys([*self._claimants, *sorted(claims)]) if node in claims]
        self._has_seen_rivals |= len(claims) == len(sites) > 1
        return self._claimants[-1] if claims else None

    @property
    def do_all_nodes_lead(self) -> bool:
        """Whether all nodes have claimed to lead at once, and none has ever denied it."""
        return self._has_seen_rivals and not self._has_seen_follower


def scratch_patterns(system: System, site: Site) -> tuple[str, ...]:
    """Return the ``scratch_files`` of any system, for one node. The log of steps holds no data either."""
    if isinstance(system, DescribedService):
        program = system.program_of(site)
        steps = ["$steps"] if system.protocol else []
        return tuple(program.expand_pattern(pattern, site) for pattern in (*program.keys.scratch_files, *steps))
    return tuple(system.scratch_files)


def tier_sizes(adapter: type[System]) -> dict[str, int]:
    """Return the number of nodes in each tier of any system. Only a TOML file has tiers."""
    tiers = adapter.description.tier if issubclass(adapter, DescribedService) else {}
    return {name: tier.nodes for name, tier in tiers.items()}


def file_warnings(adapter: type[System]) -> list[str]:
    """Return the warnings about the TOML file of any system, if it has one."""
    return list(adapter.warnings) if issubclass(adapter, DescribedService) else []


def has_own_client(system: System) -> bool:
    """Return whether any system has a client of its own, and not the one for [http], which sends nothing twice."""
    return not isinstance(system, DescribedService) or bool(system.description.client)
