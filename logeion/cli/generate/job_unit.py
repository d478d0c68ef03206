"""``logeion generate systemd run …``: the unit that keeps a ``logeion run`` going."""

from __future__ import annotations

import os
import re
import sys
from importlib.resources import files
from string import Template
from typing import Any

import click

from logeion.cli.jobs.directory import logical_working_directory, path_via_symlinks
from logeion.cli.jobs.run import SETTINGS, resolve_executable, resolve_max_instances, run_options
from logeion.cli.kit import profiles
from logeion.cli.kit.terminal import print_err, print_out


class OrJob(click.Command):
    """A command that hands over to ``run`` if its first argument is that word."""

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        if args[:1] == ["run"]:
            return run.make_context(f"{info_name} run", args[1:], parent, **extra)
        return super().make_context(info_name, args, parent, **extra)


@click.command(context_settings=SETTINGS)
@click.option("--user", help="The system user that runs the program.  [default: the program's name]")
@run_options
def run(user: str | None, name: str, command: tuple[str, ...], bootstrap: str, **options: Any) -> None:
    """Print a unit for this `logeion run`, with the paths and the working directory of this host."""
    from logeion.runner.agent import FAREWELL_S

    user = user or name
    if not re.fullmatch(r"[A-Za-z_][\w.-]{0,30}", user, re.ASCII):
        raise click.UsageError(f"{user!r} cannot be the name of a system user: name one with --user")
    folder = options["chdir"] = logical_working_directory(options["chdir"])
    directory = str(folder)
    if not directory.isprintable() or directory.endswith((" ", "\\")):
        raise click.UsageError(f"a unit cannot name the working directory {directory!r}")
    options["max_instances"] = resolve_max_instances(options)
    options["state_dir"] = os.path.abspath(options["state_dir"] or f"/var/lib/logeion-jobs/{name}")
    if profiles.current_profile().remembered:
        raise click.UsageError("the profile in use is yours: name the program's own profile with --profile")
    if source := profiles.current_profile().source:
        options["profile"] = os.path.abspath(profiles.profile_path(source))
    words = [
        path_via_symlinks(sys.executable, folder),
        "-m",
        "logeion",
        "run",
        f"--name={name}",
        f"--bootstrap={bootstrap}",
    ]
    words += [f"--{key.replace('_', '-')}={value}" for key, value in sorted(options.items()) if value is not None]
    words += ["--", resolve_executable(command, folder), *command[1:]]
    unit = Template((files("logeion.cli") / "templates" / "job.service").read_text(encoding="utf-8")).substitute(
        name=name,
        user=user,
        command=" ".join(map(quote_for_systemd, words)),
        directory=directory.replace("%", "%%"),
        stop_s=round(options["stop_timeout"] + FAREWELL_S) + 10,
    )
    print_out(unit.rstrip("\n"))
    print_err(
        f"Save this as /etc/systemd/system/{name}.service. The user {user} must be able to read all that it names."
    )
    print_err(f"Then: sudo useradd --system {user}; sudo systemctl enable --now {name}")


def quote_for_systemd(word: str) -> str:
    r"""One argument of ``ExecStart``, in which systemd would replace ``%`` and ``$`` and read escapes.

    >>> print(*map(quote_for_systemd, ["--n=1", "a b", "100%", "$HOME", ";", "", "\n"]))
    --n=1 "a b" "100%%" "$$HOME" "\x3b" "" "\x0a"
    """
    if re.fullmatch(r"[\w@+=:,./-]+", word, re.ASCII):
        return word
    plain = (chr(byte) if 32 <= byte < 127 and byte not in b'"\\;' else f"\\x{byte:02x}" for byte in os.fsencode(word))
    return '"' + "".join(plain).replace("%", "%%").replace("$", "$$") + '"'
