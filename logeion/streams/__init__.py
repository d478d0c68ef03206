"""Stream processing, exactly once: handlers of typed topics, with tables, timers and windows. See docs/use/streams.md.

It needs only the client, so it works against any Kafka.
"""

from __future__ import annotations

# A module that defines a public class stays in this folder, because the pickles of programs name it.
from .draft import Record as Record
from .draft import Task as Task
from .driver import Driver as Driver
from .errors import ProcessingError as ProcessingError
from .errors import StoreError as StoreError
from .errors import StreamsError as StreamsError
from .machine import Counts as Counts
from .processor import Processor as Processor
from .start import run as run
from .tables import Lookup as Lookup
from .tables import Table as Table
from .tables import Timer as Timer
from .views import View as View
from .views import view as view
from .windows import Hopping as Hopping
from .windows import Session as Session
from .windows import Tumbling as Tumbling
from .windows import Window as Window

SECOND: int = 1000
"""A second, in milliseconds."""
MINUTE: int = 60 * SECOND
"""A minute, in milliseconds."""
HOUR: int = 60 * MINUTE
"""An hour, in milliseconds."""
DAY: int = 24 * HOUR
"""A day of 24 hours, in milliseconds."""
