"""The blocking client: each call runs the asyncio client on a background thread and waits for it."""

from __future__ import annotations

import contextlib
import weakref
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, Unpack, overload

from .. import crashes
from ..aio.connecting import build_cluster
from ..arguments import with_argument_checks
from ..consumer.member import Callback
from ..net.cluster import Cluster
from ..settings import ClientSettings, ConsumerSettings, ProducerSettings, QueueSettings, validate_settings
from ..topics import Topic
from .admin import Admin as Admin
from .background import get_background_loop
from .consumer import Consumer as Consumer
from .producer import Producer as Producer
from .queue import Queue as Queue

if TYPE_CHECKING:
    from ..frames.scan import TopicScan


@with_argument_checks
class Client:
    """A connection to a cluster, shared by the producers, consumers and admin calls made from it.

    The client connects when it is made. Leaving its ``with`` closes the producers and consumers made from it.

    An argument of the wrong type raises ArgumentError, but a value with a plain meaning is accepted:

    - a ``Topic`` for a topic's name, and one name for a list of names;
    - a tuple ``(topic, partition)`` for a ``TopicPartition``;
    - "true", "false", 1 or 0 for a bool;
    - numbers and bools in the ``configs`` of a topic or queue.

    A client belongs to the process that made it, and cannot be pickled. After a fork, the parent's client keeps
    working. Errors, records, topics and batches can be sent to another process; a batch arrives as a list.

    The interpreter's exit flushes the producers, and so does the end of a child of ``multiprocessing`` or Celery. If no
    broker answers, the exit waits at most 10 seconds for each producer, less after Ctrl-C. It logs how many records
    are not acknowledged.

    Under a frozen clock (freezegun, time-machine), timeouts use the real clock, and records carry the frozen time.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str] | None = None,
        *,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[ClientSettings],
    ) -> None:
        """Connects to ``bootstrap``; see ``connect``. Raises ConfigError, ConnectError."""
        self._background = get_background_loop()
        self._cluster = build_cluster(bootstrap, config, settings)
        # Weak: ``background.register_open_client`` keeps started consumers and producers alive; others need no close.
        self._made: weakref.WeakSet[Producer | Consumer[Any, Any] | Queue[Any, Any]] = weakref.WeakSet()
        self._closed = False
        try:
            self._background.run_and_wait(self._cluster.start())
        except BaseException:
            self._background.run_and_wait(self._cluster.close())
            raise
        self.admin: Admin = Admin(self._cluster, self._background)
        """The admin client on this connection."""

    @property
    def cluster(self) -> Cluster:
        """Internal: the connections and metadata. They belong to the loop of the background thread."""
        return self._cluster

    def __enter__(self) -> Client:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        crashes.on_exception_raised(error)
        self._close(kind)

    def producer(self, *, config: Mapping[str, Any] | None = None, **settings: Unpack[ProducerSettings]) -> Producer:
        """A producer on this client's connection. ``config`` takes settings by Kafka's dotted names.

        Raises ConfigError.
        """
        producer = Producer.of(self._cluster, self._background, validate_settings(ProducerSettings, settings, config))
        self._made.add(producer)
        return producer

    @overload
    def consume[K, V](
        self,
        *topics: Topic[K, V] | Iterable[Topic[K, V]],
        group: str | None = None,
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[ConsumerSettings],
    ) -> Consumer[K, V]: ...

    @overload
    def consume(
        self,
        *topics: str | Iterable[str],
        group: str | None = None,
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[ConsumerSettings],
    ) -> Consumer[bytes, bytes]: ...

    def consume(
        self,
        *topics: Any,
        group: str | None = None,
        on_assigned: Callback | None = None,
        on_revoked: Callback | None = None,
        on_lost: Callback | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[ConsumerSettings],
    ) -> Consumer[Any, Any]:
        """A consumer of these topics: a member of ``group``, or without a group the reader of every partition.

        Raises ConfigError.
        """
        if group is not None:
            settings["group_id"] = group

        consumer: Consumer[Any, Any] = Consumer.of(
            self._cluster,
            self._background,
            topics,
            (on_assigned, on_revoked, on_lost),
            validate_settings(ConsumerSettings, settings, config),
        )
        self._made.add(consumer.stand_in)
        return consumer

    @overload
    def queue[K, V](
        self,
        *topics: Topic[K, V],
        group: str,
        config: Mapping[str, Any] | None = None,
        **settings: Unpack[QueueSettings],
    ) -> Queue[K, V]: ...

    @overload
    def queue(
        self, *topics: str, group: str, config: Mapping[str, Any] | None = None, **settings: Unpack[QueueSettings]
    ) -> Queue[bytes, bytes]: ...

    def queue(
        self, *topics: Any, group: str, config: Mapping[str, Any] | None = None, **settings: Unpack[QueueSettings]
    ) -> Queue[Any, Any]:
        """A worker of the share group ``group``, whose workers share the records of these topics one by one.

        See ``QueueSettings`` for the settings. Raises ConfigError.

        On Logeion a queue needs no setup. On Apache Kafka, and while a node runs 0.6.0, a worker sets these values
        where the group has none, and creates the topic:

        - ``share.auto.offset.reset``: earliest, if the group is new;
        - ``share.retry.delay.ms``: 10000, if the brokers have that setting;
        - ``errors.deadletterqueue.topic.name``: ``dlq.<group>``, with a checksum if a topic cannot have that name;
        - ``errors.deadletterqueue.copy.record.enable``: true; on Logeion only with ``safe=True``;
        - ``share.isolation.level``: read_committed.

        If that topic exists already, it needs ``errors.deadletterqueue.group.enable=true``, and must not be compacted.
        A worker with ``safe=False`` sets only the first value. A worker that may not set them logs a warning, or with
        ``safe=True`` raises ConfigError.
        """
        taken = validate_settings(QueueSettings, settings, config)
        queue: Queue[Any, Any] = Queue(self._cluster, self._background, topics, group, taken)
        self._made.add(queue)
        return queue

    def scan(
        self,
        topic: str | Topic[Any, Any],
        *,
        since: datetime | int | None = None,
        until: datetime | int | None = None,
        on_decode_error: Literal["raise", "skip", "keep"] | None = None,
        subjects: Sequence[str] = (),
        text: bool = False,
        wait: bool = True,
        allow_gaps: bool = False,
    ) -> TopicScan:
        """The topic's committed records as Arrow, for Polars, pandas or DuckDB. Needs the extra "arrow".

        The scan has the records with a timestamp from ``since`` to before ``until``; an int is in milliseconds. The
        columns come from a Topic's types. For a plain name they come from the registry's ``subjects`` (default:
        ``<name>-value``). Without a schema, keys and values are bytes, or with ``text`` UTF-8.

        ``on_decode_error`` is "raise", "skip" or "keep" (a row with the bytes and the error). The call waits for the
        transactions that are open now; without ``wait`` the scan ends before them. With ``allow_gaps``, records that
        retention deletes during the scan are no error. Raises ConfigError, DeadlineError, KafkaError, RegistryError.

        A time without a zone is local, also a ``pandas.Timestamp``. A number for a time before 1980 or after 2199 gets
        a warning. Timestamps have no order, so ``until`` saves no reading. The wait for open transactions lasts at most
        60 seconds, and the scan may have only the first records of such a transaction.

        "keep" adds the columns ``_error``, ``_raw_key`` and ``_raw_value``. "skip" logs the number of records that it
        leaves out. The default is the Topic's own policy, and its dead letters are kept.
        """
        from ..frames.scan import TopicScan
        from ..frames.times import warn_if_not_milliseconds

        warn_if_not_milliseconds(since=since, until=until)
        return TopicScan(
            self._cluster, self._background.run_and_wait, topic, since=since, until=until,
            on_decode_error=on_decode_error, subjects=subjects, text=text, wait=wait, allow_gaps=allow_gaps,
        )  # fmt: skip

    def close(self) -> None:
        """Closes the client's consumers and queues, flushes and closes its producers, and disconnects."""
        self._close(None)

    def _close(self, kind: object) -> None:
        if self._closed:
            return
        self._closed = True
        # Every producer and consumer is closed even if closing another one raises (in a rebalance callback, say).
        with contextlib.ExitStack() as ends:
            ends.callback(lambda: self._background.run_close_unless_forked(self._cluster.close()))
            # The producers end last: handlers and callbacks may still send.
            for client in sorted(self._made, key=lambda made: not isinstance(made, Producer)):
                if isinstance(client, Producer):
                    ends.callback(client.leave, kind)
                else:
                    ends.callback(client.close)


