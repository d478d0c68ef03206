"""The two lowest layers of settings in the container image: its defaults, and above them Kafka's variables.

Kafka's variables were written for another broker. So an unusable value of these gets a warning, and no error.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from pathlib import Path

from msgspec.structs import replace

from logeion.log.disk.files import Files
from logeion.volumes import LOG_DIR_VARIABLES, log_dirs_from_environment
from logeion.wire.errors import ConfigError

from ..lanes.bind import bind
from ..settings import hints
from ..settings.addresses import parse_address
from ..settings.container import MARK, VOLUME, find_kafka_security_sources, find_properties_files, read_rules_version
from ..settings.kafka_names import to_dotted_name
from ..settings.kafka_variables import (
    ANONYMOUS,
    LIMIT_SETTINGS,
    LISTENER_SETTINGS,
    RULES_VERSION,
    SUPER_USERS,
    allows_if_no_acl,
    conflict_warnings,
    find_permissive_authorizer_vars,
    read_listeners,
    read_topic_defaults,
    select_variables,
    variable_names_by_setting,
)
from ..settings.loading import Loaded, load_config, override_defaults
from ..settings.translation import translate_settings
from .claim import unusable_directory_error
from .image_directory import choose_directory, directory_warnings, lacks_directory
from .own_files import META
from .secured import check_listeners

_LISTENER = {"listeners.bind": ["0.0.0.0"], "listeners.advertise": "127.0.0.1"}
_OF_KAFKA = "Kafka's variables"


def load_config_with_image_layers(
    file: Path | None,
    environment: Mapping[str, str],
    flags: Mapping[str, object],
    defaults: Mapping[str, object],
    *,
    image_command: bool = False,
    opens_listener: bool = True,
    nodes: int = 1,
    tries_ports: bool = False,
) -> Loaded:
    """``load_config``, over the image's layers if this is the image. Raises ``ConfigError``.

    ``image_command``: the user has not replaced the image's command. A user's command gets the layers only if it has
    no data directory of its own. Any other starts without them, and an upgrade must not move its data or open its port.
    ``tries_ports``: the node is about to start, so the ports of Kafka's listeners must be free.
    """
    volume = environment.get(VOLUME)
    if not volume:
        return load_config(file, environment, flags, defaults)
    loaded = load_config(file, environment, flags, defaults)
    if image_command or lacks_directory(loaded):
        is_alone = opens_listener and nodes == 1 and not loaded.config.cluster.voters
        loaded = choose_directory(loaded, environment, volume, is_alone=is_alone)
        if opens_listener:
            unset = {name.partition(".")[2]: value for name, value in _LISTENER.items() if name not in defaults}
            loaded = _override_section_defaults(loaded, "listeners", unset, origin="default")
        if is_alone:
            loaded = _apply_kafka_variables(loaded, environment, tries_ports)
    warnings = [f"{path} has no effect: give its settings as variables" for path in find_properties_files()]
    return _warn(loaded, *warnings, *directory_warnings(loaded, environment, volume, image_command=image_command))


def mark_directory_for_kafka_vars(directory: Path, version: int = RULES_VERSION) -> None:
    """Lets Kafka's variables apply at later starts too. Call it before META is written. Raises ``StartError``."""
    try:
        if read_rules_version(directory) != version:
            with open(directory / MARK, "w") as file:
                print(version, file=file, flush=True)
                os.fsync(file.fileno())
            Files().sync_dir(str(directory))
    except OSError as error:
        raise unusable_directory_error(directory, error) from error


def _apply_kafka_variables(loaded: Loaded, given: Mapping[str, str], tries_ports: bool) -> Loaded:
    directory, ignored = Path(loaded.config.node.data_dir), hints.ignored_variable_warnings(given)
    version = read_rules_version(directory) if os.path.exists(directory / META) else RULES_VERSION
    environment = select_variables(given, version)
    if (not version and ignored) or (version and environment != select_variables(given)):
        loaded = _warn(
            loaded,
            f"{directory} is from an earlier release or another command. To let Kafka's variables apply as in a new "
            f"directory, including retention, write {RULES_VERSION} into the file {directory / MARK} and restart",
        )
    if not version:
        return loaded
    theirs, read = read_topic_defaults(environment)
    loaded = replace(loaded, warnings=[text for text in loaded.warnings if text not in ignored] + theirs.warnings)
    variables = variable_names_by_setting(environment)
    limits = [variables[setting] for setting in LIMIT_SETTINGS if setting in variables]
    loaded = _apply_variables(_apply_topic_defaults(loaded, theirs), environment, limits)
    loaded, of_acls = _apply_kafka_authorizer(loaded, environment)
    listeners = [name for setting, name in variables.items() if setting in LISTENER_SETTINGS]
    try:
        loaded = _apply_kafka_listeners(loaded, environment, tries_ports)
    except ConfigError as error:
        if listeners:
            loaded = _warn(loaded, f"Kafka's listeners ({', '.join(listeners)}) have no effect: {error}")
    settings = set(map(to_dotted_name, (*read, *limits, *of_acls, *listeners)))
    of_directory = set(map(to_dotted_name, LOG_DIR_VARIABLES))
    has_won = version >= 2 and directory.parent in map(Path, log_dirs_from_environment(environment))
    loaded = _warn(loaded, *conflict_warnings(given, settings | of_directory if has_won else settings, version))
    if directory.parent in map(Path, log_dirs_from_environment(given)):
        settings |= of_directory
    rest = {
        name: text
        for name, text in given.items()
        if not (name.startswith("KAFKA_") and to_dotted_name(name) in settings)
    }
    return replace(_warn(loaded, *hints.ignored_variable_warnings(rest, is_alone=True)), kafka_rules=version)


