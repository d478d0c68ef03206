"""The messages between actors: one file for each conversation; this package exports the names of all of them.

Messages are frozen and keyword-only. The names of requests are imperatives, those of facts past participles. A
docstring reads "sender to receiver: meaning". The next release must be able to talk to this one: so fields are only
ever added, with defaults, and the name of a removed field is never used again. A message that can arrive late carries
the epoch by which its receiver knows it as stale. Record batches are never fields: they travel as the payload of a
frame (see ``lanes``).
"""

from .base import *
from .bundle import *
from .codec import *
from .controller import *
from .every_lane import *
from .gateways import *
from .groups import *
from .host import *
from .mirror_changes import *
from .mirrors import *
from .monitor import *
from .offsets import *
from .old_records import *
from .partition import *
from .processes import *
from .queues import *
from .quorum import Told as Told
from .registry import *
from .remote_reads import *
from .repair import *
from .replication import *
from .requests import *
from .security import *
from .steering import *
from .tiering import *
from .tiering_status import *
from .transactions import *
