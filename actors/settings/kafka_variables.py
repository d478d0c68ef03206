"""Reads the variables of Apache's, Confluent's and Bitnami's images that our image obeys. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

import msgspec

from logeion.wire.errors import ConfigError

from .addresses import format_address, is_wildcard_host, parse_address
from .kafka_names import KAFKA_SETTINGS, find_equivalent_setting, to_dotted_name
from .listeners import Listener
from .loading import PREFIX, Loaded, load_config
from .translation import translate_settings

_BOUND, _ADVERTISED = "listeners", "advertised.listeners"
_PROTOCOLS, _CONTROLLERS = "listener.security.protocol.map", "controller.listener.names"
LISTENER_SETTINGS = (_BOUND, _ADVERTISED, _PROTOCOLS, _CONTROLLERS)
_AUTHORIZER, _ALLOWS, SUPER_USERS = "authorizer.class.name", "allow.everyone.if.no.acl.found", "super.users"
ANONYMOUS = "User:ANONYMOUS"
# Of groups, transactions and requests. The sizes of internal topics do not matter to one node.
LIMIT_SETTINGS = [
    setting
    for setting, row in KAFKA_SETTINGS.items()
    if row.ours.startswith(("groups.", "transactions.", "limits.frame_bytes"))
    and not setting.startswith(("offsets.topic.", "transaction.state.log."))
]
# The rules of the image have a version, which a data directory keeps. 1 is that of 0.4.0, and 0 obeys no variable.
RULES_VERSION = 2
_SINCE_VERSION_2 = (*LIMIT_SETTINGS, SUPER_USERS, "max.message.bytes")
_OF_BITNAMI = ("KAFKA_CFG_ADVERTISED_LISTENERS", "KAFKA_CFG_ZOOKEEPER_CONNECT", "ALLOW_PLAINTEXT_LISTENER")
_SECURITY = re.compile(r"\b(sasl|ssl|tls)\b|^client\.(users|passwords)$")


def variable_names_by_setting(environment: Mapping[str, str]) -> dict[str, str]:
    """The name of the variable for each of Kafka's settings. KAFKA_X wins over Bitnami's KAFKA_CFG_X."""
    names = sorted(environment, key=lambda name: (not name.startswith("KAFKA_CFG_"), name))
    return {to_dotted_name(name): name for name in names if name.startswith("KAFKA_") and environment[name].strip()}


def select_variables(environment: Mapping[str, str], version: int = RULES_VERSION) -> dict[str, str]:
    """The environment without the variables that the rules of this version override, or do not know."""
    conflicts = _find_conflicts(environment)
    if version >= 2:
        left_out = set(conflicts.values())
    else:
        left_out = {*conflicts, *(name for name in environment if to_dotted_name(name) in _SINCE_VERSION_2)}
    return {name: text for name, text in environment.items() if name not in left_out}


def conflict_warnings(environment: Mapping[str, str], settings: Collection[str], version: int) -> list[str]:
    """A warning for each of these settings that has two values. It shows them, so none may be a secret."""
    return [
        f"{first}={environment[first]} and {second}={environment[second]} differ, and the "
        f"{'first' if version >= 2 else 'second'} wins: remove {second if version >= 2 else first}"
        for first, second in _find_conflicts(environment).items()
        if to_dotted_name(first) in settings
    ]


def _find_conflicts(environment: Mapping[str, str]) -> dict[str, str]:
    """For each KAFKA_X, the KAFKA_CFG_X that has another value."""
    winners = variable_names_by_setting(environment)
    return {
        winner: name
        for name, text in sorted(environment.items())
        if name.startswith("KAFKA_CFG_") and text.strip()
        if not (winner := winners[to_dotted_name(name)]).startswith("KAFKA_CFG_")
        and environment[winner].strip() != text.strip()
    }


def read_topic_defaults(environment: Mapping[str, str]) -> tuple[Loaded, list[str]]:
    """Settings with only these defaults, and the variables that were read. A bad value gets a warning."""
    valid: dict[str, str] = {}
    names, warnings = [], []
    for name in variable_names_by_setting(environment).values():
        row = find_equivalent_setting(name)
        # One node can have only one replica, so the replication factor is left out.
        if row and (row.is_topic_config or row.ours in ("topics.partitions", "topics.auto_create")):
            names.append(name)
            given = {name: environment[name].strip()}
            try:
                _load_translated_settings(given)
                valid |= given
            except ConfigError as error:
                warnings.append(f"{name} has no effect: {str(error).partition(': ')[2]}")
    loaded = _load_translated_settings(valid)
    loaded.warnings.extend(warnings)
    return loaded, names


def _load_translated_settings(given: Mapping[str, str]) -> Loaded:
    settings, warnings = translate_settings(given)
    loaded = load_config(environment={PREFIX + key.replace(".", "__").upper(): text for key, text in settings.items()})
    loaded.warnings.extend(warnings)
    return loaded


def find_permissive_authorizer_vars(environment: Mapping[str, str]) -> list[str]:
    """The variables that turn on Kafka's own authorizer, if it admits a client without a login and without an ACL."""
    variables = variable_names_by_setting(environment)
    kind, super_users = (environment.get(variables.get(setting, ""), "") for setting in (_AUTHORIZER, SUPER_USERS))
    is_kafkas = kind.strip().rpartition(".")[2] in ("StandardAuthorizer", "AclAuthorizer", "SimpleAclAuthorizer")
    if is_kafkas and (allows_if_no_acl(environment) or ANONYMOUS in map(str.strip, super_users.split(";"))):
        return [variables[setting] for setting in (_AUTHORIZER, _ALLOWS, SUPER_USERS) if setting in variables]
    return []


