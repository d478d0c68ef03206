"""Keeps the code with which a process started, so that an installation beside it changes nothing.

``keep_code`` reads the package's files into memory. All later imports of the package use that copy, also in forks.
``child_program`` passes it to a new Python process. The reasons are in docs/design/supervision.md#the-kept-code.

Such a child runs this file before it can import the package. So this file imports nothing of ours.
"""

from __future__ import annotations

import contextlib
import marshal
import os
import sys
from collections.abc import Iterator
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import spec_from_file_location
from types import CodeType

# The folders whose files are kept whatever their names. Elsewhere only Python's sources are kept.
DATA_FOLDERS = ("console/static/",)
_OWN_FILE = "builds/kept.py"
# A child's program. If its parent ends before it has sent everything, the child exits without a message.
_CHILD = (
    "import marshal, sys; read = sys.stdin.buffer.read; size = int.from_bytes(read(8)); data = read(size); "
    "0 < size == len(data) or sys.exit(1); source, *kept = marshal.loads(data); del data; "
    f"own = sys.modules[{__name__!r}] = type(sys)({__name__!r}); "
    "exec(source, vars(own)); own._run_child(*kept)"
)

# Changes with each write and each replacement of a file: its inode, its size and the time of its last change.
_Stamp = tuple[int, int, int]
# The compressed content and the stamp of each file, by its path inside the package.
_Files = dict[str, tuple[bytes, _Stamp]]


class _KeptCode:
    """The finder of the package's modules. ``folder`` ends with a slash."""

    def __init__(self, folder: str, version: str, files: _Files) -> None:
        self.folder, self.version, self.files = folder, version, files

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        top, *parts = name.split(".")
        if top != "logeion" or parts[:1] == ["_compiled"]:
            return None
        for file in ("/".join([*parts, "__init__.py"]), "/".join(parts) + ".py"):
            if file in self.files:
                loader = _Loader(name, self.folder + file, *self.files[file])
                return spec_from_file_location(name, loader.path, loader=loader)
        # The next finder might find a module of another release.
        raise ModuleNotFoundError(f"No module named {name!r} in the code with which this process started", name=name)


class _Loader(SourceFileLoader):
    def __init__(self, name: str, path: str, compressed: bytes, stamp: _Stamp) -> None:
        super().__init__(name, path)
        self._compressed, self._stamp = compressed, stamp

    def get_code(self, fullname: str) -> CodeType | None:
        """Python's cached bytecode saves time. It counts only if the file is unchanged before and after its reading."""
        with contextlib.suppress(OSError, EOFError, ImportError, SyntaxError, ValueError):
            if _stamp_of(os.stat(self.path)) == self._stamp:
                code = super().get_code(fullname)
                if _stamp_of(os.stat(self.path)) == self._stamp:
                    return code
        return compile(_decompress(self._compressed), self.path, "exec", dont_inherit=True)


_kept: _KeptCode | None = None


def keep_code() -> None:
    """Only the first call counts. A package that is no folder of sources, such as a ZIP, is not kept."""
    if _kept is not None or not __file__.endswith(_OWN_FILE) or not os.path.isfile(__file__):
        return
    from importlib.metadata import PackageNotFoundError

    folder, release = __file__.removesuffix(_OWN_FILE), ""
    with contextlib.suppress(PackageNotFoundError):
        release = version()
    _install_finder(folder, release, dict(_read_files(folder, "")))


def version() -> str:
    """The version of the code that this process runs."""
    if _kept is not None and _kept.version:
        return _kept.version
    from importlib import metadata

    return metadata.version("logeion")


def read_file(name: str) -> bytes:
    """A source or a file of ``DATA_FOLDERS``, by its path inside the package."""
    if _kept is not None:
        return _decompress(_kept.files[name][0])
    import pkgutil

    return pkgutil.get_data("logeion", name) or b""


def list_files(folder: str) -> list[str]:
    """The names of the files in one of ``DATA_FOLDERS``."""
    if _kept is not None:
        return [name.removeprefix(folder) for name in _kept.files if name.startswith(folder)]
    from importlib.resources import files

    return [file.name for file in files("logeion").joinpath(folder).iterdir()]


def child_program(module: str) -> tuple[list[str], bytes]:
    """What stands for ``python -P -m module``, and the bytes with which that child's standard input must begin."""
    if _kept is None:
        return [sys.executable, "-P", "-m", module], b""
    data = marshal.dumps((read_file(_OWN_FILE), _kept.folder, _kept.version, _kept.files))
    return [sys.executable, "-P", "-c", _CHILD, module], len(data).to_bytes(8) + data


def _run_child(folder: str, release: str, files: _Files) -> None:
    import runpy

    _install_finder(folder, release, files)
    runpy.run_module(sys.argv.pop(1), run_name="__main__", alter_sys=True)


def _install_finder(folder: str, release: str, files: _Files) -> None:
    global _kept
    _kept = _KeptCode(folder, release, files)
    # The finder of the compiled modules stays in front.
    sys.meta_path.insert(sys.meta_path.index(PathFinder), _kept)


def _read_files(package: str, folder: str) -> Iterator[tuple[str, tuple[bytes, _Stamp]]]:
    for entry in os.listdir(package + folder):
        name = folder + entry
        # Editors leave lock files and backups whose names begin with a dot.
        if entry.startswith("."):
            continue
        if entry.endswith(".py") or folder in DATA_FOLDERS:
            # An import could not read such a file either.
            with contextlib.suppress(FileNotFoundError, IsADirectoryError, PermissionError):
                yield name, _read_with_stamp(package + name)
        elif f"{name}/" in DATA_FOLDERS or os.path.exists(f"{package}{name}/__init__.py"):
            yield from _read_files(package, f"{name}/")


def _read_with_stamp(path: str) -> tuple[bytes, _Stamp]:
    with open(path, "rb", buffering=0) as file:
        stamp = _stamp_of(os.fstat(file.fileno()))
        return _compress(file.readall()), stamp


def _compress(content: bytes) -> bytes:
    """Snappy halves the memory. zlib would save a little more, but takes ten times as long at each start."""
    import cramjam  # setup.py imports this file without the dependencies

    return bytes(cramjam.snappy.compress_raw(content))


def _decompress(compressed: bytes) -> bytes:
    import cramjam

    return bytes(cramjam.snappy.decompress_raw(compressed))


def _stamp_of(status: os.stat_result) -> _Stamp:
    return status.st_ino, status.st_size, status.st_ctime_ns
