"""Topics with fewer copies than a new topic gets, as after a cluster has grown."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from logeion.actors.rules.topic_names import REPLICAS
from logeion.client.admin.admin import Admin
from logeion.client.net.cluster import Cluster
from logeion.errors import ClusterAuthorizationFailedError
from logeion.wording import format_count

from .hints import format_cli_command

# How many topics one command of the cure names.
NAMED = 50


class TooFewCopies(NamedTuple):
    """What is found, and the commands that add the copies."""

    found: str
    cure: str


async def find_too_few_copies(cluster: Cluster, copies: Mapping[str, int]) -> TooFewCopies | None:
    """``copies`` has each topic's smallest number of replicas."""
    admin = Admin(cluster)
    nodes = sorted((await admin.cluster()).brokers)
    try:
        settings = {row.name: row.value for row in await admin.broker_configs(nodes[0])} if nodes else {}
    except ClusterAuthorizationFailedError:
        settings = {}
    default = int(settings.get("default.replication.factor") or 0)
    wanted = min(default or REPLICAS, len(nodes))
    names = sorted(name for name, count in copies.items() if count < wanted)
    if not names:
        return None
    found = f"{format_count(len(names), 'topic')} with fewer than {wanted} copies"
    if default:
        found += f", where the cluster's default is {default}"
    # A topic's name needs no quotes, but may begin with a hyphen.
    topics = ("-- " if names[0].startswith("-") else "") + " ".join(names[:NAMED])
    add = format_cli_command(f"cluster reassign --to {','.join(map(str, nodes[:wanted]))}")
    cure = f"`{add} {topics}` adds copies, and then `{format_cli_command('cluster rebalance')}` spreads them"
    if len(names) > NAMED:
        cure += f"; `{format_cli_command('doctor')}` then names the next {NAMED} topics"
    return TooFewCopies(found, cure)
