"""Makes extension modules of the C files that mypyc has written."""

from __future__ import annotations

import os
import platform
import shlex
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from logeion import builds
from logeion.builds import LIBRARY, progress
from logeion.builds.cache import Files
from logeion.builds.commands import run
from logeion.builds.support import c_compiler_command

# Hidden symbols are called directly, and perf still names them. Without a PLT, a call of libpython saves a jump.
_FLAGS = ("-O2", "-w", "-fPIC", "-fwrapv", "-DNDEBUG", "-fvisibility=hidden", "-fno-plt")
# For GCC and the generated files. They mostly call libpython, so the costly passes of -O2 find little in them.
# This keeps the cheap passes of -O2, and drops some of -O1. mypyc's own small library stays at -O2.
_QUICK = (
    *("-O1", "-freorder-blocks-algorithm=stc", "-freorder-blocks-and-partition", "-freorder-functions"),
    *("-finline-small-functions", "-foptimize-sibling-calls", "-fstrict-aliasing", "-falign-functions", "-fpeephole2"),
    *("-fno-tree-pta", "-fno-tree-bit-ccp", "-fno-dse"),
)
_LINK = ("-bundle", "-undefined", "dynamic_lookup") if platform.system() == "Darwin" else ("-shared",)
# Bounds the memory, also in a small container on a large host.
_JOBS_MAX = 8


def user_flags() -> list[str]:
    return _split_env_variable("CFLAGS")


def toolchain_identity() -> tuple[object, ...]:
    """All that decides the result, beside the C files. Raises BuildError."""
    python = (sys.version, builds.SUFFIX, platform.libc_ver())
    # With -march=native, the macros differ by processor.
    return (
        python,
        c_compiler_command(),
        _predefined_macros(),
        _FLAGS,
        _QUICK,
        _LINK,
        user_flags(),
        _split_env_variable("LDFLAGS"),
    )


def build_extensions(work: Path, extensions: dict[str, list[str]], includes: list[str]) -> Files:
    """``extensions`` has the C files of each module, relative to ``work``. Raises BuildError."""
    folders = (*includes, sysconfig.get_path("include"), sysconfig.get_path("platinclude"))
    cc = [*c_compiler_command(), *_FLAGS, *(f"-I{folder}" for folder in folders)]
    of_mypyc = {file for file in extensions[LIBRARY] if not Path(file).name.startswith("__native")}
    sizes = {file: (work / file).stat().st_size for files in extensions.values() for file in files}
    quick: list[str] = []

    def compile_file(file: str) -> None:
        flags = [] if file in of_mypyc else quick
        run("the C compiler", work, *cc, *flags, *user_flags(), "-c", file, "-o", f"{file}.o")
        advance(sizes[file])

    def link_module(module: str) -> tuple[str, bytes]:
        objects, name = [f"{file}.o" for file in extensions[module]], builds.extension_path(module).name
        run("the linker", work, *c_compiler_command(), *_LINK, *objects, *_split_env_variable("LDFLAGS"), "-o", name)
        return name, (work / name).read_bytes()

    with progress.show_step(f"compiling {len(sizes)} C files", sum(sizes.values())) as advance:
        if "__clang__" not in _predefined_macros():
            # Each generated file would parse the same headers again.
            (work / "all.h").write_text('#include "__native_internal_hot.h"\n')
            run("the C compiler", work, *cc, *_QUICK, *user_flags(), "-x", "c-header", "all.h", "-o", "all.h.gch")
            quick += [*_QUICK, "-include", "all.h"]
        with ThreadPoolExecutor(min(os.cpu_count() or 1, _JOBS_MAX)) as pool:
            list(pool.map(compile_file, sorted(sizes, key=lambda file: -sizes[file])))
            return dict(pool.map(link_module, extensions))


def _predefined_macros() -> str:
    """The predefined macros. They name the compiler, its version and its target."""
    said = run("the C compiler", Path(), *c_compiler_command(), *user_flags(), "-dM", "-E", "-x", "c", os.devnull)
    return "\n".join(sorted(said.splitlines()))


def _split_env_variable(variable: str) -> list[str]:
    return shlex.split(os.environ.get(variable, ""))
