"""What clients and brokers both know of a topic that is a copy of another one. Pure."""

from __future__ import annotations

# The feature whose level 1 allows copies and mirrors.
MIRROR_VERSION = "mirror.version"

# The topic setting that marks a copy, with the mirror's name; and the one with the id of the source's topic.
MARK, SOURCE_ID = "logeion.mirror", "logeion.mirror.source.id"
# The mark of a topic that is being restored from a backup. No mirror has this name.
RESTORE = ".restore"

# The client id of a mirror, at both clusters.
CLIENT_ID = "logeion-mirror"

# This bit is set in each copied producer id. A cluster's own ids never reach the bit.
COPIED_PRODUCER = 1 << 62

# The ``expected_end`` that only asks where the log ends.
ASK = -1
