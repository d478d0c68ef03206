"""``logeion profile``: keeps the addresses and credentials of clusters under names."""

from __future__ import annotations

import os
import re
import sys
import tempfile
from pathlib import Path

import click
import javaproperties

from logeion.cli.kit import profiles
from logeion.cli.kit.common import (
    NOT_FOUND,
    CliError,
    convert_units,
    output_option,
    parse_key_values,
    print_json,
    print_table,
)
from logeion.cli.kit.paths import expand_user_path
from logeion.cli.kit.terminal import print_err, print_out, stdin_is_terminal
from logeion.profile_files import ADDRESS_KEYS, is_profile_name

SECRET = re.compile(r"password|secret|jaas|token$|key$|key.pem$|user.info$", re.IGNORECASE)
PATH = re.compile(r"(location|file)$", re.IGNORECASE)


def _validate_profile_name(context: click.Context, argument: click.Parameter, name: str) -> str:
    if not is_profile_name(name):
        raise click.BadParameter("write letters, digits, - and _")
    return name


def _complete_profile_name(context: click.Context, argument: click.Parameter, begun: str) -> list[str]:
    return [name for name in profiles.list_profile_names() if name.startswith(begun)]


def _check_profile_exists(name: str) -> None:
    if name not in profiles.list_profile_names():
        raise CliError(f"there is no profile {name!r}", "`logeion profile ls` lists the profiles", NOT_FOUND)


def _prompt_for_secret(key: str) -> str:
    if stdin_is_terminal():
        return str(click.prompt(key, hide_input=True, err=True))
    if not (value := sys.stdin.readline().rstrip("\r\n") if sys.stdin else ""):
        raise click.UsageError(f"--ask {key}: stdin has no line with the value")
    return value


@click.group()
def profile() -> None:
    """Keep the addresses and credentials of clusters, and choose the one that the commands use."""


@profile.command("set")
@click.argument("name", callback=_validate_profile_name)
@click.argument("pairs", nargs=-1, metavar="KEY=VALUE…")
@click.option("--from", "file", metavar="FILE", help="Take the properties of a client.properties file.")
@click.option("--ask", multiple=True, metavar="KEY", help="Ask for this value, or read it from stdin.")
@click.option("--unset", multiple=True, metavar="KEY", help="Remove this property.")
def set_(name: str, pairs: tuple[str, ...], file: str | None, ask: tuple[str, ...], unset: tuple[str, ...]) -> None:
    """Create or change profile NAME. The keys are those of Kafka's clients, and admin.token.

    The commands read the address, client.id, and the settings of TLS, SASL and a schema registry. A key may also be
    written as bootstrap_servers or KAFKA_BOOTSTRAP_SERVERS. admin.token is for the admin API, and
    sasl.oauthbearer.token.file names a file with a token. Paths may begin with ~.

    Other keys of a file, such as acks, are ignored. But a command refuses a profile whose address or security settings
    are misspelt, unsupported or contradictory, and names the key.
    """
    from logeion.client.profile_keys import to_dotted_key

    typed = convert_units(parse_key_values(pairs, "property")) | {key: _prompt_for_secret(key) for key in ask}
    profiles.Profile(name, typed).client_settings(strict=True)
    properties = dict(profiles.load_profile(name).properties) if name in profiles.list_profile_names() else {}
    for layer in (profiles.load_profile(file).properties if file else {}, typed):
        replaced = set(map(to_dotted_key, layer))
        if replaced.intersection(ADDRESS_KEYS):
            replaced.update(ADDRESS_KEYS)
        # A setting has several names, and the last line counts.
        properties = {key: value for key, value in properties.items() if to_dotted_key(key) not in replaced}
        for key, value in layer.items():
            is_path = PATH.search(key) and value not in ("", "probe")
            properties[key] = os.path.abspath(expand_user_path(value)) if is_path else value
    path = profiles.profile_path(name)
    kept = {key: value for key, value in properties.items() if key not in unset}
    _write_private_file(path, javaproperties.dumps(kept, timestamp=False))
    print_out(f"wrote {path}")


def _write_private_file(path: Path, text: str) -> None:
    """Replaces the file by one that only its owner can read."""
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=path.parent) as scratch:
            new = Path(scratch) / path.name
            new.touch(mode=0o600)
            new.write_text(text)
            new.replace(path)
    except OSError as cause:
        raise CliError(f"cannot write {path}: {cause.strerror}", "XDG_CONFIG_HOME chooses another folder") from cause


@profile.command()
@click.argument("name", required=False, shell_complete=_complete_profile_name)
@click.option("--none", is_flag=True, help="Use no profile any more.")
def use(name: str | None, none: bool) -> None:
    """Use profile NAME for all commands that name no cluster by an option or in the environment.

    A command that destroys data then says which cluster it changes.

    A shell stays with the cluster of its start.
    """
    if none == (name is not None):
        raise click.UsageError("give either the name of a profile or --none")
    if name is None:
        _write_private_file(profiles.active_profile_file(), "")
        print_out("no profile is in use")
        return
    _check_profile_exists(name)
    chosen = profiles.load_profile(name)
    chosen.check_bootstrap_address()
    if not chosen.bootstrap:
        raise CliError(f"profile {name} has no address", f"logeion profile set {name} bootstrap.servers=HOST:PORT")
    _write_private_file(profiles.active_profile_file(), name + "\n")
    print_out(f"using {name} at {chosen.bootstrap}")
    if profiles.VARIABLE in os.environ or os.environ.get("LOGEION_BOOTSTRAP"):
        variable = profiles.VARIABLE if profiles.VARIABLE in os.environ else "LOGEION_BOOTSTRAP"
        print_err(f"note: {variable} is set here, and counts first; to use the profile: unset {variable}")


@profile.command()
@output_option
def ls(output: str) -> None:
    """List the profiles."""
    columns = ["profile", "bootstrap", "protocol"]
    rows = [
        (profile.source, profile.bootstrap or None, profile.values.get("security.protocol", "PLAINTEXT"))
        for profile in map(profiles.load_profile, profiles.list_profile_names())
    ]
    used = profiles.active_profile_name()
    if output == "json":
        print_json([dict(zip(columns, row, strict=True)) | {"in_use": row[0] == used} for row in rows])
    else:
        print_table([*columns, "in use"], [(*row, "yes" if row[0] == used else None) for row in rows])


@profile.command()
@click.argument("name", shell_complete=_complete_profile_name)
@output_option
def show(name: str, output: str) -> None:
    """Show profile NAME, without its secrets."""
    shown = {
        key: "(hidden)" if SECRET.search(key) else re.sub(r"(?<=://)[^/,]*@", "(hidden)@", value)
        for key, value in profiles.load_profile(name).properties.items()
    }
    if output == "json":
        print_json(shown)
    else:
        print_table(["property", "value"], shown.items())


@profile.command()
@click.argument("name", callback=_validate_profile_name, shell_complete=_complete_profile_name)
def delete(name: str) -> None:
    """Delete profile NAME."""
    _check_profile_exists(name)
    profiles.profile_path(name).unlink()
    print_out(f"deleted {name}")
    if name == profiles.active_profile_name():
        _write_private_file(profiles.active_profile_file(), "")
        print_out("no profile is in use")
