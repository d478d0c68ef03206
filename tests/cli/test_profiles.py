"""Profiles and Kafka's ``client.properties``."""

import io
import json
import os

import pytest
from click.shell_completion import ShellComplete
from hypothesis import given
from hypothesis import strategies as st
from prompt_toolkit.completion import CompleteEvent
from prompt_toolkit.document import Document

from logeion.cli.kit import profiles
from logeion.cli.main import cli
from logeion.cli.node.up import print_startup_banner
from logeion.cli.shells.completer import ShellCompleter
from logeion.cli.shells.names import LiveNames
from logeion.cli.shells.session import Session
from logeion.client.kafka_names import translate_settings
from logeion.client.registry.access import Access
from logeion.profile_files import ProfileError, read_profile_properties
from tests.cli.test_usage import run

JAVA = """# for Kafka's tools
security.protocol = SASL_PLAINTEXT\x20
sasl.mechanism: SCRAM-SHA-512
acks=all
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\
    username="ada" \\
    password="thé; username='x'";
"""


@pytest.fixture(autouse=True)
def _own_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_a_file_for_kafkas_tools_is_read_however_it_was_saved(tmp_path, encoding, newline):
    path = tmp_path / "client.properties"
    path.write_text(JAVA, encoding=encoding, newline=newline)
    login = profiles.load_profile(str(path)).build_security_config().login
    assert (login.mechanism, login.user, login.password) == ("SCRAM-SHA-512", "ada", "thé; username='x'")


def test_a_file_in_latin_1_is_refused_with_its_line(tmp_path):
    (path := tmp_path / "client.properties").write_text("acks=all\nsasl.password=thé\n", encoding="latin-1")
    with pytest.raises(ProfileError, match="line 2 is not UTF-8: save the file as UTF-8"):
        read_profile_properties(str(path))


@given(st.text())
def test_any_quoted_password_of_a_jaas_entry_is_read(password):
    quoted = password.replace("\\", "\\\\").replace('"', '\\"')
    found = translate_settings({"sasl.jaas.config": f'a.Module required username=ada password="{quoted}";'})
    assert found == {"sasl.plain.username": "ada", "sasl.plain.password": password}


@pytest.mark.parametrize(
    ("options", "password"),
    [
        ('password="new"; // password="old"', "new"),
        ('password="new"; # password="old"', "new"),
        ('password="new" /* password="old"\n tokenauth=true */;', "new"),
        ('// it\'s not password="old"\n password="new";', "new"),
        ('password="a//b/*c;#d";', "a//b/*c;#d"),
        ("password=a//b;", "a//b"),
        ('password="new";\n# password="old"\n# password="older"', "new"),
        ('password="new"\n# password="old"\n;', "new"),
        ('password="new"; /* a */ // tokenauth=true', "new"),
        # The lines of a properties file, after they were joined.
        ('password="new" # password="old" ;', "new"),
        ('password="new" // was password="old" // password="older" ;', "new"),
        ('// password="old" password="new";', "new"),
        ('# password="old" password="new";', "new"),
    ],
)
def test_a_comment_in_a_jaas_entry_is_left_out(options, password):
    found = translate_settings({"sasl.jaas.config": f"a.Module required {options}"})
    assert found == {"sasl.plain.password": password}


def test_a_typed_address_beats_the_profile_and_the_profile_beats_the_environment(capsys, monkeypatch):
    monkeypatch.setenv("LOGEION_BOOTSTRAP", "127.0.0.1:1")
    run("profile", "set", "prod", "bootstrap.servers=127.0.0.2:1", capsys=capsys)
    assert "127.0.0.1:1" in run("topic", "ls", capsys=capsys)[2]
    assert "127.0.0.2:1" in run("topic", "ls", "--profile", "prod", capsys=capsys)[2]
    assert "127.0.0.2:1" in run("--profile", "prod", "topic", "ls", capsys=capsys)[2]
    monkeypatch.setenv("LOGEION_PROFILE", "prod")
    assert "127.0.0.2:1" in run("topic", "ls", capsys=capsys)[2]
    assert "127.0.0.3:1" in run("topic", "ls", "-b", "127.0.0.3:1", capsys=capsys)[2]


