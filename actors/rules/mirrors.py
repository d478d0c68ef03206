"""What the metadata says of mirrors, for the Controller and the Gateways. Pure."""

from __future__ import annotations

from logeion.wire.copies import MARK
from logeion.wire.errors import ResourceNotFoundError, UnsupportedVersionError

from ..metadata.features import MIRROR_VERSION
from ..metadata.image import MetadataImage, Topic
from ..metadata.mirrors import MirrorChanged


def check_feature_level(image: MetadataImage) -> None:
    """Raises ``UnsupportedVersionError`` while the cluster's data has the format from before mirrors."""
    if not image.features.get(MIRROR_VERSION):
        raise UnsupportedVersionError(f"mirrors are off: upgrade all nodes, then finalise {MIRROR_VERSION}=1")


def require_mirror(image: MetadataImage, name: str) -> MirrorChanged:
    """The mirror of this name. Raises ``ResourceNotFoundError``."""
    if name in image.mirrors:
        return image.mirrors[name]
    advice = "`logeion mirror ls` lists the mirrors"
    if mirrored_topics(image, name):
        advice = f"its topics stay read-only until you create and promote it, or remove their setting {MARK}"
    raise ResourceNotFoundError(f"there is no mirror {name!r}: {advice}")


def mirrored_topics(image: MetadataImage, name: str) -> list[Topic]:
    """The topics of this mirror. An earlier mirror of its name may have marked others, too."""
    mirror = image.mirrors.get(name)
    return [topic for topic in topics_marked_by(image, name) if mirror is None or mirror.definition.selects(topic.name)]


def topics_marked_by(image: MetadataImage, name: str) -> list[Topic]:
    """The topics that are marked as copies of a mirror of this name."""
    return [topic for topic in image.topics.values() if image.config_overrides("topic", topic.name).get(MARK) == name]
