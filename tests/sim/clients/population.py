"""A simulated cluster with its clients."""

from __future__ import annotations

from collections.abc import Callable

from tests.sim.clients.clients import CarelessProducer, Client, Consumer, Producer, make_batch
from tests.sim.clients.gateway_clients import GatewayCareless, GatewayProducer, Inspector
from tests.sim.clients.gateway_readers import GatewayConsumer
from tests.sim.clients.groups import Groups
from tests.sim.clients.wary import WaryConsumer
from tests.sim.world.cluster_judge import Key
from tests.sim.world.world import Settings, World


class PopulatedWorld(World):
    def __init__(self, seed: int, settings: Settings) -> None:
        super().__init__(seed, settings)
        self.clients: list[Client] = []
        self.groups = Groups(self) if settings.groups else None
        self.values = 0
        # How old the next batch's records are.
        self.age_ms: Callable[[], int] = int
        self._inspectors: list[Inspector] = []

    def boot(self) -> None:
        super().boot()
        if self.groups is not None:
            known = len(self.judge.truths)
            self._create(self.groups.topic(), internal=True)
            self.run_until(lambda: len(self.judge.truths) > known and self.all_led(), 20.0, "no offsets topic is led")

    def batch(self, producer_id: int, sequence: int, count: int) -> bytes:
        """A batch of values that nobody else sends."""
        values = []
        for _ in range(count):
            self.values += 1
            values.append(b"%d" % self.values * self.engine.random.randint(1, 6))
        # Most keys are overwritten soon, and a few never.
        key = (
            b"%d" % self.engine.random.choices((0, 1, self.values), (9, 9, 1))[0] if self.settings.compaction else None
        )
        now_ms = 1_700_000_000_000 + int(self.engine.time * 1000)
        return make_batch(producer_id, sequence, values, now_ms - self.age_ms(), key)

    def add_producer(self, key: Key, *, pace: float, until: float) -> Producer:
        make = GatewayProducer if self.settings.gateways else Producer
        producer = make(self, len(self.clients) + 1, key, pace, until)
        self.clients.append(producer)
        return producer

    def add_careless(self, key: Key, *, pace: float, until: float) -> CarelessProducer:
        make = GatewayCareless if self.settings.gateways else CarelessProducer
        careless = make(self, len(self.clients) + 1, key, pace, until)
        self.clients.append(careless)
        return careless

    def inspect_gateways(self) -> bool:
        """Ask each of them, of each partition, who leads; True once all have answered."""
        if not self._inspectors:
            asked = [(key, gateway) for key in self.judge.truths for gateway in self.gateways()]
            first = len(self.clients) + 1
            self._inspectors = [Inspector(self, number, *request) for number, request in enumerate(asked, first)]
        return all(inspector.done for inspector in self._inspectors)

    def add_consumer(self, key: Key) -> Consumer:
        make = GatewayConsumer if self.settings.gateways else WaryConsumer if self.settings.unclean else Consumer
        consumer = make(self, len(self.clients) + 1, key)
        self.clients.append(consumer)
        return consumer
