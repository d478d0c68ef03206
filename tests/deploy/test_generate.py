"""The generated files, as far as they can be checked quickly. ``make deploying`` runs them."""

from __future__ import annotations

import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from cryptography import x509

from logeion.actors.settings.addresses import advertised_host_port
from logeion.actors.settings.loading import load_config
from logeion.cli.kit import profiles
from tests.harness.in_process import run


@pytest.mark.parametrize("kind", ["systemd", "ansible", "compose"])
def test_each_host_gets_valid_settings_and_the_secret_is_never_replaced(kind: str, tmp_path: Path) -> None:
    hosts = ["127.0.0.2", "::1", "c.example", "d.example"]
    run("generate", kind, *hosts, "--insecure", "--out", tmp_path)
    for node, host in enumerate(hosts, 1):
        config = load_config(tmp_path / f"node-{node}.toml").config
        assert (config.node.id, config.cluster_address(), list(config.voter_addresses())) == (
            node,
            (host, 9645),
            [1, 2, 3],
        )
        assert host in advertised_host_port(config.listeners) and not config.registry.is_enabled
    assert (tmp_path / (".env" if kind == "compose" else "cluster.secret")).stat().st_mode & 0o077 == 0
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    assert "exists" in run("generate", kind, *hosts, "--out", tmp_path, code=1)
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


@pytest.mark.parametrize(
    ("words", "protocol"),
    [
        *((f"{kind} a b c", "SASL_SSL") for kind in ("systemd", "ansible", "compose")),
        ("kubernetes --replicas 1", "SASL_SSL"),
        # A node with a name listens on all addresses.
        ("compose localhost 127.0.0.2 127.0.0.3", "SASL_SSL"),
        ("compose ::1 127.0.0.2 127.0.0.3", "PLAINTEXT"),
        ("compose", "PLAINTEXT"),
        ("compose --secure", "SASL_SSL"),
        ("kubernetes --insecure", "PLAINTEXT"),
    ],
)
def test_a_network_gets_logins_and_git_gets_no_secret(words: str, protocol: str, tmp_path: Path) -> None:
    (tmp_path / ".gitignore").write_text("mine")
    (tmp_path / "mine").touch(0o600)
    run("generate", *words.split(), "--out", tmp_path)
    (tmp_path / "tiering.keys").touch(0o600)
    assert load_config(min(tmp_path.glob("node*.toml"))).config.listeners.protocol == protocol
    secrets = {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.stat().st_mode & 0o177 == 0}
    listing = "git init -q && git -c core.excludesFile= ls-files --others --ignored --exclude-standard"
    assert set(subprocess.check_output(listing, shell=True, cwd=tmp_path, text=True).split()) == secrets


@pytest.mark.parametrize(
    ("words", "url"),
    [
        ("systemd a b c", "https://b:8081"),
        ("ansible --insecure a b 127.0.0.3", "http://b:8081"),
        ("compose a b c", "https://b:8081"),
        ("compose", "http://127.0.0.1:8082"),
    ],
)
def test_every_node_gets_the_registry_on_request(words: str, url: str, tmp_path: Path) -> None:
    run("generate", *words.split(), "--registry-port", "8081", "--out", tmp_path)
    configs = [load_config(tmp_path / f"node-{node}.toml").config for node in (1, 2, 3)]
    assert [config.registry.port for config in configs] == [8081] * 3
    assert configs[1].registry_url(configs[1].listeners.advertise) == url
    assert words != "compose" or '"127.0.0.1:8082:8081"' in (tmp_path / "compose.yaml").read_text()


@pytest.mark.parametrize("words", ["systemd a b ::1", "compose"])
def test_a_secured_folder_keeps_its_secrets_closed_and_lists_no_foreign_key(words: str, tmp_path: Path) -> None:
    said = run("generate", *words.split(), "--secure", "--out", tmp_path)
    admin = profiles.load_profile(str(tmp_path / "admin.properties"))
    assert admin.build_security_config().protocol == "SASL_SSL" and admin.bootstrap.count(":909") == 3
    secrets = [admin.admin_token, (tmp_path / "cluster.secret").read_text().strip(), "PRIVATE KEY"]
    secrets += [line.partition("=")[2] for line in (tmp_path / "users").read_text().splitlines()]
    open_to_others = [path for path in tmp_path.rglob("*") if path.is_file() and path.stat().st_mode & 0o077]
    for text in (said, *(path.read_text() for path in open_to_others)):
        assert not [secret for secret in secrets if secret in text]
    for node in (1, 2, 3):
        config = load_config(tmp_path / f"node-{node}.toml").config
        assert {listener.protocol for listener in config.listeners.all_listeners()} == {"SASL_SSL"}
        assert config.acls.enabled and config.cluster.tls_only and config.has_private_http() and config.http.cert_file
        keys = {name for name in (tmp_path / f"node-{node}.files").read_text().split() if name.endswith(".key")}
        assert keys == {f"certs/node-{node}.key", f"certs/cluster-{node}.key"}


