"""``logeion profile``: keeps the addresses and credentials of clusters under names."""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Mapping
from pathlib import Path

import click
import javaproperties

from logeion.cli.kit import profiles
from logeion.cli.kit.common import NOT_FOUND, CliError, key_values, output_option, print_json, print_table
from logeion.cli.kit.paths import user_path
from logeion.cli.kit.terminal import say

SECRET = re.compile(r"password|secret|jaas|token$|key$|key.pem$|user.info$", re.IGNORECASE)
PATH = re.compile(r"(location|file)$", re.IGNORECASE)


def _name(context: click.Context, argument: click.Parameter, name: str) -> str:
    if not profiles.is_name(name):
        raise click.BadParameter("write letters, digits, - and _")
    return name


@click.group()
def profile() -> None:
    """Keep the addresses and credentials of clusters, for --profile NAME or LOGEION_PROFILE."""


@profile.command("set")
@click.argument("name", callback=_name)
@click.argument("pairs", nargs=-1, metavar="KEY=VALUE…")
@click.option("--from", "file", metavar="FILE", help="Take the properties of a client.properties file.")
@click.option("--ask", multiple=True, metavar="KEY", help="Ask for this value, so that no history keeps it.")
@click.option("--unset", multiple=True, metavar="KEY", help="Remove this property.")
def set_(name: str, pairs: tuple[str, ...], file: str | None, ask: tuple[str, ...], unset: tuple[str, ...]) -> None:
    """Create or change profile NAME. The keys are those of Kafka's clients, and admin.token."""
    from logeion.cli.kit.profile_keys import dotted

    typed = key_values(pairs, "property") | {key: click.prompt(key, hide_input=True, err=True) for key in ask}
    profiles.Profile(name, typed).settings(strict=True)
    properties = dict(profiles.load(name).properties) if name in profiles.names() else {}
    for layer in (profiles.load(file).properties if file else {}, typed):
        replaced = set(map(dotted, layer))
        if replaced.intersection(profiles.ADDRESS_KEYS):
            replaced.update(profiles.ADDRESS_KEYS)
        # A setting has several names, and the last line counts.
        properties = {key: value for key, value in properties.items() if dotted(key) not in replaced}
        for key, value in layer.items():
            is_path = PATH.search(key) and value not in ("", "probe")
            properties[key] = os.path.abspath(user_path(value)) if is_path else value
    path = profiles.path_of(name)
    try:
        _write(path, {key: value for key, value in properties.items() if key not in unset})
    except OSError as cause:
        raise CliError(f"cannot write {path}: {cause.strerror}", "XDG_CONFIG_HOME chooses another folder") from cause
    say(f"wrote {path}")


def _write(path: Path, properties: Mapping[str, str]) -> None:
    """Replaces the file by one that only its owner can read."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=path.parent) as scratch:
        new = Path(scratch) / path.name
        new.touch(mode=0o600)
        new.write_text(javaproperties.dumps(properties, timestamp=False))
        new.replace(path)


@profile.command()
@output_option
def ls(output: str) -> None:
    """List the profiles."""
    columns = ["profile", "bootstrap", "protocol"]
    rows = [
        (profile.source, profile.bootstrap or None, profile.values.get("security.protocol", "PLAINTEXT"))
        for profile in map(profiles.load, profiles.names())
    ]
    if output == "json":
        print_json([dict(zip(columns, row, strict=True)) for row in rows])
    else:
        print_table(columns, rows)


@profile.command()
@click.argument("name")
@output_option
def show(name: str, output: str) -> None:
    """Show profile NAME, without its secrets."""
    shown = {
        key: "(hidden)" if SECRET.search(key) else re.sub(r"(?<=://)[^/,]*@", "(hidden)@", value)
        for key, value in profiles.load(name).properties.items()
    }
    if output == "json":
        print_json(shown)
    else:
        print_table(["property", "value"], shown.items())


@profile.command()
@click.argument("name", callback=_name)
def delete(name: str) -> None:
    """Delete profile NAME."""
    if name not in profiles.names():
        raise CliError(f"there is no profile {name!r}", "`logeion profile ls` lists the profiles", NOT_FOUND)
    profiles.path_of(name).unlink()
    say(f"deleted {name}")