@pytest.fixture
def prod_in_use(capsys, monkeypatch):
    for name in ("LOGEION_PROFILE", "LOGEION_BOOTSTRAP"):
        monkeypatch.setenv(name, "")  # so that the end of the test takes back what a shell sets
        monkeypatch.delenv(name)
    monkeypatch.setattr(profiles, "_kept", [])
    run("profile", "set", "prod", "bootstrap.servers=127.0.0.2:1", capsys=capsys)
    run("profile", "set", "test", "bootstrap.servers=127.0.0.3:1", capsys=capsys)
    assert run("profile", "use", "prod", capsys=capsys) == (0, "using prod at 127.0.0.2:1\n", "")


def test_a_profile_whose_node_is_down_does_not_advise_another_cluster(prod_in_use, capsys):
    for flags in ((), ("--profile", "test")):
        said = run("topic", "ls", *flags, capsys=capsys)[2]
        assert "try: check that the broker runs" in said and "logeion up" not in said


def test_the_profile_in_use_counts_only_if_nothing_else_names_a_cluster(prod_in_use, capsys, monkeypatch):
    said = run("topic", "ls", capsys=capsys)[2]
    assert "127.0.0.2:1" in said and "the profile in use, prod, names this address" in said
    listed = json.loads(run("profile", "ls", "-o", "json", capsys=capsys)[1])
    assert [row["in_use"] for row in listed] == [True, False]
    assert "127.0.0.3:1" in run("topic", "ls", "--profile", "test", capsys=capsys)[2]
    # With this protocol, a command that took the profile's credentials would end with a usage error.
    run("profile", "set", "prod", "security.protocol=SASL_SSL", capsys=capsys)
    code, _, said = run("topic", "ls", "-b", "127.0.0.4:1", capsys=capsys)
    assert code == 5 and "only with --profile prod" in said
    assert "SASL needs" in run("topic", "ls", "-b", "127.0.0.2:1", capsys=capsys)[2], "its own address"
    assert "SASL needs" not in run("topic", "ls", "-b", "127.0.0.4:1,127.0.0.2:1", capsys=capsys)[2], "one is foreign"
    monkeypatch.setenv("LOGEION_BOOTSTRAP", "127.0.0.4:1")
    assert "127.0.0.4:1" in run("topic", "ls", capsys=capsys)[2]
    assert "unset LOGEION_BOOTSTRAP" in run("profile", "use", "prod", capsys=capsys)[2]


@pytest.mark.parametrize(
    "command",
    [
        "topic delete a --yes",
        "group delete a",
        "group reset a --to-latest --yes",
        "queue delete a",
        "user delete a",
        "topic config a --set retention.ms=1",
        "cluster config --unset log.retention.ms",
        "schema delete a",
        "cluster elect a --unclean --yes",
    ],
)
def test_a_command_that_destroys_data_first_names_the_cluster_in_use(prod_in_use, command, capsys):
    assert run(*command.split(), capsys=capsys)[2].startswith("cluster: prod at 127.0.0.2:1\nerror: cannot connect")


def test_a_registry_of_its_own_is_named_without_its_password(prod_in_use, capsys, monkeypatch):
    said = run("schema", "delete", "a", "--registry", "http://ada:tea@127.0.0.5:1", capsys=capsys)[2]
    assert said.startswith("registry: http://127.0.0.5:1\nerror:")
    run("profile", "set", "prod", "schema.registry.url=http://127.0.0.2:1", capsys=capsys)
    monkeypatch.setenv("LOGEION_REGISTRY", "http://127.0.0.6:1")
    assert "registry: http://127.0.0.6:1" in run("schema", "delete", "a", capsys=capsys)[2]
    assert "registry: http://127.0.0.2:1" in run("schema", "delete", "a", "--profile", "prod", capsys=capsys)[2]


