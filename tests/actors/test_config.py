"""Settings: where a value comes from, and what is refused."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from logeion.actors.settings.addresses import format_address, parse_address
from logeion.actors.settings.config import Config
from logeion.actors.settings.loading import all_setting_keys, load_config
from logeion.cli.main import cli as root
from logeion.errors import ConfigError


def write(tmp_path: Path, text: str) -> Path:
    file = tmp_path / "node.toml"
    file.write_text(text)
    return file


def test_flags_win_over_the_environment_that_over_the_file_that_over_the_default(tmp_path: Path) -> None:
    file = write(tmp_path, '[listeners]\nport = 1\nadvertise = "a"\n[http]\nport = 2\n[topics]\npartitions = 3\n')
    environment = {"LOGEION_LISTENERS__PORT": "11", "LOGEION_HTTP__PORT": "12", "HOME": "/"}
    loaded = load_config(file, environment, {"listeners.port": 21, "http.port": None})
    config = loaded.config
    assert (config.listeners.port, config.http.port, config.topics.partitions, config.node.id) == (21, 12, 3, 1)
    assert loaded.origins["listeners.port"] == "flag"
    assert loaded.origins["http.port"] == "environment LOGEION_HTTP__PORT"
    assert loaded.origins["topics.partitions"] == f"file {file}"
    assert loaded.origins["node.id"] == "default"


def test_a_small_limit_of_frames_is_accepted(tmp_path: Path) -> None:
    assert load_config(write(tmp_path, "[limits]\nframe_bytes = 100\n")).config.limits.frame_bytes == 100


def test_every_setting_has_an_origin() -> None:
    assert load_config().origins == {f"{section}.{key}": "default" for section, key in all_setting_keys()}


def test_settings_travel_as_bytes() -> None:
    config = load_config(
        None, {"LOGEION_TOPICS__CONFIGS": "retention.ms=5,segment.ms=7", "LOGEION_NODE__RACK": "r1"}
    ).config
    assert config.topics.configs == {"retention.ms": "5", "segment.ms": "7"}
    assert Config.decode(config.encode()) == config


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("[listener]\nport = 1\n", ["[listener]", "did you mean listeners?"]),
        ("[listeners]\nprot = 1\n", ["listeners.prot", "did you mean port?"]),
        ("[listeners]\nport = 99999\n", ["listeners.port", "65535"]),
        ('[listeners]\nport = "9092"\n', ["listeners.port", "int"]),
        ("listeners = 1\n", ["[listeners]", "table"]),
        ("[listeners\n", ["node.toml"]),
        ('[storage]\nflush = "never"\n', ["storage.flush"]),
        ('[topics.configs]\n"retention.msx" = "1"\n', ["topics.configs", "retention.ms"]),
        ('[topics.configs]\n"logeion.mirror" = "east"\n', ["topics.configs", "cannot be a default"]),
        ('[topics.configs]\n"remote.storage.enable" = "true"\n', ["topics.configs", "cannot be a default"]),
        ("[listeners]\nbind = []\n", ["listeners.bind"]),
        ('[listeners]\nadvertise = "host:port"\n', ["listeners.advertise", "port"]),
        ("[node]\nspares = 2\n", ["node.toml", "node.spares", "delete it"]),
        ("[limits]\nfirst_frame_bytes = 16384\n", ["node.toml", "limits.first_frame_bytes", "delete it"]),
        ("[groups]\nmin_session_timeout_ms = 9000000\n", ["min_session_timeout_ms"]),
        ('[cluster]\nvoters = ["1@a:5", "b:5"]\n', ["cluster.voters", "'b:5'", "ID@HOST:PORT"]),
        ('[cluster]\nvoters = ["x@a:5"]\n', ["cluster.voters", "ID@HOST:PORT"]),
        ('[cluster]\nvoters = ["1@a"]\n', ["cluster.voters", "'1@a'", "9645"]),
        ('[cluster]\nvoters = ["1@:5"]\n', ["cluster.voters", "no host"]),
        ('[cluster]\nvoters = ["1@a:5", "1@b:5"]\n', ["cluster.voters", "same id"]),
        ('[cluster]\nvoters = ["1@a:5", "2@a:5"]\n', ["cluster.voters", "same address"]),
        ('[cluster]\nadvertise = "a:b:c:x"\nvoters = ["1@a:5"]\n[listeners]\nport = "x"\n', ["listeners.port"]),
        ('[cluster]\nadvertise = "a:x"\n', ["cluster.advertise", "port"]),
    ],
)
def test_a_wrong_file_is_refused_with_its_name_and_the_setting(tmp_path: Path, text: str, words: list[str]) -> None:
    with pytest.raises(ConfigError) as refused:
        load_config(write(tmp_path, text))
    for word in words:
        assert word in str(refused.value)


def test_a_file_that_is_not_there_is_named(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"nowhere\.toml"):
        load_config(tmp_path / "nowhere.toml")


@pytest.mark.parametrize(
    ("start", "part", "times", "end", "said"),
    [
        ("", "# a comment\n", 400_000, "", "more than 4 MiB"),
        ("a = ", "[", 5_000, "", "nested"),
        ("[topics.configs]\n", "a.", 1_000_000, "a = 1", "nested"),
        ("[topics.configs]\n", "a." * 50 + "a = {", 30, "}" * 30, "nested"),
        ("node.id = ", "1", 5_000, "", "digits"),
    ],
    ids=range(5),
)
def test_a_file_has_limits(tmp_path: Path, start: str, part: str, times: int, end: str, said: str) -> None:
    (tmp_path / "node.toml").write_text(start + part * times + end)
    with pytest.raises(ConfigError, match=rf"node\.toml: .*{said}"):
        load_config(tmp_path / "node.toml")


def test_the_address_of_keys_may_have_an_at_sign_only_in_its_path() -> None:
    for url in ("https://127.0.0.1/jwk/shop@example.org", "https://[::1]:8443/@shop/keys"):
        assert load_config(flags={"sasl.jwks_url": url}).config.sasl.jwks_url == url
    for url in ("https://ann:hidden@127.0.0.1/keys", "https://ann:hidden/x@127.0.0.1/", "ann:hidden@127.0.0.1"):
        with pytest.raises(ConfigError, match=r"^(?!.*hidden).*nor a password"):
            load_config(flags={"sasl.jwks_url": url})


def test_a_file_that_is_not_text_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "node.toml"
    file.write_bytes(b"\xff\xfe\x00")
    with pytest.raises(ConfigError, match=r"node\.toml"):
        load_config(file)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_a_file_is_read_as_editors_save_it(tmp_path: Path, encoding: str, end: str) -> None:
    file = tmp_path / "node.toml"
    text = '[node]\nid = 7\nrack = "ä"\n'.replace("\n", end)
    mark = {"utf-16-le": b"\xff\xfe", "utf-16-be": b"\xfe\xff"}.get(encoding, b"")
    file.write_bytes(mark + text.encode(encoding))
    config = load_config(file).config
    assert (config.node.id, config.node.rack) == (7, "ä")


def test_another_encoding_is_named_with_its_line(tmp_path: Path) -> None:
    file = tmp_path / "node.toml"
    file.write_bytes('[node]\r\nrack = "ä"\r\n'.encode("cp1252"))
    with pytest.raises(ConfigError, match=r"node\.toml: line 2 is not UTF-8: save the file as UTF-8"):
        load_config(file)


@pytest.mark.parametrize("flags", [{"node.data_dir": "d\udce4t"}, {"listeners.bind": ["\udce4"]}])
def test_a_name_that_is_not_utf_8_is_refused(flags: dict[str, object]) -> None:
    """Linux takes any bytes for a name; messages and logs do not."""
    with pytest.raises(ConfigError, match=rf"{next(iter(flags))} is .*\\udce4.*not UTF-8"):
        load_config(None, {}, flags)


@pytest.mark.parametrize(
    ("name", "right"),
    [
        ("LOGEION_STORAGE_FLUSH", "LOGEION_STORAGE__FLUSH"),
        ("LOGEION_NODE_DATA_DIR", "LOGEION_NODE__DATA_DIR"),
        ("LOGEION_NODE__DATADIR", "LOGEION_NODE__DATA_DIR"),
        ("LOGEION_TOPICS__AUTO__CREATE", "LOGEION_TOPICS__AUTO_CREATE"),
        ("LOGEION__HTTP__PORT", "LOGEION_HTTP__PORT"),
    ],
)
def test_a_setting_with_other_underscores_is_refused_with_the_right_name(name: str, right: str) -> None:
    with pytest.raises(ConfigError, match=rf"environment {name}: .* is {right};"):
        load_config(None, {name: "1"})


def test_no_two_settings_differ_by_underscores_only() -> None:
    assert len({(section + key).replace("_", "") for section, key in all_setting_keys()}) == len(all_setting_keys())


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("LOGEION_LISTENERS__PROT", "1"),
        ("LOGEION_NOTHING__PORT", "1"),
        ("LOGEION_LISTENERS__PORT", "many"),
        ("LOGEION_TOPICS__AUTO_CREATE", "maybe"),
        ("LOGEION_TOPICS__CONFIGS", "retention.ms"),
    ],
)
def test_a_wrong_variable_is_refused_with_its_name(name: str, value: str) -> None:
    with pytest.raises(ConfigError, match=name):
        load_config(None, {name: value})


def test_variables_that_are_no_settings_are_left_alone() -> None:
    others = {"LOGEION_REQUIRE_ALL": "1", "LOGEION_BOOTSTRAP": "a:1", "LOGEION_FLUSH": "os", "OTHER__KEY": "x"}
    # What Kubernetes sets in every container beside services of these names.
    others |= {"LOGEION_PORT": "tcp://10.0.0.1:9092", "LOGEION_HTTP_PORT": "tcp://10.0.0.1:9644"}
    others |= {"LOGEION_SERVICE_HOST": "10.0.0.1", "LOGEION_HTTP_PORT_9644_TCP_ADDR": "10.0.0.1"}
    assert load_config(None, others).config == Config()


def test_variables_have_lists_and_booleans() -> None:
    environment = {"LOGEION_LISTENERS__BIND": "0.0.0.0, ::", "LOGEION_TOPICS__AUTO_CREATE": "false"}
    config = load_config(None, environment).config
    assert config.listeners.bind == ["0.0.0.0", "::"]
    assert config.topics.auto_create is False


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [("h", "h", 5), ("h:1", "h", 1), ("[::1]:7", "::1", 7), ("[::1]", "::1", 5), ("::1", "::1", 5), ("h:", "h", 5)],
)
def test_addresses_are_host_and_port(text: str, host: str, port: int) -> None:
    assert parse_address(text, 5) == (host, port)
    assert parse_address(format_address(host, port), 0) == (host, port)


@pytest.mark.parametrize("text", ["", ":1", "h:x", "h:65536", "[::1", "[::1]7"])
def test_what_is_no_address_is_refused(text: str) -> None:
    with pytest.raises(ConfigError):
        parse_address(text, 5)


def test_voters_are_ids_with_addresses() -> None:
    config = load_config(None, {"LOGEION_CLUSTER__VOTERS": "1@10.0.0.1:9645, 7@[fd00::7]:1,2@name:2"}).config
    assert config.voter_addresses() == {1: ("10.0.0.1", 9645), 7: ("fd00::7", 1), 2: ("name", 2)}
    assert Config().voter_addresses() == {}


def test_the_cluster_address_is_advertised_or_listed_or_bound() -> None:
    def address(node: int, **more: str) -> tuple[str, int]:
        environment = {f"LOGEION_CLUSTER__{name.upper()}": text for name, text in more.items()}
        return load_config(None, environment, {"node.id": node}).config.cluster_address()

    voters = "1@one:5,2@two:6,3@three:7"
    assert address(2, voters=voters, bind="0.0.0.0") == ("two", 6)
    assert address(4, voters=voters, bind="10.0.0.4", port="8") == ("10.0.0.4", 8)
    assert address(2, voters=voters, advertise="outside", port="9") == ("outside", 9)
    assert address(2, voters=voters, advertise="[fd00::2]:10") == ("fd00::2", 10)
    assert address(2) == ("", 0), "alone"


def test_a_voter_has_the_cluster_port_that_the_voters_say(tmp_path: Path) -> None:
    file = write(tmp_path, '[cluster]\nvoters = ["1@one:5", "2@two:6"]\n')
    loaded = load_config(file, None, {"node.id": 2})
    assert (loaded.config.cluster.port, loaded.origins["cluster.port"]) == (6, f"file {file}")
    assert load_config(file, {"LOGEION_CLUSTER__PORT": "7"}, {"node.id": 2}).config.cluster.port == 7
    assert load_config(file, None, {"node.id": 3}).config.cluster.port == Config().cluster.port


def test_a_command_has_defaults_of_its_own() -> None:
    mine = {"groups.offsets_partitions": 8}
    loaded = load_config(None, {}, {}, mine)
    assert (loaded.config.groups.offsets_partitions, loaded.origins["groups.offsets_partitions"]) == (8, "default")
    assert (
        load_config(None, {"LOGEION_GROUPS__OFFSETS_PARTITIONS": "3"}, {}, mine).config.groups.offsets_partitions == 3
    )


def test_config_show_tells_values_and_origins(tmp_path: Path) -> None:
    file = write(tmp_path, "[listeners]\nport = 1234\n")
    shown = CliRunner().invoke(root, ["config", "show", "--origin", "-o", "json", "--config", str(file)])
    assert shown.exit_code == 0
    found = {load["setting"]: load for load in json.loads(shown.output)}
    assert found["listeners.port"] == {"setting": "listeners.port", "value": 1234, "origin": f"file {file}"}
    table = CliRunner().invoke(root, ["config", "show"])
    assert "listeners.port" in table.output and "9092" in table.output


def test_config_show_refuses_a_wrong_file_with_its_cause(tmp_path: Path) -> None:
    shown = CliRunner().invoke(root, ["config", "show", "--config", str(write(tmp_path, "[listener]\n"))])
    assert shown.exit_code == 1
    assert "did you mean listeners?" in shown.output
