"""The client for programs that use asyncio. ``logeion`` itself has the blocking client.

The blocking classes describe the rules for partitions, failures, groups and offsets, which hold here too. Without
``async with``, a producer, consumer or admin client starts at its first use, and closes with its client. A client
belongs to its event loop: in another loop each call raises ClosedError.
"""

from __future__ import annotations

from logeion.client import Admin as Admin
from logeion.client import Client as Client
from logeion.client import Delivery as Delivery
from logeion.client import RecordMetadata as RecordMetadata
from logeion.client import Start as Start
from logeion.client import TopicPartition as TopicPartition
from logeion.client import connect as connect
from logeion.client.acls import Acl as Acl
from logeion.client.aio.clients import Consumer as Consumer
from logeion.client.aio.clients import Producer as Producer
from logeion.client.aio.queue import Queue as Queue
from logeion.client.aio.subscriber import Batch as Batch
from logeion.client.aio.subscriber import Subscriber as Subscriber
from logeion.client.errors import ArgumentError as ArgumentError
from logeion.client.errors import BufferFullError as BufferFullError
from logeion.client.errors import ClientError as ClientError
from logeion.client.errors import ClosedError as ClosedError
from logeion.client.errors import ConnectError as ConnectError
from logeion.client.errors import ConnectionLostError as ConnectionLostError
from logeion.client.errors import DeadlineError as DeadlineError
from logeion.client.errors import LockLostError as LockLostError
from logeion.client.errors import RegistryError as RegistryError
from logeion.client.errors import RegistryUnavailableError as RegistryUnavailableError
from logeion.client.errors import RejectError as RejectError
from logeion.client.errors import RetryLaterError as RetryLaterError
from logeion.client.errors import TransactionError as TransactionError
from logeion.client.errors import TransactionFailedError as TransactionFailedError
from logeion.client.errors import TransactionFatalError as TransactionFatalError
from logeion.client.errors import TransactionPendingError as TransactionPendingError
from logeion.client.errors import TransactionStateError as TransactionStateError
from logeion.client.queues.jobs import Job as Job
from logeion.client.queues.jobs import Receipt as Receipt
from logeion.client.topics import DecodeError as DecodeError
from logeion.client.topics import Record as Record
from logeion.client.topics import Topic as Topic
