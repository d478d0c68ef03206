"""The two lowest layers of settings in the container image: its defaults, and above them Kafka's variables.

The image of 0.3.0 ignored Kafka's variables, and ours for the bind address and the directory. A container that started
then must still start. So an unusable value of these gets a warning, and no error.
"""

from __future__ import annotations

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
from ..settings.container import VOLUME, find_kafka_security_sources, find_properties_files
from ..settings.kafka_variables import (
    LISTENER_SETTINGS,
    find_permissive_authorizer_vars,
    read_listeners,
    read_topic_defaults,
    variable_names_by_setting,
)
from ..settings.loading import Loaded, load_config
from .claim import META, unusable_directory_error
from .image_directory import choose_data_directory, choose_default_directory, is_in_volume, unused_volume_warnings
from .secured import check_listeners

# Kafka's variables apply only to a new data directory, which gets this empty file. So an upgrade opens no port, and
# no retention that was ignored deletes records.
MARK = "obey-kafka-variables"
DATA_DIR = "node.data_dir"
_BIND = "LOGEION_LISTENERS__BIND"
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
    warnings = []
    if image_command and _BIND in environment:
        try:
            _check_can_bind(load_config(environment={_BIND: environment[_BIND]}).config.listeners.bind)
        except ConfigError as error:
            warnings.append(f"{_BIND} has no effect, so the node may listen on all its addresses: {error}")
            environment = {name: text for name, text in environment.items() if name != _BIND}
    loaded = load_config(file, environment, flags, defaults)
    origin, used = loaded.origins[DATA_DIR], loaded.config.node.data_dir
    if image_command or (origin == "default" and not os.path.lexists(used) and not os.access(".", os.W_OK)):
        is_alone = opens_listener and nodes == 1 and not loaded.config.cluster.voters
        loaded = load_config(file, environment, flags, {**(_LISTENER if opens_listener else {}), **defaults})
        if origin == "default":
            used = choose_default_directory(environment, volume, is_alone=is_alone)
        elif origin.startswith("environment"):
            named, (used, reason) = used, choose_data_directory(used, volume)
            if reason:
                warnings.append(f"{origin} names {named}, but the data is in {used}, because {reason}")
                loaded.origins[DATA_DIR] = "default"
        loaded = replace(loaded, config=replace(loaded.config, node=replace(loaded.config.node, data_dir=used)))
        if is_alone:
            loaded = _apply_kafka_variables(loaded, environment, tries_ports)
    warnings += [f"{path} has no effect: give its settings as variables" for path in find_properties_files()]
    if (image_command or origin == "default") and not is_in_volume(used, volume):
        warnings.append(
            f"the data is in {os.path.abspath(used)}, which is deleted with the container: mount a volume there"
        )
    loaded.warnings.extend([*warnings, *unused_volume_warnings(environment, volume, used)])
    return loaded


def mark_directory_for_kafka_vars(directory: Path) -> None:
    """Lets Kafka's variables apply at later starts too. Call it before META is written. Raises ``StartError``."""
    try:
        if not (directory / MARK).exists():
            (directory / MARK).touch()
            Files().sync_dir(str(directory))
    except OSError as error:
        raise unusable_directory_error(directory, error) from error


def _apply_kafka_variables(loaded: Loaded, environment: Mapping[str, str], tries_ports: bool) -> Loaded:
    directory, ignored = Path(loaded.config.node.data_dir), hints.ignored_variable_warnings(environment)
    if os.path.exists(directory / META) and not os.path.exists(directory / MARK):
        if ignored:
            loaded.warnings.append(
                f"{directory} is from an earlier release or another command. To let Kafka's listeners and topic "
                f"defaults apply, including retention, create the file {directory / MARK} and restart"
            )
        return loaded
    theirs, read = read_topic_defaults(environment)
    warnings = [text for text in loaded.warnings if text not in ignored] + theirs.warnings
    loaded = _apply_topic_defaults(loaded, theirs)
    # Kafka's variables must not loosen the ACLs that our own settings turn on.
    if (of_acls := find_permissive_authorizer_vars(environment)) and not _is_explicitly_set(loaded, "acls.enabled"):
        loaded = _override_section_defaults(loaded, "acls", {"enabled": True, "allow_if_no_acl": True})
        read += of_acls
    names = [name for setting, name in variable_names_by_setting(environment).items() if setting in LISTENER_SETTINGS]
    try:
        loaded = _apply_kafka_listeners(loaded, environment, tries_ports)
    except ConfigError as error:
        if names:
            warnings.append(f"Kafka's listeners ({', '.join(names)}) have no effect: {error}")
    if directory.parent in map(Path, log_dirs_from_environment(environment)):
        read += LOG_DIR_VARIABLES
    rest = {name: text for name, text in environment.items() if name not in (*read, *names)}
    return replace(loaded, warnings=warnings + hints.ignored_variable_warnings(rest), obeys_kafka=True)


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


def _override_section_defaults(loaded: Loaded, section: str, values: Mapping[str, object]) -> Loaded:
    """Puts Kafka's values in the place of defaults."""
    unset = {key: value for key, value in values.items() if not _is_explicitly_set(loaded, f"{section}.{key}")}
    config = replace(loaded.config, **{section: replace(getattr(loaded.config, section), **unset)})
    return replace(loaded, config=config, origins=loaded.origins | {f"{section}.{key}": _OF_KAFKA for key in unset})


def _is_explicitly_set(loaded: Loaded, setting: str) -> bool:
    return loaded.origins[setting] != "default"


def _check_can_bind(addresses: list[str], port: int = 0) -> None:
    for sock in bind(addresses, port, setting="address"):
        sock.close()
