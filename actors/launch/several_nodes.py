"""Several nodes on one machine: a parent command that runs one node command for each.

Every node command is an ordinary foreground ``Command`` with a data directory, ports and a tree of its own. The parent
forks it after all modules are loaded, so that the nodes share that memory. The nodes know each other only by their
cluster ports and the secret, as they would on several hosts. An inherited pipe ties each node command to the parent: a
kill -9 of the parent ends them all. The parent restarts a node command that ends, and does nothing else for it.
"""

from __future__ import annotations

import base64
import contextlib
import json
import logging
import os
import select
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from logeion import host
from logeion.wire.errors import ConfigError

from ..kinds import LOCAL_NODE
from ..messages.exit_codes import EXIT_FAILED
from ..metadata.safety import defaults_for_cluster_size
from ..restarts import Restarts
from ..runtime.object_store import check_store_settings
from ..runtime.output import quiet_start, stdio
from ..runtime.output.log_format import set_up_logging
from ..runtime.process.processes import kill_descendants, reap_children
from ..runtime.process.thespian_traps import keep_open_in_children
from ..settings.addresses import format_address, parse_address
from ..settings.config import OF_EACH_NODE, Config
from .claim import Claim, StartError, erase_data, lock_data_directory, require_hard_link_support
from .command import (
    STOP_MAX_S,
    STOP_S,
    Command,
    is_ignored_sighup,
    log_build_info,
    preload_actor_modules,
    remove_ready_files,
    report_start_error,
    write_ready_files,
)
from .inspection import check_acls_not_forgotten, check_directory_identity
from .options import (
    Options,
    check_cluster_settings,
    check_directory_layout,
    check_tied_fd,
    count_nodes_in_directory,
    load_settings,
    resolve_paths,
)
from .own_files import NODES, SECRET
from .ports import Ports
from .secured import check_listeners

# JSON logs show the logger's name, so it stays as released.
log: logging.Logger = logging.getLogger("logeion.actors.tree.several_nodes")

CLUSTER_ADDRESS = "127.0.0.1"

Announce = Callable[[list[dict[str, Any]], float, Path], None]
"""Called once all nodes are ready, with their details, the seconds that took, and the data directory."""


class Known(msgspec.Struct, kw_only=True):
    """``nodes.json``: what must stay the same from one start to the next."""

    nodes: int
    voters: int
    cluster_ports: list[int]


def run_nodes(options: Options, count: int, announce: Announce, *, restart: bool = True) -> int:
    """Run ``count`` nodes until the command is told to stop; returns its exit code."""
    stdio.install_nonblocking_stdio()
    try:
        check_tied_fd(options.tied_to_fd)
        loaded = load_settings(options, nodes=count)
        base, directory = resolve_paths(loaded.config)
        check_directory_layout(options, directory, count, count_nodes_in_directory(directory))
        held = lock_data_directory(directory, options.fresh, NODES)
        require_hard_link_support(directory)
    except (ConfigError, StartError) as error:
        return report_start_error(error, config_file=options.config_file)
    try:
        set_up_logging(base.log, "up")
        for warning in loaded.warnings:
            log.warning("%s", warning)
        for name in OF_EACH_NODE:
            if loaded.origins[name] != "default":
                log.warning("%s: %s has no effect: `up -n` chooses it for each node", loaded.origins[name], name)
        # Held until this command ends, so that no node chooses one of these ports for Thespian.
        ports = Ports()
        configs = plan_node_configs(base, directory, count, ports, options)
        return _Parent(configs, directory, held, options, announce, restart).run()
    except (ConfigError, StartError) as error:
        return report_start_error(error, config_file=options.config_file)
    finally:
        with contextlib.suppress(OSError):
            (directory / "run").rmdir()
        held.release()


