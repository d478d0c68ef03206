"""``generate … --add``: one more host in the folder of a cluster.

The new node gets the last node's settings with its own id and addresses, so the operator's edits stay.
"""

from __future__ import annotations

import re
import tempfile
from pathlib import Path

from logeion.actors.settings.addresses import advertised_host_port, format_address, parse_address
from logeion.actors.settings.config import Config
from logeion.actors.settings.loading import load_config
from logeion.addresses import canonical_host
from logeion.cli.generate import layout
from logeion.cli.generate.secured import CERTS, issue_node_certificates
from logeion.cli.kit.common import NOT_FOUND, CliError, translate_file_errors
from logeion.cli.kit.terminal import print_out
from logeion.errors import ConfigError

_BY_HAND = "add this host by hand, as docs/operate/lifecycle.md says"


def add_host(out: Path, host: str, marker: str, secure: bool | None) -> int:
    """Writes the files of the next node, and returns its id. ``marker`` is a file that this kind of folder has."""
    with translate_file_errors(out):
        nodes = _load_node_configs(out, marker)
        for other, config in nodes.items():
            if canonical_host(config.cluster_address()[0]) == canonical_host(host):
                raise CliError(f"{host} is the host of node {other}", f"install it from {out}/node-{other}.toml")
        last = max(nodes)
        node, listed = last + 1, _next_node_file_list(out, last, nodes[last], secure)
        settings = _settings_for_next_node(
            _read_utf8(out / f"node-{last}.toml"), last, nodes[last].cluster_address()[0], host
        )
        _check_next_node_settings(settings, node, host, out / f"node-{last}.toml")
        texts = {f"node-{node}.toml": settings} | ({f"node-{node}.files": listed} if listed else {})
        edited = _add_node_to_shared_files(out, node, host, nodes[last].listeners.port, listed)
        layout.check_files_absent(out, texts)
        if listed:
            issue_node_certificates(out, {node: [host]})
        layout.write_new_files(out, texts)
        for path, text in edited.items():
            path.write_text(text, encoding="utf-8")
            print_out(f"added node {node} to {path}")
    return node


def _read_utf8(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8-sig")
    except UnicodeDecodeError:
        raise CliError(f"{path} is not UTF-8", "save the file as UTF-8") from None


def _load_node_configs(out: Path, marker: str) -> dict[int, Config]:
    paths = {int(path.stem[5:]): path for path in out.glob("node-*.toml") if path.stem[5:].isdecimal()}
    if not paths or not (out / marker).exists():
        missing = marker if paths else "node-N.toml"
        hint = "name the cluster's folder with --out, and use the command that wrote it"
        raise CliError(f"{out} has no {missing}", hint, NOT_FOUND)
    try:
        return {node: load_config(path).config for node, path in paths.items()}
    except ConfigError as error:
        raise CliError(str(error), "correct the file") from error


def _next_node_file_list(out: Path, last: int, config: Config, secure: bool | None) -> str:
    """The next node's list of files; empty for a cluster without certificates."""
    path = out / f"node-{last}.files"
    if not path.exists():
        if secure or config.tls.cert_file or config.cluster.cert_file:
            hint = _BY_HAND if config.tls.cert_file else "leave out --secure"
            raise CliError(f"{out} was not generated as a secured cluster", hint)
        return ""
    if secure is False:
        raise CliError(f"{out} was generated as a secured cluster", "leave out --insecure")
    for key in (out / CERTS / "ca.key", out / CERTS / "cluster-ca.key"):
        # A new authority would make certificates that no node trusts.
        if not key.exists():
            raise CliError(f"{key} is missing", "put the authority's key back: it signs the new node's certificate")
    return _renumber_node_files(_read_utf8(path), last)


def _renumber_node_files(text: str, last: int) -> str:
    return re.sub(rf"\b(node|cluster)-{last}\.(pem|key|files)\b", rf"\1-{last + 1}.\2", text)


def _settings_for_next_node(settings: str, last: int, old: str, new: str) -> str:
    """The settings of node ``last`` on the host ``old``, for the next node on the host ``new``."""

    def replace_address(line: re.Match[str]) -> str:
        was, now = (layout.bind_address(old), layout.bind_address(new)) if line[1] == "bind" else (old, new)
        text = line[0].replace(f'"{was}"', f'"{now}"')
        before, after = (f'"[{host}]:' if ":" in host else f'"{host}:' for host in (was, now))
        return text.replace(before, after)

    settings = re.sub(rf"(?m)^id *= *{last}\b", f"id = {last + 1}", _renumber_node_files(settings, last))
    return re.sub(r"(?m)^(bind|advertise) *=.*", replace_address, settings)


def _check_next_node_settings(settings: str, node: int, host: str, model: Path) -> None:
    """Raises CliError if edits of the model have kept its id or its address from being replaced."""
    with tempfile.TemporaryDirectory() as scratch:
        path = Path(scratch) / "node.toml"
        path.write_text(settings, encoding="utf-8")
        config = load_config(path).config
    named_hosts = {config.cluster_address()[0], parse_address(advertised_host_port(config.listeners), 0)[0]}
    if config.node.id != node or named_hosts != {host}:
        raise CliError(f"the id and the addresses in {model} are not in their generated form", _BY_HAND)


def _add_node_to_shared_files(out: Path, node: int, host: str, port: int, listed: str) -> dict[Path, str]:
    """The new texts of the files that name all nodes."""
    edited = {}
    if (path := out / "inventory.ini").exists():
        edited[path] = _insert_after_last_match(
            path, _read_utf8(path), r"logeion_node=\d+.*\n", layout.ansible_inventory_line(node, host)
        )
    for path in filter(Path.exists, (out / "admin.properties", out / "client.properties") if listed else ()):
        # The profiles must still reach the cluster after its first hosts are replaced.
        edited[path] = _insert_after_last_match(
            path, _read_utf8(path), r"(?m)^bootstrap[.]servers *=.*", f",{format_address(host, port)}"
        )
    if (path := out / "compose.yaml").exists():
        if layout.HOST_NETWORK not in (text := _read_utf8(path)):
            raise CliError(f"{path} runs all nodes on one machine", "--add is for a folder that was written for HOSTS")
        text = _insert_after_last_match(path, text, r"\n(?=\nvolumes:\n)", layout.render_compose_service(node, listed))
        edited[path] = _insert_after_last_match(path, text, r"(?m)^  data-\d+:\n(    .*\n)*", f"  data-{node}:\n")
    return edited


def _insert_after_last_match(path: Path, text: str, after: str, new: str) -> str:
    """The text with ``new`` behind the last match of ``after``."""
    ends = [found.end() for found in re.finditer(after, text)]
    if not ends:
        raise CliError(f"{path} has no place for the new node: it is not in its generated form", _BY_HAND)
    return text[: ends[-1]] + new + text[ends[-1] :]
