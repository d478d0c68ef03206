"""Compiles Protobuf's text with protoc: the only input and output in this room.

protoc works on files and may abort. So it runs as a child process, with a deadline, in a new folder that holds the one
schema. The imports come as descriptors, so no name of a reference ever becomes a path.
"""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from importlib.util import find_spec
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet

from ..errors import CompilerStoppedError, InvalidSchemaError, MissingExtraError, shorten_text
from ..limits import COMPILER_SECONDS_MAX, SCHEMA_DEPTH_MAX, too_deep_error
from .messages import FILE_NAME, all_messages

NO_FILES = "No file is ever opened: register that file, and list it in the references under this name."

# The alarm ends a compiler whose parent was killed.
_PROTOC = f"""
import signal, sys
signal.alarm({COMPILER_SECONDS_MAX + 1})
sys.path.insert(0, sys.argv[1])
from grpc_tools.protoc import main
sys.exit(main(sys.argv[2:]))
"""
_TOKEN = re.compile(
    r"""//[^\n]*|/\*.*?(?:\*/|\Z)|(?P<string>"(?:[^"\\\n]|\\.)*"?|'(?:[^'\\\n]|\\.)*'?)"""
    r"|(?P<open>[{<])|(?P<close>[}>])|(?P<entry>\boption\s++map_entry\s*+=\s*+true\s*+;)",
    re.DOTALL,
)
# Java's clients print a map as a message with the option map_entry, which protoc refuses. This number stands in for it.
_ENTRY_MARK = 536_870_911


def candidate_import_names(text: str) -> set[str]:
    """The strings in the text that may be imports."""
    return {token[0][1:-1] for token in _TOKEN.finditer(text) if token["string"] and token[0][:-1].endswith(".proto")}


def declares_map_entries(text: str) -> bool:
    """Whether the text has a map that is written out."""
    return any(token["entry"] for token in _TOKEN.finditer(text))


def compile_with_protoc(text: str, imports: Iterable[FileDescriptorProto]) -> FileDescriptorProto:
    tools = find_spec("grpc_tools")
    if tools is None or tools.origin is None:
        raise MissingExtraError("A Protobuf schema as text", "protobuf")
    marked = _TOKEN.sub(lambda token: f"reserved {_ENTRY_MARK};" if token["entry"] else token[0], text)
    with tempfile.TemporaryDirectory(prefix="logeion-protoc-") as name:
        folder = Path(name)
        (folder / "source").mkdir()
        (folder / "source" / FILE_NAME).write_bytes(marked.encode())
        (folder / "imports").write_bytes(FileDescriptorSet(file=imports).SerializeToString())
        options = ["-Isource", "--descriptor_set_in=imports", "--descriptor_set_out=compiled", "--retain_options"]
        packages = str(Path(tools.origin).parent.parent)
        command = [sys.executable, "-I", "-S", "-c", _PROTOC, packages, "protoc", *options, FILE_NAME]
        try:
            done = subprocess.run(
                command, cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, timeout=COMPILER_SECONDS_MAX
            )
        except subprocess.TimeoutExpired:
            done = None
        if done is None or done.returncode in (-signal.SIGKILL, -signal.SIGALRM):
            raise CompilerStoppedError(
                f"the Protobuf schema takes more than {COMPILER_SECONDS_MAX} s or too much memory to compile; "
                "make it smaller"
            )
        if done.returncode:
            raise InvalidSchemaError(
                f"the Protobuf schema is invalid: {_format_protoc_errors(done.stderr, done.returncode)}"
            )
        file: FileDescriptorProto = FileDescriptorSet.FromString((folder / "compiled").read_bytes()).file[0]
    for _, message in all_messages(file) if marked != text else ():
        if message.name.endswith("Entry") and [span.start for span in message.reserved_range] == [_ENTRY_MARK]:
            message.ClearField("reserved_range")
            message.options.map_entry = True
    return file


def check_nesting_depth(text: str) -> None:
    depth = 0
    for token in _TOKEN.finditer(text):
        depth = max(depth + bool(token["open"]) - bool(token["close"]), 0)
        if depth > SCHEMA_DEPTH_MAX:
            raise too_deep_error()


def _format_protoc_errors(output: bytes, code: int) -> str:
    """protoc's first three errors, with their lines and columns."""
    lines = output[:100_000].decode(errors="replace").replace(f"source/{FILE_NAME}", FILE_NAME).splitlines()
    own = [line for line in lines if line.startswith(f"{FILE_NAME}:") and " warning: " not in line]
    found = [re.sub(rf"^{FILE_NAME}:(?:(\d+):(\d+):)? ", _format_line_and_column, line) for line in own or lines[-1:]]
    text = " ".join(shorten_text(line, 300) for line in found[:3]) or f"protoc ended with the code {code}"
    if "was not found" in text:
        text += f" {NO_FILES}"
    return text


def _format_line_and_column(match: re.Match[str]) -> str:
    return f"line {match[1]}, column {match[2]}: " if match[1] else ""
