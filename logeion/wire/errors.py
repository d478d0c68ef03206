"""Every error of Logeion.

LogeionError
├── KafkaError               an error of Kafka's protocol: code, name, retriable, refreshes_metadata, hint
│   ├── UnknownTopicOrPartitionError    3
│   ├── NotLeaderOrFollowerError        6
│   └── …                               one class for each code, in kafka_data_errors and kafka_group_errors
├── WireError                bytes that are not what they claim to be; the only thing the decoders raise
│   ├── TruncatedError       a length or a count reaches beyond the end
│   ├── MalformedError       a value that the protocol does not allow, or bytes left over
│   ├── UnknownApiError      an API key that is not in the table
│   ├── UnknownVersionError  a version that is not supported
│   ├── EncodeError          a message that does not fit its schema
│   ├── DecompressionError   compressed bytes that are not valid for their codec
│   └── OversizedError       compressed bytes that decompress to more than the limit
├── ConfigError              a setting that cannot be used
└── StorageError             a file that cannot be read or written, with its path
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from .error_base import *
from .kafka_data_errors import *
from .kafka_group_errors import *

# Type checkers cannot read a computed list. They follow the imports above.
if not TYPE_CHECKING:
    __all__ = ["ERRORS", "for_code", *sorted(name for name in globals() if name.endswith("Error"))]
