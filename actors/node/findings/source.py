"""What a source gives to the list of findings, and who asks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from logeion.admin_api.access import Need
from logeion.console.jobs import STATUS_PREFIX
from logeion.findings.finding import Finding
from logeion.findings.mutes import MUTE, Mutes
from logeion.wire.acls import Operation, ResourceType
from logeion.wire.copies import MARK

from ...metadata.image import MetadataImage
from ...runtime.cluster.permissions import CLUSTER, DESCRIBE, EVERYTHING, GROUP, READ, TOPIC, Permissions
from ..monitor.service import Monitor

RESOURCES: dict[str, ResourceType] = {"topic": TOPIC, "group": GROUP, "queue": GROUP}


class Viewer(NamedTuple):
    """Who looks at the list: a user's ACLs, and what the token or login allows. The default sees all."""

    rights: Permissions = EVERYTHING
    needs: frozenset[Need] = frozenset(Need)

    def may_see(self, subject: str, name: str) -> bool:
        """Every user sees the cluster and its nodes, as at the Kafka port."""
        if subject in RESOURCES:
            return self.rights.allows(DESCRIBE, RESOURCES[subject], name)
        if subject == "program":
            return self.rights.allows(READ, TOPIC, STATUS_PREFIX + name)
        return subject in ("cluster", "node") or self.rights.allows(DESCRIBE, CLUSTER)

    def may_all(self, image: MetadataImage, operation: Operation, kind: ResourceType, prefix: str = "") -> bool:
        """Whether the viewer has this permission for every name with this prefix.

        A decision changes only at the name of an ACL. So those names, and a longer one for each, stand for all.
        """
        if self.rights.access is None:
            return True
        names = {name for of, _, name in image.security.acls if of == kind and name.startswith(prefix)} | {prefix}
        return all(self.rights.allows(operation, kind, name + more) for name in names for more in ("", "\0"))


class Found(NamedTuple):
    """A source's findings. They are not ``complete`` if a process or node has not answered."""

    findings: list[Finding]
    complete: bool = True


# A source is asked for each request, so it keeps its facts in a ``Recent``. Its sentences may have only the names that
# the viewer may see. The list itself drops the findings whose subject is hidden.
Source = Callable[[Viewer], Awaitable[Found]]


def is_copy(image: MetadataImage, topic: str) -> bool:
    """Whether a mirror or a restore writes this topic. Its records then tell of another cluster's programs."""
    return bool(image.config_overrides("topic", topic).get(MARK))


def read_mutes(monitor: Monitor) -> Mutes:
    """The present mutes."""
    return Mutes(monitor.node_state.image.config_overrides(MUTE, ""), monitor.peers.system.now_ms())
