"""Whether the schemas that a batch's records name are allowed, by what the registry has said of them. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from logeion.schemas.errors import PayloadError
from logeion.schemas.framing import parse_wire_format

from ..messages import SchemaUse, SchemaVerdict

SCHEMAS_MAX = 100  # in one batch
# A GUID and the longest path to a Protobuf message are shorter than this.
_START_BYTES = 600


class SchemaIds:
    """One walk over a batch. ``doubtful`` are the schemas that have no verdict, or one that refuses them."""

    def __init__(self, strategies: Mapping[str, str], verdicts: Mapping[SchemaUse, SchemaVerdict]) -> None:
        self._strategies = strategies
        self._verdicts = verdicts
        self._passed: dict[str, bytes] = {}  # how the last key and the last value that passed begin
        self.used: set[SchemaUse] = set()
        self.doubtful: set[SchemaUse] = set()

    def check_payload_schema_id(self, part: str, data: memoryview, header: memoryview | None) -> None:
        """Raises ``PayloadError``."""
        if header is None and bytes(data[:5]) == self._passed.get(part):
            return
        framed = parse_wire_format(bytes(data[:_START_BYTES]), None if header is None else bytes(header[:_START_BYTES]))
        use = SchemaUse(part, self._strategies[part], framed.schema_id)
        if use not in self.used and len(self.used) >= SCHEMAS_MAX:
            raise PayloadError(f"the batch names more than {SCHEMAS_MAX} schemas; send smaller batches")
        self.used.add(use)
        verdict = self._verdicts.get(use)
        if verdict is None or (
            verdict.refusal and not (verdict.paths and framed.payload_and_indexes("PROTOBUF")[1] in verdict.paths)
        ):
            self.doubtful.add(use)
            raise PayloadError("its schema is unknown" if verdict is None else verdict.refusal)
        if header is None and not verdict.refusal and isinstance(use.schema_id, int):
            self._passed[part] = bytes(data[:5])