def allows_if_no_acl(environment: Mapping[str, str]) -> bool:
    """Whether Kafka's authorizer would allow everything that has no ACL."""
    return environment.get(variable_names_by_setting(environment).get(_ALLOWS, ""), "").strip().lower() == "true"


def find_security_variables(environment: Mapping[str, str]) -> list[str]:
    """The variables that make Kafka encrypt, authenticate or authorise its clients, and have no translation."""
    variables = variable_names_by_setting(environment)
    mapped = {"PLAINTEXT": "PLAINTEXT", **_read_map_setting(environment, _PROTOCOLS)}
    found: list[str] = [] if find_permissive_authorizer_vars(environment) else [_AUTHORIZER]
    is_plain = []
    for setting in (_BOUND, _ADVERTISED):
        for name in _read_client_addresses(environment, setting):
            protocol = mapped.get(name, name).upper()
            is_plain.append(protocol == "PLAINTEXT")
            if "SSL" in protocol or "SASL" in protocol:
                found.append(_PROTOCOLS if name in mapped else setting)
    if not (is_plain and all(is_plain)):
        found += filter(_SECURITY.search, variables)
    return sorted({variables[setting] for setting in found if setting in variables})


def read_listeners(environment: Mapping[str, str]) -> list[Listener]:
    """The listeners for clients, without their security. Raises ``ConfigError`` if they cannot be translated."""
    if any(
        len(_read_list_setting(environment, f"controller.quorum.{key}")) > 1 for key in ("voters", "bootstrap.servers")
    ):
        raise ConfigError("they are for a cluster, but this node runs alone. Use `logeion generate compose`")
    bound, advertised = (_read_client_addresses(environment, setting) for setting in (_BOUND, _ADVERTISED))
    # Without listeners, Bitnami's image has Kafka's default. The other images listen at the advertised ports.
    if not bound and set(advertised) <= {"PLAINTEXT"} and any(name in environment for name in _OF_BITNAMI):
        bound = {"PLAINTEXT": "//:9092"}
    listeners = []
    for name, address in (bound or advertised).items():
        host, port = _split_address(name, address)
        told_host, told_port = _split_address(name, advertised.get(name, address))
        if is_wildcard_host(told_host):
            told_host = "" if told_port == port else environment.get("HOSTNAME", "127.0.0.1")
        # Our IPv6 sockets take no IPv4, unlike Java's.
        bind = ["0.0.0.0"] if not bound else ["0.0.0.0", host] if host == "::" else [host]
        told = told_host and format_address(told_host, told_port)
        try:
            listeners.append(msgspec.convert({"name": name, "bind": bind, "port": port, "advertise": told}, Listener))
        except msgspec.ValidationError as error:
            raise ConfigError(f"the listener {name!r}: {error}") from error
    return listeners


def _split_address(name: str, address: str) -> tuple[str, int]:
    if not (match := re.fullmatch(r"//(.*):(\d{1,5})", address)):
        raise ConfigError(f"{name}:{address} is not NAME://HOST:PORT")
    return parse_address(f"{match[1] or '0.0.0.0'}:{match[2]}", 0)


def _read_client_addresses(environment: Mapping[str, str], setting: str) -> dict[str, str]:
    controllers = list(_read_map_setting(environment, _CONTROLLERS)) or ["CONTROLLER"]
    return {name: text for name, text in _read_map_setting(environment, setting).items() if name not in controllers}


def _read_map_setting(environment: Mapping[str, str], setting: str) -> dict[str, str]:
    pairs = (item.partition(":") for item in _read_list_setting(environment, setting))
    return {name.strip().upper(): value.strip() for name, _, value in pairs}


def _read_list_setting(environment: Mapping[str, str], setting: str) -> list[str]:
    text = environment.get(variable_names_by_setting(environment).get(setting, ""), "")
    return [item for item in map(str.strip, text.split(",")) if item]
