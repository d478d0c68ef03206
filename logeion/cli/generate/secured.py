"""What secures a deployment: certificates, the first users, the tokens and profiles."""

from __future__ import annotations

import json
import os
import secrets
from collections.abc import Mapping, Sequence
from pathlib import Path

import javaproperties

from logeion.cli.generate import layout
from logeion.cli.generate.certs import issue_certificates, node_cert_specs
from logeion.cli.kit.common import translate_file_errors
from logeion.console import tokens

CERTS = "certs"
# The installer has a user of its own, so that it still works after the admin's password has changed.
ADMIN, INSTALLER = "admin", "installer"


def render_secured_files(
    out: Path, hosts: Sequence[str], bootstrap: str, registry_port: int | None, *, installer: bool
) -> dict[str, str]:
    """The texts of a secured cluster's settings, secrets and lists of files."""
    passwords = {user: secrets.token_hex(24) for user in ((ADMIN, INSTALLER) if installer else (ADMIN,))}
    token = secrets.token_hex(32)

    def render_client_profile(user: str, folder: str) -> str:
        return (
            f"bootstrap.servers={bootstrap}\nsecurity.protocol=SASL_SSL\n"
            f"ssl.ca.location={javaproperties.escape(f'{folder}/{CERTS}/ca.pem')}\n"
            f"sasl.mechanism=SCRAM-SHA-512\nsasl.username={user}\nsasl.password={passwords[user]}\n"
        )

    super_users = json.dumps([f"User:{user}" for user in passwords])
    texts = layout.render_node_settings("secured.toml", hosts, registry_port, super_users=super_users)
    shared = {"users": "".join(f"{user}={password}\n" for user, password in passwords.items())}
    shared["admin.token"] = token + "\n"
    if installer:
        shared["client.properties"] = "# The installer's profile on the hosts.\n" + render_client_profile(
            INSTALLER, "/etc/logeion"
        )
    for node in range(1, len(hosts) + 1):
        own = [f"{CERTS}/{name}-{node}.{ending}" for name in ("node", "cluster") for ending in ("pem", "key")]
        texts[f"node-{node}.files"] = "\n".join([*own, f"{CERTS}/ca.pem", f"{CERTS}/cluster-ca.pem", *shared, ""])
    # For Prometheus. No newline: Kubernetes puts a secret's value into an HTTP header as it is.
    texts[tokens.READ] = tokens.derive_token(token.encode(), tokens.READ)
    return (
        texts
        | shared
        | {"admin.properties": f"{render_client_profile(ADMIN, os.path.abspath(out))}admin.token={token}\n"}
    )


def issue_node_certificates(out: Path, names: Mapping[int, Sequence[str]]) -> None:
    """Makes the certificates of these nodes for their names and addresses, and the authorities if there are none."""
    with translate_file_errors(out):
        (out / CERTS).mkdir(0o700, parents=True, exist_ok=True)
    issue_certificates(
        out / CERTS, [certificate for node, hosts in names.items() for certificate in node_cert_specs(node, hosts)]
    )