def test_the_profile_in_use_lends_neither_its_name_nor_its_passwords(prod_in_use, capsys, monkeypatch):
    said = run("topic", "delete", "a", "--profile", "prod", "-b", "127.0.0.4:1", capsys=capsys)[2]
    assert said.startswith("cluster: 127.0.0.4:1\n")
    assert "program's own profile" in run("generate", "systemd", "run", "--name", "a", "--", "true", capsys=capsys)[2]
    logins, login = [], Access.auth_headers

    async def watched(access, url):
        logins.append(await login(access, url))
        return logins[-1]

    monkeypatch.setattr(Access, "auth_headers", watched)
    run("profile", "set", "prod", "schema.registry.url=http://127.0.0.2:1", "basic.auth.user.info=a:b", capsys=capsys)
    for more, sent in (("", True), ("--registry http://127.0.0.5:1", False)):
        logins.clear()
        run("schema", "ls", *more.split(), capsys=capsys)
        assert bool(logins[0]) == sent


def test_up_says_that_bare_commands_go_elsewhere(prod_in_use, capsys, tmp_path):
    (tmp_path / "token").write_text("a")
    node = {"listeners": ["127.0.0.1:9092"], "console": "http://127.0.0.1:1", "token_file": str(tmp_path / "token")}
    node |= {"node": 1, "role": "voter", "leads": 0, "actors": [], "pid": os.getpid(), "advertises": ""}
    print_startup_banner([node], 1.0, tmp_path)
    said = capsys.readouterr().out
    assert "The profile prod is in use" in said and "-b 127.0.0.1:9092" in said


def test_no_profile_stays_in_use_that_cannot_name_a_cluster(prod_in_use, capsys):
    run("profile", "set", "bare", "client.id=x", capsys=capsys)
    assert [run("profile", "use", *words, capsys=capsys)[0] for words in (["bare"], ["gone"], [])] == [1, 3, 2]
    assert profiles.active_profile_name() == "prod"
    profiles.profile_path("prod").unlink()
    assert "'prod', is gone" in run("topic", "ls", capsys=capsys)[2]
    for ending in (["use", "--none"], ["delete", "test"]):
        run("profile", "use", "test", capsys=capsys)
        assert (
            "no profile is in use" in run("profile", *ending, capsys=capsys)[1] and not profiles.active_profile_name()
        )


def test_a_shell_begins_with_the_profile_in_use_and_stays_there(prod_in_use, capsys, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO("topic delete a\n"))
    assert run("shell", capsys=capsys)[2].startswith("cluster: prod at 127.0.0.2:1")
    monkeypatch.setattr("sys.stdin", io.StringIO("topic delete a -b 127.0.0.4:1\n"))
    assert run("shell", capsys=capsys)[2].startswith("error: cannot connect to 127.0.0.4:1"), "without the profile"
    monkeypatch.setattr("sys.stdin", io.StringIO("profile use test\n"))
    assert "stays with its cluster" in run("shell", capsys=capsys)[2] and profiles.active_profile_name() == "prod"


def test_the_names_of_profiles_are_completed(prod_in_use):
    offers = ShellComplete(cli, {}, "logeion", "").get_completions(["profile", "use"], "t")
    completer = ShellCompleter(LiveNames(Session("127.0.0.1:1", 1, "table")).names_of_kind)
    in_shell = completer.get_completions(Document("profile show t"), CompleteEvent())
    assert [offer.value for offer in offers] == [offer.text.strip() for offer in in_shell] == ["test"]


def test_a_script_gives_a_secret_on_stdin(capsys, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO("tea\n"))
    assert [run("profile", "set", "prod", "--ask", "sasl.password", capsys=capsys)[0] for _ in range(2)] == [0, 2]
    assert profiles.load_profile("prod").properties == {"sasl.password": "tea"}