def _apply_variables(loaded: Loaded, environment: Mapping[str, str], names: list[str]) -> Loaded:
    """Puts these variables in the place of defaults. An unusable one gets a warning."""

    def apply(to: Loaded, *together: str) -> Loaded:
        texts, warnings = translate_settings({name: environment[name].strip() for name in together})
        return _warn(override_defaults(to, texts, _OF_KAFKA), *warnings)

    # A lower and an upper limit may be valid only together.
    with contextlib.suppress(ConfigError):
        return apply(loaded, *names)
    for name in names:
        try:
            loaded = apply(loaded, name)
        except ConfigError as error:
            loaded = _warn(loaded, f"{name} has no effect: {str(error).partition(': ')[2]}")
    return loaded


def _apply_kafka_authorizer(loaded: Loaded, environment: Mapping[str, str]) -> tuple[Loaded, list[str]]:
    """The settings with an authorizer that locks nobody out at first, and the variables that were read."""
    names = find_permissive_authorizer_vars(environment)
    # Kafka's variables must not loosen the ACLs that our own settings turn on.
    if not names or _is_explicitly_set(loaded, "acls.enabled"):
        return loaded, []
    changed = _apply_variables(loaded, environment, [name for name in names if to_dotted_name(name) == SUPER_USERS])
    if allows_if_no_acl(environment):
        return _override_section_defaults(changed, "acls", {"enabled": True, "allow_if_no_acl": True}), names
    has_logins = loaded.config.listeners.any_uses_tls_or_sasl or find_kafka_security_sources(environment)
    if ANONYMOUS in changed.config.acls.super_users and not has_logins:
        return _override_section_defaults(changed, "acls", {"enabled": True}), names
    return loaded, []


def _apply_topic_defaults(loaded: Loaded, theirs: Loaded) -> Loaded:
    topics = theirs.config.topics
    given = {
        key: getattr(topics, key) for key in topics.__struct_fields__ if _is_explicitly_set(theirs, f"topics.{key}")
    }
    loaded = _override_section_defaults(loaded, "topics", given)
    merged = replace(loaded.config.topics, configs=topics.configs | loaded.config.topics.configs)
    return replace(loaded, config=replace(loaded.config, topics=merged))


def _apply_kafka_listeners(loaded: Loaded, environment: Mapping[str, str], tries_ports: bool) -> Loaded:
    """Our own settings change the listener at their port. Raises ``ConfigError`` if Kafka's cannot be used."""
    own = loaded.config.listeners
    if own.any_uses_tls_or_sasl or _is_explicitly_set(loaded, "listeners.more"):
        raise ConfigError("listeners.protocol or listeners.more replaces them")
    if find_kafka_security_sources(environment):
        raise ConfigError("they would lack Kafka's security")
    if not (listeners := read_listeners(environment)):
        return loaded
    if _is_explicitly_set(loaded, "listeners.bind"):
        listeners = [replace(listener, bind=own.bind) for listener in listeners]
    if _is_explicitly_set(loaded, "listeners.port"):
        other_port = own.port
    elif _is_explicitly_set(loaded, "listeners.advertise") and own.advertise:
        other_port = parse_address(own.advertise, own.port)[1]
    else:
        other_port = listeners[0].port
    first = next((each for port in (own.port, other_port) for each in listeners if each.port == port), None)
    if first is None:
        raise ConfigError("listeners.port or listeners.advertise names another port")
    taken = {loaded.config.http.port, loaded.config.registry.port}
    for listener in listeners:
        if listener.port in taken:
            raise ConfigError(f"port {listener.port} is needed twice")
        taken.add(listener.port)
        # The node needs its own port in any case, and the start reports if that is taken.
        _check_can_bind(listener.bind, listener.port if tries_ports and listener.port != own.port else 0)
    values = {key: getattr(first, key) for key in ("name", "bind", "port", "advertise")}
    loaded = _override_section_defaults(
        loaded, "listeners", values | {"more": [each for each in listeners if each is not first]}
    )
    check_listeners(loaded.config)
    return loaded


def _override_section_defaults(
    loaded: Loaded, section: str, values: Mapping[str, object], origin: str = _OF_KAFKA
) -> Loaded:
    """Puts these values in the place of defaults."""
    unset = {key: value for key, value in values.items() if not _is_explicitly_set(loaded, f"{section}.{key}")}
    config = replace(loaded.config, **{section: replace(getattr(loaded.config, section), **unset)})
    return replace(loaded, config=config, origins=loaded.origins | {f"{section}.{key}": origin for key in unset})


def _warn(loaded: Loaded, *warnings: str) -> Loaded:
    return replace(loaded, warnings=[*loaded.warnings, *warnings])


def _is_explicitly_set(loaded: Loaded, setting: str) -> bool:
    return loaded.origins[setting] != "default"


def _check_can_bind(addresses: list[str], port: int = 0) -> None:
    for sock in bind(addresses, port, setting="address"):
        sock.close()
