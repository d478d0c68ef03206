"""``logeion compile``: turns a plain installation into the compiled build."""

from __future__ import annotations

import os

import click

from logeion.cli.kit.common import CliError, check_platform_supported
from logeion.cli.kit.terminal import print_out


@click.command()
def compile() -> None:
    """Compile this installation, so that its nodes need less CPU.

    This takes a minute or two. It needs a C compiler and Python's headers, and fetches mypyc into a temporary folder.
    Running nodes go on, and use the compiled code after their next restart. Run it again after an upgrade.

    CC, CFLAGS and LDFLAGS are honoured. The newest 16 results are cached in logeion/builds below XDG_CACHE_HOME or
    ~/.cache; you may delete them. `pip uninstall` leaves the compiled files behind.
    """
    check_platform_supported()
    from logeion import builds
    from logeion.builds import compiler

    if compiler.is_up_to_date(builds.PACKAGE):
        print_out(f"{builds.PACKAGE} is compiled already")
    else:
        os.nice(10)  # running nodes come first
        try:
            compiler.compile_package(builds.PACKAGE, fetch=True)
        except builds.BuildError as error:
            raise CliError(f"cannot compile: {error}") from None
        print_out(f"compiled {builds.PACKAGE}; restart running nodes to use it")
    if os.environ.get(builds.VARIABLE) == "plain":
        print_out(f"nodes run plain while {builds.VARIABLE}=plain is set")
