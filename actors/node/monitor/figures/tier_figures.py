"""The state of tiered storage as the console and Prometheus get it, from the Tiering processes of all nodes."""

from __future__ import annotations

import asyncio

from logeion.admin_api.view import Metric
from logeion.console.metrics import format_partition_labels, make_labelled_metric, one_label_metric, unlabelled_metric
from logeion.wire.apis import DescribeTiersResponse

from .... import messages as m
from ....metadata.image import MetadataImage
from ....storage.tier_report import TIERING_S, build_tiers_response
from ..peers import Peers

Reports = dict[int, DescribeTiersResponse]


async def gather_tiering_reports(peers: Peers, timeout_s: float = TIERING_S) -> Reports:
    """The reports by node. A cluster that does not use its store is asked nothing."""

    async def query_node(node: int) -> tuple[int, DescribeTiersResponse]:
        answer = await peers.try_request(node, m.TIERING, m.DescribeTiering(), m.TieringDescribed, timeout_s)
        return node, build_tiers_response(peers.image(), node, answer)

    return (
        dict(await asyncio.gather(*map(query_node, [peers.node, *peers.other_unfenced_nodes()])))
        if peers.image().uses_remote_storage
        else {}
    )


def tier_metrics(image: MetadataImage, reports: Reports) -> list[Metric]:
    """A figure that is not known is left out."""
    if not reports:
        return []
    rows = {
        format_partition_labels(row.topic, row.partition): row for found in reports.values() for row in found.partitions
    }

    def make_metric(name: str, field: str) -> Metric:
        return make_labelled_metric(
            name, ((labels, value) for labels, row in rows.items() if (value := getattr(row, field)) >= 0)
        )

    return [
        make_metric("logeion_tiering_local_bytes", "local_bytes"),
        make_metric("logeion_tiering_remote_bytes", "remote_bytes"),
        make_metric("logeion_tiering_lag_bytes", "lag_bytes"),
        make_metric("logeion_tiering_remote_end_offset", "remote_end"),
        one_label_metric(
            "logeion_tiering_problems", {str(node): len(found.problems) for node, found in reports.items()}
        ),
        unlabelled_metric("logeion_tiering_pending_removals", len(image.tier_removals)),
    ]
