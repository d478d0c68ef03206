"""The pytest fixtures. pytest loads this in every session, so nothing else is imported until a fixture is asked for."""

from __future__ import annotations

import contextlib
import os
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from typing import TYPE_CHECKING, Any, Protocol

import pytest

if TYPE_CHECKING:
    from logeion import Client
    from logeion.aio import Client as AsyncClient
    from logeion.client.admin.admin import Configs
    from logeion.client.topics import TopicName

    from .clusters import Cluster
    from .faults import Faults
    from .kafka import Kafka
    from .running import Broker, Registry, Running
    from .secured import SecuredBroker

BOOTSTRAP = "KAFKA_BOOTSTRAP"
BROKER, CLUSTER, REGISTRY = "logeion_broker", "logeion_cluster", "logeion_registry"
# These fixtures use the broker, or else ``logeion_cluster`` or ``logeion_registry`` if the test uses that.
EITHER = {"logeion_topic", "logeion_client", "logeion_aclient"}
OF_BROKER = {BROKER, "kafka_bootstrap", "faults"}
RUNNING: pytest.StashKey[dict[str, Running]] = pytest.StashKey()
UNREPORTED: pytest.StashKey[list[str]] = pytest.StashKey()
IGNORED = "logeion settings without effect"
LOG_AT: pytest.StashKey[dict[str, int]] = pytest.StashKey()


class TopicFactory(Protocol):
    """The type of ``logeion_topic``: each call creates a topic and returns its unique name."""

    def __call__(
        self,
        partitions: int = 1,
        *,
        configs: Configs | None = None,
        name: TopicName = "",
        replication_factor: int = -1,
    ) -> str:
        """Creates a topic. ``configs`` have Kafka's names. A ``replication_factor`` of -1 is the broker's default."""
        ...


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini(
        "logeion_settings",
        "settings of logeion_broker and logeion_cluster: name = value on each line, by Logeion's or Kafka's names",
        type="linelist",
        default=[],
    )


def pytest_configure(config: pytest.Config) -> None:
    """Registers ``logeion_aclient``. For pytest-asyncio an async fixture must be made by its own decorator.

    Only here is it known whether pytest-asyncio is loaded.
    """
    if config.pluginmanager.hasplugin("asyncio"):
        config.pluginmanager.register(_make_aclient_plugin(_pytest_asyncio_decorator()), "logeion-aclient")
    else:
        config.pluginmanager.register(_make_aclient_plugin(pytest.fixture), "logeion-aclient")