def test_a_profile_keeps_its_secrets_to_its_owner(capsys):
    run("profile", "set", "prod", "sasl.username=ada", "sasl.password=tea", "client.id=x", capsys=capsys)
    run("profile", "set", "prod", "admin.token=cup", "--unset", "client.id", capsys=capsys)
    shown = json.loads(run("profile", "show", "prod", "-o", "json", capsys=capsys)[1])
    assert shown == {"sasl.username": "ada", "sasl.password": "(hidden)", "admin.token": "(hidden)"}
    assert profiles.profile_path("prod").stat().st_mode & 0o777 == 0o600
    assert [run("profile", "delete", "prod", capsys=capsys)[0] for _ in range(2)] == [0, 3]


@pytest.mark.parametrize(
    ("command", "said"),
    [
        ("topic ls --profile prod", "there is no profile 'prod'"),
        ("topic ls --command-config gone.properties", "No such file"),
        ("topic ls --profile /dev/zero", "has more than"),
        ("profile set ../prod", "write letters"),
        ("profile set prod securty.protocol=SSL", "did you mean security"),
        ("profile set prod ssl.truststore.type=BKS", "only PEM and PKCS12"),
        ("profile set prod ssl.keystore.key=x", "only from a file"),
    ],
)
def test_a_mistake_is_named(command, said, capsys):
    code, _, err = run(*command.split(), capsys=capsys)
    assert code == 2 and said in err


def test_the_password_that_was_set_last_counts_under_any_of_its_names(capsys):
    for pair in ("sasl.password=first", "sasl.jaas.config=a.Module required password=second;", "sasl.password=third"):
        run("profile", "set", "prod", pair, capsys=capsys)
    assert profiles.load_profile("prod").client_settings()["sasl_plain_password"] == "third"


def test_a_shell_keeps_a_profile_that_came_through_a_pipe(capsys, monkeypatch):
    for name in ("LOGEION_PROFILE", "LOGEION_BOOTSTRAP"):
        monkeypatch.setenv(name, "")
    monkeypatch.setattr("sys.stdin", io.StringIO("topic ls\n"))
    reader, writer = os.pipe()
    os.write(writer, b"bootstrap.servers=127.0.0.1:1\nsecurity.protocol=SASL_SSL\n")
    os.close(writer)
    with open(reader):
        assert "SASL needs sasl_mechanism" in run("shell", "--profile", f"/dev/fd/{reader}", capsys=capsys)[2]


def test_the_address_of_a_shell_replaces_one_that_its_profile_leaves_empty(tmp_path, capsys, monkeypatch):
    for name in ("LOGEION_PROFILE", "LOGEION_BOOTSTRAP"):
        monkeypatch.setenv(name, "")
    monkeypatch.setattr("sys.stdin", io.StringIO("topic ls\n"))
    (tmp_path / "a").write_text("bootstrap.servers=")
    code, _, said = run("shell", "--profile", str(tmp_path / "a"), "-b", "127.0.0.1:1", capsys=capsys)
    assert code == 5 and "127.0.0.1:1" in said


@pytest.fixture
def tried(tmp_path, capsys, monkeypatch):
    """Runs a command with a profile of these lines. Returns its exit code and its error."""
    monkeypatch.setenv("LOGEION_BOOTSTRAP", "127.0.0.1:1")
    monkeypatch.setenv("HOME", str(tmp_path))

    def with_lines(text):
        (tmp_path / "a.properties").write_text(text)
        return run("topic", "ls", "--profile=~/a.properties", capsys=capsys)[::2]

    return with_lines