@pytest.mark.parametrize(
    ("kind", "last", "new"),
    [("systemd", "10.0.0.1", "d.example"), ("ansible --insecure", "c", "::2"), ("compose --secure", "::1", "10.0.0.4")],
)
def test_one_more_host_gets_the_files_that_it_would_have_had(kind: str, last: str, new: str, tmp_path: Path) -> None:
    grown, whole = tmp_path / "grown", tmp_path / "whole"
    run("generate", *kind.split(), "a", "b", last, "--out", grown, "--registry-port", 8081)
    run("generate", *kind.split(), "a", "b", last, new, "--out", whole, "--registry-port", 8081)
    for path in (grown / "node-3.toml", whole / "node-4.toml"):
        path.write_text(path.read_text() + '[log]\nformat = "json"\n')
    assert "--onto 4" in run("generate", kind.split()[0], "--add", new, "--out", grown)
    assert {path.name for path in grown.rglob("*")} == {path.name for path in whole.rglob("*")}
    for name in {"node-4.toml", "node-4.files", "inventory.ini", "compose.yaml"} & {p.name for p in whole.iterdir()}:
        assert (grown / name).read_text() == (whole / name).read_text()
    for own, authority in (("node-4", "ca"), ("cluster-4", "cluster-ca")) if "--insecure" not in kind else ():
        pair = [x509.load_pem_x509_certificate((grown / f"certs/{name}.pem").read_bytes()) for name in (own, authority)]
        pair[0].verify_directly_issued_by(pair[1])
        first, other = (profiles.load_profile(str(folder / "admin.properties")) for folder in (grown, whole))
        assert first.bootstrap == other.bootstrap and (grown / "admin.properties").stat().st_mode & 0o077 == 0
    assert "is the host of node 4" in run("generate", *kind.split(), "--add", new, "--out", grown, code=1)


@pytest.mark.parametrize(
    ("first", "change", "second", "code", "said"),
    [
        ("systemd a b c", ":", "systemd --add d e", 2, "one host"),
        ("systemd a b c", ":", "ansible --add d", 3, "has no inventory.ini"),
        ("systemd --insecure a b c", ":", "systemd --secure --add d", 1, "leave out --secure"),
        ("systemd a b c", ":", "systemd --insecure --add d", 1, "leave out --insecure"),
        ("systemd a b c", "echo '[nod]' >> node-1.toml", "systemd --add d", 1, "unknown section"),
        ("systemd a b c", "tr '\"' \"'\" < node-3.toml > x; mv x node-3.toml", "systemd --add d", 1, "generated form"),
        ("systemd a b c", "rm certs/ca.*", "systemd --add d", 1, "ca.key is missing"),
        ("ansible a b c", ": > inventory.ini", "ansible --add d", 1, "has no place"),
        ("compose", ":", "compose --add d", 1, "on one machine"),
    ],
)
def test_a_host_that_cannot_be_added_changes_nothing(
    first: str, change: str, second: str, code: int, said: str, tmp_path: Path
) -> None:
    run("generate", *first.split(), "--out", tmp_path)
    subprocess.run(["sh", "-ec", change], cwd=tmp_path, check=True)
    before = set(tmp_path.rglob("*"))
    assert said in run("generate", *second.split(), "--out", tmp_path, code=code)
    assert set(tmp_path.rglob("*")) == before


@pytest.mark.parametrize("hosts", ["a b", "a b a", "a b c:9092", "a b 0.0.0.0", 'a b c"'])
def test_bad_hosts_are_refused(hosts: str, tmp_path: Path) -> None:
    run("generate", "systemd", *hosts.split(), "--out", tmp_path, code=2)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("extras", [[], ["schemas"], ["s3"], ["schemas", "s3"]])
