"""JSON for a ``google.protobuf.Any`` whose type the schema lacks: ``{"@type": …, "value_base64": …}``. Pure.

Google's library needs a type for each Any. So the bytes of such a one are put into a message with that one field.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass

from ..errors import PayloadError
from ..limits import PAYLOAD_DEPTH_MAX


def _build_wrapper_class() -> Any:
    file, pool = FileDescriptorProto(name="unknown.proto", syntax="proto3"), DescriptorPool()
    message = file.message_type.add(name="TypeThatTheSchemaLacks")
    message.field.add(
        name="value_base64", json_name="value_base64", number=1, label="LABEL_OPTIONAL", type="TYPE_BYTES"
    )
    pool.AddSerializedFile(file.SerializeToString())
    return GetMessageClass(pool.FindMessageTypeByName(message.name))


_Wrapper = _build_wrapper_class()


class AnyTypes:
    """A pool for ``json_format`` that has a type for every name."""

    def __init__(self, pool: DescriptorPool) -> None:
        self._pool = pool
        self._missed = False

    def FindMessageTypeByName(self, name: str) -> Any:  # the library calls it so
        try:
            return self._pool.FindMessageTypeByName(name)
        except KeyError:
            self._missed = True
            return _Wrapper.DESCRIPTOR

    def wrap_unknown_values(self, message: Any) -> Any:
        """A copy of the message that can be printed with this pool."""
        copy = type(message)()
        copy.CopyFrom(message)
        self._transform_unknown_values(copy, lambda value: _Wrapper(value_base64=value).SerializeToString(), 0)
        return copy

    def unwrap_unknown_values(self, message: Any) -> None:
        """Restores the bytes in a message that was parsed with this pool."""
        if self._missed:
            self._transform_unknown_values(message, lambda value: _Wrapper.FromString(value).value_base64, 0)

    def _transform_unknown_values(self, message: Any, change: Callable[[bytes], bytes], depth: int) -> None:
        if depth > PAYLOAD_DEPTH_MAX:
            raise PayloadError(f"the payload is nested more than {PAYLOAD_DEPTH_MAX} levels deep")
        if message.DESCRIPTOR.full_name == "google.protobuf.Any":
            kind = self.FindMessageTypeByName(message.type_url.rpartition("/")[2])
            if kind is _Wrapper.DESCRIPTOR:
                message.value = change(message.value)
            else:
                inner = GetMessageClass(kind).FromString(message.value)
                self._transform_unknown_values(inner, change, depth + 1)
                message.value = inner.SerializePartialToString(deterministic=True)
        for field, value in message.ListFields():
            if field.message_type is not None:
                is_map = field.message_type.GetOptions().map_entry
                for item in value.values() if is_map else [value] if hasattr(value, "ListFields") else value:
                    if hasattr(item, "ListFields"):
                        self._transform_unknown_values(item, change, depth + 1)