@pytest.mark.parametrize(
    "key", ["metadata.broker.list", "bootstrap_servers", "bootstrap-servers", "KAFKA_BOOTSTRAP_SERVERS"]
)
def test_each_name_of_the_address_is_read(tried, key, capsys):
    code, said = tried(f"{key}=PLAINTEXT://127.0.0.2:1")
    assert code == 5 and "127.0.0.2:1" in said
    run("profile", "set", "prod", "--from", "~/a.properties", "bootstrap.servers=127.0.0.3:1", capsys=capsys)
    assert profiles.load_profile("prod").properties == {"bootstrap.servers": "127.0.0.3:1"}


OAUTH = "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.method=oidc\n"


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("bootstrap.servers=", "is empty"),
        ("boostrap.servers=localhost", "boostrap.servers is not read"),
        ("spring.kafka.bootstrap-servers=localhost", "is not read"),
        ("export BOOTSTRAP_SERVERS=localhost", "is not read"),
        ('{"bootstrap.servers": "localhost"}', "is not read"),
        ("kafka_api:\n  brokers:\n    - localhost", "brokers is not read"),
        ("servers=127.0.0.2:9092", "servers is not read"),
        ("bootstrap.servers=127.0.0.2:1\nmetadata.broker.list=127.0.0.3:1", "differ"),
        ('bootstrap.servers="127.0.0.2:1"', "without quotes"),
        ("host=127.0.0.2\nport=1", "host is not read"),
        ("KAFKA_BROKER_URL=localhost", "KAFKA_BROKER_URL is not read"),
        ("seed=[::1]:1234", "seed is not read"),
        ("127.0.0.2:41234", "127.0.0.2 is not read"),
        ("prod.invalid:9092", "prod.invalid is not read"),
        ("KAFKA_SERVERS=localhost", "KAFKA_SERVERS is not read"),
        ("security.protocol=SSL\nKAFKA_SECURITY_PROTOCOL=PLAINTEXT", "and KAFKA_SECURITY_PROTOCOL differ"),
        ("listeners=PLAINTEXT://127.0.0.2:1", "listeners is not read"),
        ("node.id=1\nlisteners=SSL://:1\nlog.dirs=/a", "listeners is not read"),
        ("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.2:1", "KAFKA_ADVERTISED_LISTENERS is not read"),
        ("advertised.host.name=localhost", "advertised.host.name is not read"),
        ("ssl=true", "ssl is not read; only security.protocol"),
        ("tls.enabled=true", "tls.enabled is not read; only security.protocol"),
        ("useSSL=1", "only security.protocol"),
        ("KAFKA_ENABLE_TLS=yes", "only security.protocol"),
        ("net.sasl.enable=true\nsecurity.protocol=SSL", "only security.protocol"),
        ("security.protocol=PLAINTEXT\nssl.enabled=true", "only security.protocol"),
        ("security.protocol=SSL\ntls=false", "only security.protocol"),
        ("secure=true", "only security.protocol"),
        ("protocol=sasl_ssl", "only security.protocol"),
        ("tls.ca.file=ca.pem", "tls.ca.file is not supported"),
        ("security.protocol=SSL\ncafile=ca.pem", "cafile is not supported"),
        ("username=ada", "write sasl.username"),
        ("auth.password=a", "write sasl.password"),
        (JAVA + "user=bob", "write sasl.username"),
        ("securty.protocol=SSL", "did you mean security.protocol"),
        ("producer.security.protocol=SSL", "did you mean security.protocol"),
        ("security.protocol=SSL\nssl.engine.factory.class=a.B", "ssl.engine.factory.class is not supported"),
        ("ssl.enabled.protocols=TLSv1.1", "only TLSv1.2"),
        ("ssl.truststore.type=JCEKS", "keytool -importkeystore"),
        (JAVA.replace('username="ada"', "username=ada tokenauth=true"), "tokenauth is not supported"),
        (JAVA + "config.providers=file\nsasl.password=${file:a:b}", "config.providers"),
        (OAUTH, "sasl.oauthbearer.token.file"),
        (OAUTH + "sasl.oauthbearer.token.file=t\nsasl.oauthbearer.extensions=pool=1", "extensions is not supported"),
    ],
)
def test_a_key_for_address_identity_or_security_that_is_not_read_is_refused(tried, text, words):
    code, said = tried(text)
    assert code in (1, 2) and words in said