def test_the_installer_chooses_only_the_extras_that_the_settings_need(extras: list[str], tmp_path: Path) -> None:
    """Only the lines that choose the release run here. The others need root and systemd."""
    run("generate", "systemd", "a", "b", "c", *["--registry-port=8081"] * ("schemas" in extras), "--out", tmp_path)
    with (tmp_path / "node-1.toml").open("a") as settings:
        settings.write(f'[tiering]\n{"" if "s3" in extras else "# "}url = "s3://history"\n')
    script = (tmp_path / "install.sh").read_text()
    choice = script[script.index("\nrelease=") : script.index('if [ ! -e "$release/complete" ]')]
    (tmp_path / "a.whl").touch()
    lines = f'set -eu; settings=node-1.toml source=a.whl {choice} echo "$release" "$source"'
    release, source = subprocess.check_output(["sh", "-c", lines], cwd=tmp_path, text=True).split()
    assert (release.split("-")[1:], source) == (extras, f"a.whl[{','.join(extras)}]" if extras else "a.whl")


def choose_python(folder: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    """Runs the lines of the installer that choose among the Pythons in ``folder``."""
    run("generate", "systemd", "--insecure", "a", "b", "c", "--out", folder / "deploy")
    script = (folder / "deploy/install.sh").read_text()
    choice = script[script.index("\ntry_python()") : script.index("if [ -e /etc/logeion/cluster.secret ]")]
    for tool in ("grep", "head"):
        (folder / tool).symlink_to(shutil.which(tool))
    lines = f'set -eu; fail() {{ echo "$*" >&2; exit 1; }}; here=deploy {choice} echo "$python"'
    environment = {"PATH": str(folder), **variables}
    return subprocess.run(["/bin/sh", "-c", lines], cwd=folder, env=environment, capture_output=True, text=True)


def write_python(path: Path, change: str) -> None:
    """This Python, after a statement that changes what it says about itself."""
    program = shlex.quote(f"import sys; {change}; sys.argv[1] == '-c' and exec(sys.argv[2])")
    path.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -c {program} "$@"\n')
    path.chmod(0o755)


@pytest.mark.second_tier
@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("sys.version_info = (3, 13, 9)", "is too old"),
        ("sys.modules['ensurepip'] = None", "lacks venv"),
        ("sys.executable = '/home/ann/python'", "is /home/ann/python, and logeion.service hides"),
    ],
)
@pytest.mark.parametrize("named", ["", "python3"])
def test_the_installer_passes_over_an_unfit_python_unless_that_is_named(
    change: str, reason: str, named: str, tmp_path: Path
) -> None:
    write_python(tmp_path / "python3", change)
    write_python(tmp_path / "python3.14", "sys.executable = '/opt/fit/python'")
    done = choose_python(tmp_path, PYTHON=named)
    assert (done.returncode, done.stdout) == ((1, "") if named else (0, "/opt/fit/python\n"))
    assert (f"python3 {reason}" in done.stderr) == bool(named)


def test_the_installer_says_what_to_do_without_a_python(tmp_path: Path) -> None:
    done = choose_python(tmp_path)
    assert done.returncode == 1 and "python3.15 is not installed" in done.stderr and "Install one" in done.stderr


def test_the_installer_says_how_it_is_used(tmp_path: Path) -> None:
    run("generate", "systemd", "a", "b", "c", "--out", tmp_path)
    subprocess.run(["sh", "-n", tmp_path / "install.sh"], check=True)
    for script in ("install.sh", "push.sh"):
        assert b"usage" in subprocess.run([tmp_path / script], capture_output=True).stderr
    assert (
        b"exactly one wheel"
        in subprocess.run([tmp_path / "push.sh", "1", "root@127.0.0.1"], capture_output=True).stderr
    )


def test_the_keys_of_a_store_are_sent_if_the_folder_has_them(tmp_path: Path) -> None:
    run("generate", "systemd", "a", "b", "c", "--out", tmp_path)
    (tmp_path / "logeion-1.whl").touch()
    (tmp_path / "ssh").write_text("#!/bin/sh\ntar -tf -\n")
    (tmp_path / "ssh").chmod(0o755)
    push = 'PATH="$PWD:$PATH" ./push.sh 1 root@127.0.0.1'
    assert b"tiering.keys" not in subprocess.check_output(push, shell=True, cwd=tmp_path)
    (tmp_path / "tiering.keys").touch()
    assert b"tiering.keys" in subprocess.check_output(push, shell=True, cwd=tmp_path)