@pytest.fixture(scope="session")
def logeion_broker(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    """A running broker, one for each session (with pytest-xdist, one for each worker)."""
    from .running import Broker

    with _run_for_session(
        request, BROKER, Broker(tmp_path_factory.mktemp("logeion"), _read_ini_settings(request.config))
    ) as broker:
        yield broker


@pytest.fixture(scope="session")
def logeion_cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A running cluster of three nodes, one for each session or xdist worker; repaired after tests that harm it."""
    from .clusters import Cluster

    cluster = Cluster(tmp_path_factory.mktemp("logeion-cluster"), _read_ini_settings(request.config))
    with _run_for_session(request, CLUSTER, cluster):
        yield cluster


@pytest.fixture(scope="session")
def logeion_secured(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[SecuredBroker]:
    """A running broker with SASL_SSL and ACLs, one for each session or xdist worker."""
    from .secured import SecuredBroker

    broker = SecuredBroker(tmp_path_factory.mktemp("logeion-secured"), _read_ini_settings(request.config))
    with _run_for_session(request, "logeion_secured", broker):
        yield broker


@pytest.fixture(scope="session")
def logeion_registry(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Registry]:
    """A running broker with a schema registry at ``url``, one for each session or xdist worker."""
    from .running import Registry

    registry = Registry(tmp_path_factory.mktemp("logeion-registry"), _read_ini_settings(request.config))
    with _run_for_session(request, REGISTRY, registry):
        yield registry


@contextlib.contextmanager
def _run_for_session[R: "Running"](request: pytest.FixtureRequest, name: str, running: R) -> Iterator[R]:
    running.start()
    request.config.stash.setdefault(UNREPORTED, []).extend(f"{name}: {line}" for line in running.warnings)
    known = request.config.stash.setdefault(RUNNING, {})
    known[name] = running
    try:
        yield running
    finally:
        del known[name]
        running.stop()


def _read_ini_settings(config: pytest.Config) -> dict[str, str]:
    settings = {}
    for line in config.getini("logeion_settings"):
        name, equals, value = line.partition("=")
        if not equals:
            raise pytest.UsageError(f"logeion_settings: {line!r} is not section.key = value")
        settings[name.strip()] = value.strip()
    return settings


@pytest.fixture(scope="session")
def _logeion_kafka(request: pytest.FixtureRequest) -> Iterator[Kafka]:
    """The Kafka at KAFKA_BOOTSTRAP if that is set, else ``logeion_broker``."""
    bootstrap = os.environ.get(BOOTSTRAP)
    if not bootstrap:
        yield request.getfixturevalue("logeion_broker")
        return
    from .kafka import Kafka

    kafka = Kafka(bootstrap)
    try:
        yield kafka
    finally:
        kafka.close()


@pytest.fixture(scope="session")
def kafka_bootstrap(_logeion_kafka: Kafka) -> str:
    """Where clients connect, ``host:port``: the value of KAFKA_BOOTSTRAP if that is set, else ``logeion_broker``."""
    return _logeion_kafka.bootstrap


@pytest.fixture
def _logeion_of_test(request: pytest.FixtureRequest) -> Kafka:
    """The cluster or the registry's broker if the test uses it, else ``_logeion_kafka``."""
    used = (name for name in (CLUSTER, REGISTRY) if name in request.fixturenames)
    found: Kafka = request.getfixturevalue(next(used, "_logeion_kafka"))
    return found


@pytest.fixture
def logeion_topic(_logeion_of_test: Kafka) -> Iterator[TopicFactory]:
    """Creates topics with unique names, in the cluster if the test uses it. They are deleted after the test.

    So is the state of each stream processor that the test has started on them.
    """
    from .processors import delete_processor_state, list_processor_names

    kafka = _logeion_of_test
    made: list[str] = []
    earlier: set[str] = set()

    def create_topic(
        partitions: int = 1,
        *,
        configs: Configs | None = None,
        name: TopicName = "",
        replication_factor: int = -1,
    ) -> str:
        topic = kafka.topic(partitions, configs=configs, name=name, replication_factor=replication_factor)
        if not made:
            earlier.update(list_processor_names(kafka))
        made.append(topic)
        return topic

    yield create_topic
    if made:
        kafka.delete_topics(made)
        for name in list_processor_names(kafka) - earlier:
            delete_processor_state(kafka, name, made)


@pytest.fixture
def faults(logeion_broker: Broker) -> Iterator[Faults]:
    """Sets faults for the broker's clients. They are removed after the test."""
    found = logeion_broker.faults
    try:
        yield found
    finally:
        found.clear()


@pytest.fixture
def logeion_client(_logeion_of_test: Kafka) -> Iterator[Client]:
    """A connected ``logeion`` client, of the cluster if the test uses it."""
    import logeion

    with logeion.connect(_logeion_of_test.bootstrap) as client:
        yield client


def _pytest_asyncio_decorator() -> Callable[..., Any]:
    import pytest_asyncio

    fixture: Callable[..., Any] = pytest_asyncio.fixture
    return fixture


def _make_aclient_plugin(fixture: Callable[..., Any]) -> object:
    """A plugin with the fixture ``logeion_aclient``, made by this decorator."""

    class Holder:
        @fixture
        async def logeion_aclient(self, _logeion_of_test: Kafka) -> AsyncIterator[AsyncClient]:
            """A connected ``logeion.aio`` client, in the event loop of the test."""
            from logeion import aio

            async with aio.connect(_logeion_of_test.bootstrap) as client:
                yield client

    return Holder()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Remembers how long the logs are, so that a report shows only what this test added."""
    running = item.config.stash.get(RUNNING, {})
    item.stash[LOG_AT] = {name: server.log.stat().st_size for name, server in running.items() if server.log.exists()}


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None]:
    """Repairs the cluster before the test's topics are deleted and the next test begins."""
    try:
        cluster = item.config.stash.get(RUNNING, {}).get(CLUSTER)
        if cluster is not None:
            cluster.heal()
    finally:
        yield


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Attaches the log, topics and actors of the broker or cluster to the report of a failed test."""
    report = yield
    running = item.config.stash.get(RUNNING, {})
    if warnings := item.config.stash.get(UNREPORTED, []):
        report.sections.append((IGNORED, "\n".join(warnings)))  # a report also leaves a worker of xdist
        warnings.clear()
    if not report.failed or call.when == "teardown" or not running:
        return report
    used = set(getattr(item, "fixturenames", ()))
    for name, server in running.items():
        of_broker = used & OF_BROKER or (used & EITHER and not used & {CLUSTER, REGISTRY})
        if name in used or (name == BROKER and of_broker):
            from .reports import build_report_sections

            report.sections += build_report_sections(server, item.stash.get(LOG_AT, {}).get(name, 0))
    return report


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Shows the settings that had no effect, also if all tests pass."""
    reports = (report for some in terminalreporter.stats.values() for report in some)
    if texts := {text for report in reports for title, text in getattr(report, "sections", ()) if title == IGNORED}:
        terminalreporter.section(IGNORED, yellow=True)
        terminalreporter.line("\n".join(sorted(texts)))