@with_argument_checks
def connect(
    bootstrap: str | Sequence[str] | None = None,
    *,
    config: Mapping[str, Any] | None = None,
    **settings: Unpack[ClientSettings],
) -> Client:
    """A client of the cluster that the ``bootstrap`` brokers (``host:port,…``, or a list) belong to.

    Without an address here or in the settings, it uses ``LOGEION_BOOTSTRAP``, or else localhost:9092.
    Raises ConnectError if no broker answers, and ConfigError.

    Other arguments replace the values of a ``profile``. ``config`` also takes the security settings of Java's client
    and of librdkafka, such as ``sasl.jaas.config``, ``ssl.truststore.location`` and ``ssl.ca.location`` (also
    ``probe``). ``enable.ssl.certificate.verification`` is ``ssl_verify``, and ``ssl.enabled.protocols`` sets only the
    oldest version. Paths may begin with ``~``.

    A file's content says whether it is a PKCS12 store. Every certificate of a trust store is trusted, and the first key
    of a key store is used. That key reaches the disk only for a moment, encrypted by a password that is then discarded.
    The JKS format is not read; the error says how to convert it.

    A wrong password raises SaslAuthenticationFailedError, and a certificate that is not trusted raises ConnectError. A
    ConnectError names each address, where it came from, the cause, and what to try. A connection re-authenticates
    automatically (KIP-368). The client reconnects to a failed broker after 50 ms, and that backoff grows to one second.
    """
    return Client(bootstrap, config=config, **settings)