def plan_node_configs(
    base: Config, directory: Path, count: int, ports: Ports, options: Options | None = None
) -> list[Config]:
    """The configurations of the nodes. Also writes the secret and ``nodes.json``. Raises ConfigError, StartError."""
    options = options or Options()
    known = _read_nodes_file(directory, count, options)
    check_listeners(base)
    check_store_settings(base.tiering)
    listeners, http = base.listeners, base.http
    kafka = ports.reserve_consecutive_ports(listeners.bind, listeners.port, count, set(), "--port")
    admin = ports.reserve_consecutive_ports(http.bind, http.port, count, set(kafka), "--admin-port")
    registries = ports.assign_registry_ports(base, count, {*kafka, *admin}, "--registry-port")
    taken = {*kafka, *admin, *(registry.port or 0 for registry in registries)}
    cluster = _choose_cluster_ports(ports, known.cluster_ports, count, taken)
    more = ports.assign_extra_listener_ports(listeners.more, count, {*taken, *cluster})
    for warning in erase_data(directory) if options.fresh else ():
        log.warning("%s", warning)
    secret = directory / SECRET
    _create_secret_file(secret)
    known = Known(nodes=count, voters=known.voters, cluster_ports=cluster)
    (directory / NODES).write_bytes(msgspec.json.encode(known) + b"\n")
    voters = [f"{number}@{CLUSTER_ADDRESS}:{cluster[number - 1]}" for number in range(1, known.voters + 1)]
    topics = msgspec.structs.replace(base.topics, configs=defaults_for_cluster_size(count) | base.topics.configs)
    configs = []
    for index in range(count):
        config = msgspec.structs.replace(
            base,
            node=msgspec.structs.replace(base.node, id=index + 1, data_dir=str(directory / f"node-{index + 1}")),
            listeners=msgspec.structs.replace(
                listeners,
                port=kafka[index],
                advertise=_advertised_address(listeners.advertise, kafka[index], index),
                more=[
                    msgspec.structs.replace(
                        listener, advertise=_advertised_address(listener.advertise, listener.port, index)
                    )
                    for listener in more[index]
                ],
            ),
            http=msgspec.structs.replace(http, port=admin[index]),
            registry=msgspec.structs.replace(
                registries[index],
                advertise=_advertised_address(base.registry.advertise, registries[index].port or 0, index),
            ),
            cluster=msgspec.structs.replace(
                base.cluster,
                voters=voters,
                secret_file=str(secret),
                bind=CLUSTER_ADDRESS,
                port=cluster[index],
                advertise="",
            ),
            topics=topics,
        )
        try:
            check_cluster_settings(config)
        except ConfigError as error:
            if str(secret) not in str(error):
                raise
            raise StartError(
                str(error), f"remove {secret}: the next start creates a new secret for all nodes"
            ) from error
        configs.append(config.with_gateway_count(count).with_memory_budget(count))
    return configs


def voter_count(count: int) -> int:
    """How many of ``count`` nodes are voters of the metadata quorum: an odd number, at most five."""
    return 5 if count >= 5 else 3 if count >= 3 else 1


def _read_nodes_file(directory: Path, count: int, options: Options) -> Known:
    path = directory / NODES
    new = Known(nodes=count, voters=voter_count(count), cluster_ports=[])
    if options.fresh:
        return new
    try:
        known = msgspec.json.decode(path.read_bytes(), type=Known)
    except FileNotFoundError:
        return new
    except (OSError, msgspec.DecodeError) as error:
        again = options.format_command_line(count, fresh=True)
        raise StartError(f"{path}: {error}", f"restore this file, or run {again}, which erases the data") from error
    if count < known.nodes:
        raise StartError(
            f"{directory} holds the data of {known.nodes} nodes",
            f"{options.format_command_line(known.nodes)}, "
            f"or {options.format_command_line(count, fresh=True)}, which erases the data",
        )
    return known


def _choose_cluster_ports(chosen: Ports, known: list[int], count: int, but: set[int]) -> list[int]:
    """The cluster ports of the last start, as far as they are still free, else other ones."""
    ports: list[int] = []
    for index in range(count):
        wanted = known[index] if index < len(known) else 0
        try:
            ports += chosen.reserve_consecutive_ports([CLUSTER_ADDRESS], wanted, 1, {*but, *ports}, "cluster.port")
        except ConfigError:
            ports += chosen.reserve_consecutive_ports([CLUSTER_ADDRESS], 0, 1, {*but, *ports}, "cluster.port")
    return ports


def _advertised_address(advertise: str, port: int, index: int) -> str:
    """The address that one node advertises: the given host, and the given port plus ``index``, else its listener's."""
    if not advertise:
        return ""
    host, first = parse_address(advertise, 0)
    return format_address(host, first + index if first else port)


