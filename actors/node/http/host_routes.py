"""The routes by which ``logeion doctor`` and ``logeion debug bundle`` learn of a node's host and settings."""

from __future__ import annotations

import asyncio

import msgspec

from logeion.admin_api.access import Need
from logeion.console.host_facts import collect_host_facts
from logeion.console.routes import Call, Route

from ...settings.config import Config


def host_routes(config: Config) -> list[Route]:
    """``/api/host`` and ``/api/settings``."""

    async def get_host_facts(call: Call) -> object:
        return await asyncio.to_thread(collect_host_facts, config.node.data_dir, config.cert_files())

    async def get_settings(call: Call) -> object:
        # Secrets stand in files, of which the settings have only the names. But an address can hold a key.
        shown = msgspec.to_builtins(config)
        shown["sasl"]["jwks_url"] = config.sasl.jwks_url and "(hidden)"
        return shown

    return [Route("/api/host", Need.RECORDS, get_host_facts), Route("/api/settings", Need.RECORDS, get_settings)]
