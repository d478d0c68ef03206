"""What can go wrong in a simulated cluster, drawn by the seed."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from logeion.actors import messages as m
from tests.sim.faults.ambushes import Ambushes
from tests.sim.faults.bad_disk import BadDisk
from tests.sim.faults.recreation import Recreation
from tests.sim.faults.unclean import Losses
from tests.sim.faults.voters import VoterFaults
from tests.sim.world.disk import ProcessFiles
from tests.sim.world.network import Port
from tests.sim.world.nodes import NodeProcess
from tests.sim.world.process import Process
from tests.sim.world.replicas import LogProcess
from tests.sim.world.workers import WorkerProcess
from tests.sim.world.world import TOPIC

if TYPE_CHECKING:
    from tests.sim.clients.population import PopulatedWorld
    from tests.sim.world.cluster_judge import Truth
    from tests.sim.world.gateways import GatewayProcess
    from tests.sim.world.hosts import Host


class Faults:
    """``until``: from then on nothing new goes wrong, and all is healed. Each seed has its own kinds."""

    def __init__(self, world: PopulatedWorld, until: float, pace: float) -> None:
        self.world = world
        self.until = until
        # When the last orderly stop ends, which may be after ``until``.
        self.stops_until = 0.0
        self.pace = pace
        self.engine = world.engine
        chance = world.engine.random
        kinds: list[tuple[float, Callable[[], None]]] = [
            (4, self.kill_leader),
            (2, self.kill_actor),
            (1, self.move_leader),
            (1, self.kill_worker),
            (1, self.hang_worker),
            (2, self.kill_in_change),
            (1, self.kill_fixed),
            (2, self.freeze),
            (1, self.freeze_host),
            (2, self.kill_tree),
            (3, self.power_cut),
            (4, self.power_cut_in_change),
            (1, self.stop_all),
            (2, self.isolate),
            (2, self.reject),
            (2, self.cut_pair),
            (2, self.one_way),
            (2, self.close_port),
            (1, self.cut_client),
            (2, self.heal_links),
            (1, self.break_disk),
            (1, self.break_voter),
            (1, self.fill_disk),
            (1, self.hang_disk),
            (1, self.lose_storage),
            (1, self.jump_clock),
            (1, self.trim),
            (1, self.drain),
            (1, self.elect),
            (0.3, self.recreate),
        ]
        if world.settings.seesaw:
            kinds = [
                (2, self.kill_leader),
                (4, self.kill_tree),
                (3, self.power_cut_in_change),
                (6, self.elect),
                (3, self.cut_leader),
                (1, self.freeze),
                (3, self.heal_links),
            ]
        if world.settings.gateways:
            kinds += [(3, self.kill_gateway), (2, self.freeze_gateway), (3, self.cut_gateway), (3, self.strand_leader)]
        if world.settings.stranded:
            kinds = [
                (4, self.strand_leader),
                (2, self.reject),
                (1, self.heal_links),
                (1, self.elect),
                (1, self.kill_leader),
                (1, self.kill_gateway),
                (1, self.freeze_gateway),
                (1, self.cut_gateway),
                (1, self.drain),
            ]
        if world.settings.hunted:
            kinds = [(3, self.hunt), (1, self.kill_leader), (1, self.freeze)]
        if world.settings.bad_disk:
            kinds = BadDisk(world, self).kinds()
        if world.groups is not None:
            own = (self.trim, self.recreate)
            kinds = [kind for kind in kinds if kind[1] not in own] + world.groups.kinds()
        self.losses = Losses(world, self) if world.settings.unclean else None
        if self.losses is not None:
            kinds = self.losses.kinds()
        if world.settings.moves_min_isr:
            kinds.append((2, self.set_min_isr))
        # Where the quorum is away for long nobody may take a replica away from a partition that has lost another.
        stays = world.settings.hunted or world.settings.moves_voters
        if world.settings.nodes > world.settings.replicas and not stays:
            kinds.append((3, self.reassign))
        directed = world.settings.seesaw or world.settings.hunted or world.settings.stranded or world.settings.unclean
        # A seed that does few kinds of things does them often: that goes deeper than a little of everything.
        share = chance.choice((0.2, 0.4, 0.7, 1.0)) if not (directed or world.settings.bad_disk) else 1.0
        self.kinds = [kind for kind in kinds if chance.random() < share] or kinds
        self.counts: dict[str, int] = {}
        self.voter_faults = VoterFaults(world, until, self.counts)
        if world.settings.moves_voters:
            self.kinds = [kind for kind in self.kinds if kind[1] != self.break_voter] + self.voter_faults.kinds
        self.weights = [weight for weight, _ in self.kinds]
        self.recreation = Recreation(world, self.ask_controller, self._repopulate)
        self.ambushes = Ambushes(world, until, self.counts)

    def begin(self) -> None:
        chance, network = self.engine.random, self.world.network
        network.slow = chance.choice((0.0, 0.0, 0.02, 0.1))
        self.engine.after(chance.expovariate(1 / self.pace), self.next)
        self.engine.at(self.until, self.heal)
        if self.losses is not None:
            self.losses.begin()

    def next(self) -> None:
        if self.engine.time >= self.until:
            return
        chance = self.engine.random
        kind = chance.choices(self.kinds, self.weights)[0][1]
        name = kind.__name__
        self.counts[name] = self.counts.get(name, 0) + 1
        kind()
        self.engine.after(chance.expovariate(1 / self.pace), self.next)

    def heal(self) -> None:
        """The calm begins."""
        world = self.world
        world.note("all is healed")
        world.network.slow = 0.0
        world.network.heal()
        for host in world.hosts.values():
            host.wall_shift = 0
            host.disk.broken.clear()
            host.disk.full = False
            for process in list(host.processes.values()):
                process.thaw()
                if process.files is not None:
                    process.files.kill_in = None
            host.start()
        if world.settings.moves_voters:
            self.voter_faults.heal()

    # Choosing

    def a_truth(self) -> Truth | None:
        truths = list(self.world.judge.truths.values())
        return self.engine.random.choice(truths) if truths else None

    def a_host(self, *, up: bool = True) -> Host | None:
        hosts = [host for host in self.world.hosts.values() if host.up or not up]
        return self.engine.random.choice(hosts) if hosts else None

    def leader(self) -> LogProcess | None:
        """The process that leads some partition, be it a zombie."""
        truth = self.a_truth()
        if truth is None:
            return None
        name = f"partition/{truth.directory}"
        found = [host.processes[name] for host in self.world.hosts.values() if name in host.processes]
        actors = [process for process in found if isinstance(process, LogProcess)]
        return self.engine.random.choice(actors) if actors else None

    def actor(self) -> LogProcess | None:
        host = self.a_host()
        actors = [process for process in host.processes.values() if isinstance(process, LogProcess)] if host else []
        return self.engine.random.choice(actors) if actors else None

    def worker(self) -> WorkerProcess | None:
        host = self.a_host()
        workers = [process for process in host.processes.values() if isinstance(process, WorkerProcess)] if host else []
        return self.engine.random.choice(workers) if workers else None

    # Processes

    def kill_leader(self) -> None:
        self._kill(self.leader())

    def move_leader(self) -> None:
        """A leader moves to another worker, as a busy one does."""
        process = self.leader()
        if process is not None:
            self.world.note(f"{process.name} moves")
            process.run(process.shell.move_to_other_worker)

    def kill_actor(self) -> None:
        self._kill(self.actor())

    def kill_worker(self) -> None:
        """A worker's process dies, and so do all actors in it."""
        self._kill(self.worker())

    def hang_worker(self) -> None:
        """A worker stands still with all its actors, until its Node kills it or the calm begins."""
        worker = self.worker()
        if worker is not None:
            self.world.note(f"{worker.name} hangs")
            worker.freeze()

    def kill_fixed(self) -> None:
        host = self.a_host()
        if host is not None:
            self._kill(host.processes.get(self.engine.random.choice(("node", "controller"))))

    # Gateways

    def strand_leader(self) -> None:
        """A leader's host is cut off from all others, not from its clients: it goes on as if it led."""
        process = self.leader()
        if process is not None:
            self.world.note(f"host {process.host} is left alone with its clients")
            others = [number for number in self.world.hosts if number != process.host]
            self.world.network.block([pair for o in others for pair in ((process.host, o), (o, process.host))])

    def gateway(self) -> GatewayProcess | None:
        gateways = self.world.gateways()
        return self.engine.random.choice(gateways) if gateways else None

    def kill_gateway(self) -> None:
        self._kill(self.gateway())

    def freeze_gateway(self) -> None:
        process = self.gateway()
        if process is not None:
            self._freeze(process, self.engine.random.choice((0.05, 0.5, 2.5)) * self.engine.random.random())

    def cut_gateway(self) -> None:
        """One of its lanes breaks: to Node, to the Controller, to a leader. Now and then it does not hear for a while
        that a leader's host is another: to Node and the Controller there is no way. Or it hears its leaders late,
        while others have their answers."""
        process, chance = self.gateway(), self.engine.random
        ports = [port for port in process.ports if port.other.on is not None] if process is not None else []
        if process is None or not ports:
            return
        if self.world.settings.gateways > 1 and chance.random() < 0.5:
            late = chance.choice((0.1, 0.5))
            self.world.note(f"{process.name} hears its leaders {late:.1f} s late")
            for port in ports:
                if port.other.hello.kind == "partition":
                    port.peer.delay(late)
            return
        if chance.random() < 0.5:
            port = chance.choice(ports)
            self.world.note(f"{process.name} loses its lane to {port.other.name}")
            self.cut_lane(process, port)
            return
        deaf = chance.choice((0.1, 0.5, 1.5))
        self.world.note(f"{process.name} hears nothing from Node and the Controller for {deaf:.1f} s")
        for port in ports:
            if port.other.hello.kind in ("node", "controller"):
                port.peer.delay(deaf)

    def cut_lane(self, process: Process, port: Port) -> None:
        process.run(port.close)

    def _kill(self, process: Process | None) -> None:
        if process is not None:
            self.world.note(f"{process.name} is killed")
            process.kill()

    def kill_in_change(self) -> None:
        process = self.leader() if self.engine.random.random() < 0.5 else self.actor()
        if process is not None:
            self._kill_in_change(process)

    def power_cut_in_change(self) -> None:
        """The power goes between two operations of one step. Only that shows a wrong order of syncs."""
        if (process := self.actor()) is not None:
            self._kill_in_change(process).after_kill = partial(self.power_cut, process.on)

    def _kill_in_change(self, process: Process) -> ProcessFiles:
        """The change is one of this actor's, or of its worker's journal. Appends would crowd out the rarer changes."""
        chance = self.engine.random
        files = (process.container if chance.random() < 0.25 else process).files
        assert files is not None
        files.kill_in, files.counts_writes = chance.randint(0, 8), chance.random() < 0.5
        return files

    def freeze(self) -> None:
        host = self.a_host()
        process: Process | None = self.leader()
        if host is not None and (process is None or self.engine.random.random() < 0.5):
            process = self.engine.random.choice(list(host.processes.values())) if host.processes else None
        if process is not None and process.alive:
            self._freeze(process, self.engine.random.choice((0.05, 0.5, 2.5)) * self.engine.random.random())

    def _freeze(self, process: Process, seconds: float) -> None:
        self.world.note(f"{process.name} is stopped for {seconds:.2f} s")
        process.freeze()
        self.engine.after(seconds, process.thaw)

    def freeze_host(self) -> None:
        host = self.a_host()
        seconds = self.engine.random.choice((0.3, 2.5)) * self.engine.random.random()
        for process in list(host.processes.values()) if host is not None else []:
            self._freeze(process, seconds)

    # Hosts

    def kill_tree(self, host: Host | None = None) -> None:
        host = host or self.a_host()
        if host is not None and host.up:
            self.world.note(f"host {host.number}: its tree is killed")
            host.stop_tree()
            self._start_later(host)

    def power_cut(self, host: Host | None = None) -> None:
        host = host or self.a_host()
        if host is None or not host.up or not self.world.may_cut_power(host):
            return
        self.world.note(f"host {host.number}: the power goes")
        host.stop_tree(power=True)
        self.world.power_lost(host)
        self._start_later(host)

    def _start_later(self, host: Host) -> None:
        chance = self.engine.random
        self.engine.after(chance.choice((0.05, 0.5, 2.0)) * chance.random(), host.start)

    def hunt(self) -> None:
        truth = self.a_truth()
        if truth is not None:
            self.ambushes.wait_for_watermark(truth)

    def stop_all(self) -> None:
        power = self.engine.random.random() < 0.5
        for host in self.world.hosts.values():
            if power:
                self.power_cut(host)
            else:
                self.kill_tree(host)

    def drain(self) -> None:
        chance = self.engine.random
        self._drain(self.a_host())
        # Sometimes others follow: together with the first, or just too late for that.
        for host in self.world.hosts.values() if chance.random() < 0.3 else ():
            self.engine.after(chance.choice((0.05, 0.8)) * chance.random(), self._drain, host)

    def _drain(self, host: Host | None) -> None:
        node = host.processes.get("node") if host is not None else None
        if host is not None and isinstance(node, NodeProcess) and self.engine.time < self.until:
            self.world.note(f"host {host.number} is to be stopped")
            node.drain(1.5)
            stop_s = self.engine.random.uniform(0.4, 1.7)
            self.stops_until = max(self.stops_until, self.engine.time + stop_s)
            self.engine.after(stop_s, self.kill_tree, host)

    # Links

    def isolate(self) -> None:
        host = self.a_host(up=False)
        if host is not None:
            self.world.note(f"host {host.number} is cut off")
            others = [number for number in self.world.hosts if number != host.number]
            if self.engine.random.random() < 0.5:
                others += [client.host for client in self.world.clients]
            self.world.network.block([pair for o in others for pair in ((host.number, o), (o, host.number))])

    def reject(self) -> None:
        """A living node looks dead to some or all of the others."""
        host, chance = self.a_host(), self.engine.random
        if host is not None:
            others = [number for number in self.world.hosts if chance.random() < 0.8]
            self.world.note(f"host {host.number} looks dead to {others}")
            kind = chance.random()
            self.world.network.reject(host.number, others, reset=kind < 0.3, both_ends=kind > 0.5)

    def cut_leader(self) -> None:
        """A leader hears its followers no more, but its clients; nobody is told what it made of what they send."""
        process = self.leader()
        if process is not None:
            self.world.note(f"{process.name} hears no other host")
            self.world.network.block([(other, process.host) for other in self.world.hosts if other != process.host])

    def cut_pair(self) -> None:
        first, second = self.engine.random.sample(list(self.world.hosts), 2)
        self.world.note(f"{first} and {second} are cut off from each other")
        self.world.network.block([(first, second), (second, first)])

    def one_way(self) -> None:
        first, second = self.engine.random.sample(list(self.world.hosts), 2)
        if self.engine.random.random() < 0.5:
            self.world.note(f"{first} does not reach {second}")
            self.world.network.block([(first, second)])
        else:
            self.world.note(f"{first} reaches nobody")
            self.world.network.block([(first, other) for other in self.world.hosts if other != first])

    def close_port(self) -> None:
        """Connections between a host and some or all others can be opened in one direction only."""
        host, chance = self.a_host(up=False), self.engine.random
        assert host is not None
        others = [number for number in self.world.hosts if number != host.number and chance.random() < 0.8]
        silent, cut, inbound = chance.random() < 0.5, chance.random() < 0.5, chance.random() < 0.7
        self.world.note(f"host {host.number} has no new connections {'from' if inbound else 'to'} {others}")
        for other in others:
            target, source = (host.number, other) if inbound else (other, host.number)
            self.world.network.close_port(target, [source], silent=silent, cut=cut)

    def cut_client(self) -> None:
        host = self.a_host(up=False)
        if host is not None and self.world.clients:
            client = self.engine.random.choice(self.world.clients)
            self.world.note(f"{client.name} and host {host.number} are cut off from each other")
            self.world.network.block([(client.host, host.number), (host.number, client.host)])

    def heal_links(self) -> None:
        self.world.note("links are healed")
        self.world.network.heal()

    # Disks and clocks

    def break_disk(self) -> None:
        """One partition's syncs, writes or reads on one host fail for a while."""
        host, truth = self.a_host(up=False), self.a_truth()
        if host is None or truth is None or not self.world.may_lose(host, truth):
            return
        kind = self.engine.random.choice(("sync", "write", "read"))
        # A failed sync of the journal ends all logs that have an entry in it.
        affected = list(self.world.judge.truths.values()) if kind == "sync" else [truth]
        if not all(self.world.may_lose(host, other) for other in affected):
            return
        self.world.note(f"host {host.number}: each {kind} in {truth.directory} fails")
        for other in affected:
            self.world.storage_broken(host, other)
        host.disk.broken.add((kind, f"/{truth.directory}/"))
        self.engine.after(self.engine.random.uniform(0.1, 1.0), host.disk.broken.clear)

    def break_voter(self) -> None:
        """What a voter writes fails for a while: it ends, and begins again with what it has."""
        number = self.engine.random.choice(self.world.voters)
        disk = self.world.hosts[number].disk
        self.world.note(f"host {number}: each write of its voter fails")
        disk.broken.add(("write", "/__cluster_metadata-0/"))
        self.engine.after(self.engine.random.uniform(0.05, 0.5), disk.broken.clear)

    def hang_disk(self) -> None:
        host, chance = self.a_host(up=False), self.engine.random
        if host is not None and not host.hang_s:
            host.disk.hangs_until = min(self.until, self.engine.time + chance.choice((0.5, 6.0)) * chance.random())
            self.world.note(f"host {host.number}: the disk hangs for {host.hang_s:.2f} s")

    def fill_disk(self) -> None:
        host = self.a_host(up=False)
        if host is not None:
            self.world.note(f"host {host.number}: the disk is full")
            host.disk.full = True
            self.engine.after(self.engine.random.uniform(0.1, 1.0), self._room, host)

    def _room(self, host: Host) -> None:
        host.disk.full = False

    def lose_storage(self) -> None:
        host = self.a_host(up=False)
        if host is None or not self.world.may_lose_all(host):
            return
        self.world.note(f"host {host.number}: its directory is lost")
        host.stop_tree(power=self.engine.random.random() < 0.5)
        host.lose_directory()
        self.world.directory_lost(host)
        self._start_later(host)

    def jump_clock(self) -> None:
        host = self.a_host(up=False)
        if host is not None:
            host.wall_shift += self.engine.random.choice((-3_600_000, -1_000, 1_000, 1_800_000))

    # What people do

    def trim(self) -> None:
        """DeleteRecords."""
        actor = self.leader()
        client = next((client for client in self.world.clients if client.reaches), None)
        if actor is None or client is None or (client.lane is not None and not client.lane.open):
            return
        truth = self.world.judge.truths.get(client.key)
        if truth is not None and truth.end:
            offset = self.engine.random.choice((-1, self.engine.random.randint(0, truth.end)))
            client.trim(offset)

    def elect(self) -> None:
        self.ask_controller(m.ElectLeaders())

    def set_min_isr(self) -> None:
        """One more than the world's own, and back: what is promised is never less. Some worlds tell all brokers."""
        wanted = self.world.settings.min_isr + self.engine.random.choice((0, 1))
        self.world.note(f"min.insync.replicas is to be {wanted}")
        change = m.ConfigChange(key="min.insync.replicas", operation="set", value=str(wanted))
        resource, name = ("broker", "") if self.world.seed % 2 else ("topic", TOPIC)
        self.ask_controller(m.AlterConfigs(resource=resource, name=name, changes=[change]))

    def recreate(self) -> None:
        """The topic is deleted, and another one gets its name."""
        self.recreation.begin()

    def _repopulate(self) -> None:
        """The new topic's clients, unless the calm has begun."""
        if self.engine.time < self.until:
            for key in self.world.judge.truths:
                self.world.add_producer(key, pace=0.1, until=self.until)
                self.world.add_consumer(key)

    def reassign(self) -> None:
        truth = self.a_truth()
        if truth is None:
            return
        topic, _, partition = truth.directory.rpartition("-")
        replicas = self.engine.random.sample(list(self.world.hosts), self.world.settings.replicas)
        wanted = m.PartitionToReassign(topic=topic, partition=int(partition), replicas=replicas)
        self.world.note(f"{truth.directory} is reassigned to {replicas}")
        self.ask_controller(m.ReassignPartitions(partitions=[wanted]))

    def ask_controller(self, message: m.Message) -> None:
        """An admin asks some host's controller, if any is there."""
        host = self.a_host()
        admin = self.world.admin

        def opened(lane: Port) -> None:
            lane.call(message, lambda reply: None, 5.0)

        if host is not None:
            self.world.network.dial(admin, lambda: host.processes.get("controller"), opened, lambda: None, host.number)