@pytest.mark.parametrize(
    "text",
    [
        "acks=all\ngroup.id=a:12\nclient.rack=a\nbroker.version.fallback=2\nmetadata.recovery.strategy=rebootstrap",
        "ssl.truststore.type=JKS\nssl.truststore.password=a\nssl.keystore.password=b",
        "batch.size:16384\nlinger.ms=9000",
        "ssl=false\ntls.enabled=0\nsasl.enabled=no\nprotocol=plaintext\nusername=",
        "security.protocol=SSL\nssl=true\ntls.enabled=True\nprotocol=ssl",
        "security.protocol=PLAINTEXT\ntls.ca.file=ca.pem",
        "listeners=http://localhost:8083\ngroup.protocol=consumer\nconnection.user=a\nserver.ssl.enabled=true",
        "bootstrap.servers=127.0.0.1:1\nlisteners=PLAINTEXT://:1",
        JAVA + "username=ada",
        "schema.registry.url=localhost:8081\nschema.registry.ssl.truststore.location=a.jks\nbasic.auth.user.info=a:12",
        "security.protocol=SSL\nproducer.security.protocol=SSL\nssl.protocol=TLSv1.2\nssl.truststore.password=x",
        "security.protocol=SSL\nSECURITY_PROTOCOL=SSL\nsecurity.inter.broker.protocol=SSL\nssl.client.auth=required",
        "security.protocol=SSL\nssl.protocol=SSL\nssl.keystore.certificate.chain=\nssl.keystore.key=",
        "security.protocol=SSL\nssl.cipher.suites=TLS_AES_256_GCM_SHA384, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        JAVA + "ssl.provider=a\nsasl.kerberos.service.name=kafka\nsasl.oauthbearer.method=default",
        OAUTH + "sasl.oauthbearer.token.file=~/token",
    ],
)
def test_other_keys_stay_accepted(tried, text):
    assert tried(text)[0] == 5


def test_a_mistake_in_a_script_does_not_choose_the_default_cluster(capsys, monkeypatch):
    monkeypatch.delenv("LOGEION_BOOTSTRAP", raising=False)
    monkeypatch.setenv("LOGEION_BOOTSTRAP_SERVERS", "127.0.0.2:1")
    monkeypatch.setattr(
        "logeion.cli.admin.topic.run_with_cluster_client", lambda *_: pytest.fail("the command would connect")
    )
    assert "call it LOGEION_BOOTSTRAP" in run("topic", "ls", capsys=capsys)[2]
    assert "it is empty" in run("topic", "ls", "--profile", "", capsys=capsys)[2]


def test_a_user_without_a_home_is_told_what_to_set(capsys, monkeypatch):
    for name in ("HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr("pwd.getpwuid", {}.__getitem__)
    assert "set HOME" in run("profile", "ls", capsys=capsys)[2]


@pytest.mark.parametrize(
    ("suites", "ciphers"),
    [
        ("TLS_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "ECDHE-RSA-AES256-GCM-SHA384"),
        ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", "ECDHE-ECDSA-CHACHA20-POLY1305"),
        ("TLS_RSA_WITH_AES_128_CBC_SHA,TLS_DHE_RSA_WITH_AES_256_CBC_SHA256", "AES128-SHA:DHE-RSA-AES256-SHA256"),
        ("HIGH:!aNULL", "HIGH:!aNULL"),
        ("TLS_AES_256_GCM_SHA384,TLS_CHACHA20_POLY1305_SHA256", None),
    ],
)
def test_the_cipher_suites_of_java_get_the_names_of_openssl(suites, ciphers):
    expected = {"ssl.ciphers": ciphers} if ciphers else {"ssl.min.version": "TLSv1.3"}
    assert translate_settings({"ssl.cipher.suites": suites}) == expected