def _create_secret_file(secret: Path) -> None:
    try:
        descriptor = os.open(secret, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    except FileExistsError:
        return
    except OSError as error:
        raise StartError(f"{secret}: {error.strerror}", "make the file's directory writable for this user") from error
    with open(descriptor, "wb") as file:
        file.write(base64.b64encode(os.urandom(32)) + b"\n")


class _Child:
    """One node command, and the parent's ends of its pipes."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.number = config.node.id
        self.pid = 0
        self.tie = self.reports = -1
        self.said = b""
        self.details: dict[str, Any] | None = None
        # Why the node cannot run, and what to do, if the node command has reported that.
        self.failure: tuple[str, str] | None = None
        self.restarts = Restarts(LOCAL_NODE)
        self.due = 0.0

    def close(self) -> None:
        """Close the pipes. If the node command still runs, the end of its pipe tells it to stop."""
        for descriptor in (self.tie, self.reports):
            if descriptor >= 0:
                os.close(descriptor)
        self.tie = self.reports = -1
        self.pid = 0


class _Parent:
    """The parent command, which starts, watches and stops the node commands."""

    def __init__(
        self, configs: list[Config], directory: Path, held: Claim, options: Options, announce: Announce, restart: bool
    ) -> None:
        self.directory = directory
        self.began = time.monotonic()
        self._children = [_Child(config) for config in configs]
        self._ready_file = options.ready_file
        self._tie = options.tied_to_fd
        self._tie_closed = False
        self._announce = announce
        self._announced = False
        self._restart = restart
        self._stop_signals = 0
        self._wake_in, self._wake_out = host.open_wakeup_pipe()
        # All nodes inherit this lock. A later command that gets it knows that no process of this one still runs.
        keep_open_in_children(held.tree)
        self._held = held

    def run(self) -> int:
        if self._ready_file is not None:
            remove_ready_files(self._ready_file)
        host.become_tree_root()
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN if is_ignored_sighup(number) else self._on_signal)
        # The processes of a node command that was killed become children of this process. A handler that does nothing
        # is enough for SIGCHLD to wake the watch, which then collects them.
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(self._wake_out)
        preload_actor_modules(self._children[0].config)
        # A person reads the overview. A program, which waits for the ready file, gets the whole log.
        if self._ready_file is None and self._children[0].config.log.level == "info":
            log_build_info()
            quiet_start.hide_routine_logs()
        for child in self._children:
            self._fork_node(child)
        cause = self._watch_nodes()
        self._stop_all_nodes()
        return report_start_error(cause) if cause else 0

    def _on_signal(self, *_: object) -> None:
        self._stop_signals += 1

    # Starting

    def _fork_node(self, child: _Child) -> None:
        tied, child.tie = os.pipe()
        child.reports, reporting = os.pipe()
        child.said, child.due = b"", 0.0
        sys.stdout.flush()
        sys.stderr.flush()
        first = not self._announced
        pid = os.fork()
        if pid == 0:
            code = EXIT_FAILED
            try:
                _detach_from_parent({self._held.tree, tied, reporting})
                code = _run_node(child.config, tied, reporting, len(self._children) if first else 1)
            finally:
                os._exit(code)
        os.close(tied)
        os.close(reporting)
        child.pid = pid

    # Watching

    def _watch_nodes(self) -> StartError | None:
        """Watch the nodes until this command must stop (returns None), or a node cannot run (returns the cause)."""
        while not (self._stop_signals or self._tie_closed):
            poll = select.poll()
            poll.register(self._wake_in, select.POLLIN)
            if self._tie is not None:
                poll.register(self._tie, select.POLLIN)
            by_descriptor = {}
            for child in self._children:
                if child.reports >= 0:
                    by_descriptor[child.reports] = child
                    poll.register(child.reports, select.POLLIN)
            for descriptor, _ in poll.poll(self._ms_until_next_restart()):
                if descriptor == self._wake_in:
                    _drain_pipe(self._wake_in)
                elif descriptor == self._tie:
                    self._read_restart_requests(descriptor)
                elif descriptor in by_descriptor:
                    self._read_child_reports(by_descriptor[descriptor])
            cause = self._reap_and_plan_restarts()
            if cause:
                return cause
            self._restart_due_nodes()
        return None

    def _read_restart_requests(self, tie: int) -> None:
        """Read from the pipe of this command's starter. Each byte is the number of a node to start again; the pipe's
        end means that the starter has ended."""
        numbers = os.read(tie, 256)
        if not numbers:
            self._tie, self._tie_closed = None, True
        for child in self._children:
            if child.number in numbers and not child.pid:
                child.due = time.monotonic()

    def _ms_until_next_restart(self) -> int | None:
        due = [child.due for child in self._children if child.due]
        return max(0, int((min(due) - time.monotonic()) * 1000) + 1) if due else None

    def _read_child_reports(self, child: _Child) -> None:
        """Read what a node command reports, in lines of JSON: that its node is ready (again), or why it cannot run."""
        if child.reports < 0 or not select.select([child.reports], [], [], 0)[0]:
            return
        data = os.read(child.reports, 1 << 20)
        if not data:
            os.close(child.reports)
            child.reports = -1
            return
        child.said += data
        *lines, child.said = child.said.split(b"\n")
        for line in lines:
            details = json.loads(line)
            if "cause" in details:
                child.failure = details["cause"], details["hint"]
            else:
                child.details = details
                self._announce_if_all_ready()

    def _announce_if_all_ready(self) -> None:
        details = [child.details for child in self._children if child.details is not None]
        if len(details) < len(self._children):
            return
        if self._ready_file is not None:
            nodes = [{key: value for key, value in node.items() if key != "cluster_id"} for node in details]
            write_ready_files(self._ready_file, details[0]["cluster_id"], nodes, pid=os.getpid())
        if not self._announced:
            self._announced = True
            self._announce(details, time.monotonic() - self.began, self.directory)
            quiet_start.show_routine_logs()

    def _reap_and_plan_restarts(self) -> StartError | None:
        """Collect the node commands that have ended, and plan their restarts. Returns the cause if no restart helps."""
        codes = dict(reap_children())
        ended = [(child, child.pid, codes[child.pid]) for child in self._children if child.pid in codes]
        # Close all before a cause is returned. Else the stop would wait for a process that is already collected.
        for child, _, _ in ended:
            self._read_child_reports(child)
            child.close()
        for child, pid, code in ended:
            how = f"signal={-code}" if code < 0 else f"status={code}"
            cause, hint = child.failure or (how, "the log lines above have the details")
            child.failure = None
            if not self._announced:
                return StartError(f"node {child.number} did not start: {cause}", hint)
            lost = self._held.directory_lost_error()
            if lost is not None:
                return lost
            log.warning("node ended node=%d pid=%d %s", child.number, pid, how if cause == how else f"{how}: {cause}")
            pause = child.restarts.on_actor_exit(time.monotonic())
            if self._restart and pause is not None:
                child.due = time.monotonic() + pause
        return None

    def _restart_due_nodes(self) -> None:
        now = time.monotonic()
        for child in self._children:
            if child.due and child.due <= now:
                self._fork_node(child)
                log.info("node started again node=%d pid=%d", child.number, child.pid)

    # Stopping

    def _stop_all_nodes(self) -> None:
        """Stop all nodes at once. No leaders are moved, as no node would be left to lead.

        Each node command stops its own tree. One that is suspended (SIGSTOP) cannot, so it is killed with its tree.
        """
        began = time.monotonic()
        for child in self._children:
            if child.tie >= 0:
                os.close(child.tie)
                child.tie = -1
        while self._stop_signals < 2 and (waited := time.monotonic() - began) < STOP_MAX_S + 1.0:
            alive = [child for child in self._children if child.pid]
            if not alive or (waited > STOP_S and all(host.is_process_suspended(child.pid) for child in alive)):
                break
            select.select([self._wake_in], [], [], 0.1)
            _drain_pipe(self._wake_in)
            gone = dict(reap_children())
            for child in self._children:
                if child.pid in gone:
                    child.close()
        kill_descendants()


def _drain_pipe(descriptor: int) -> None:
    with contextlib.suppress(BlockingIOError):
        os.read(descriptor, 4096)


def _detach_from_parent(kept: set[int]) -> None:
    """In a forked node command, drop what belongs to the parent: its signal handling, its standard input and output,
    and all descriptors but ``kept`` and standard error."""
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    null = os.open(os.devnull, os.O_RDWR)
    os.dup2(null, 0)
    os.dup2(null, 1)
    host.close_inherited_fds(kept)


def _run_node(config: Config, tied: int, reporting: int, nodes: int) -> int:
    """Run the node command, in its own process; returns its exit code."""
    host.set_process_title(f"logeion[{config.node.id}] command")
    set_up_logging(config.log, f"command/{config.node.id}")
    logging.getLogger("Thespian").setLevel(logging.WARNING)

    def report_to_parent(details: dict[str, Any]) -> None:
        line = json.dumps(details).encode() + b"\n"
        while line:
            line = line[os.write(reporting, line) :]

    def report_failure(cause: str, hint: str) -> int:
        report_to_parent({"cause": cause, "hint": hint})
        return EXIT_FAILED

    directory = Path(config.node.data_dir)
    try:
        held = lock_data_directory(directory, fresh=False)
        check_directory_identity(directory, config.node.id)
        check_acls_not_forgotten(directory, config)
        ports = Ports()
        config = ports.assign_free_ports(config)
    except (ConfigError, StartError) as error:
        return report_start_error(error, report_failure)
    return Command(
        config,
        directory,
        held,
        ports,
        lambda details, _: report_to_parent(details),
        tied,
        nodes=nodes,
        child=True,
        say=report_failure,
    ).run()
