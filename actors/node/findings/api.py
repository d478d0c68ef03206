"""``/api/attention``, which is the list of findings, and the routes of mutes."""

from __future__ import annotations

import asyncio
import contextlib

from logeion.admin_api.access import Need
from logeion.console.routes import Call, HttpError, Route, refuse_bad_values
from logeion.console.time_slices import map_in_time_slices
from logeion.findings.finding import Finding, Subject, finding_to_json
from logeion.findings.kinds import KINDS
from logeion.findings.mutes import BY_OPERATOR, LONGEST_S, MUTE, MUTES_MAX, MUTES_OF_A_TEAM, Mute, Muted, Mutes, NewMute
from logeion.units import parse_duration
from logeion.wire.acls import Operation
from logeion.wire.errors import InvalidConfigError
from logeion.wording import format_age

from ... import messages as m
from ...lanes.errors import LaneError, RefusedError
from ...runtime.cluster.permissions import ALTER_CONFIGS, CLUSTER, DESCRIBE
from ..monitor.routes.queries import Listing, Query, Text
from ..monitor.routes.user_rights import UserRights
from ..monitor.service import Monitor
from .listing import FindingList
from .source import RESOURCES, Viewer, read_mutes

COMMIT_S, APPLIED_S = 8.0, 0.02
# How long a new mute waits for the findings, which a silent node delays.
CHECK_S = 2.0


class FindingsQuery(Listing, frozen=True):
    """``muted`` asks for the muted findings in place of the others. ``subject`` and ``name`` ask for those of one."""

    muted: bool = False
    subject: Subject | None = None
    name: Text | None = None


def _is_operator(viewer: Viewer) -> bool:
    return viewer.rights.allows(ALTER_CONFIGS, CLUSTER)


def _parse_mute_ms(asked: NewMute) -> int | None:
    """How long the mute lasts; None is for good."""
    if asked.duration is None:
        return asked.for_ms
    if asked.for_ms is not None:
        raise HttpError(400, "send `for_ms` or `duration`, not both")
    with refuse_bad_values():
        seconds = parse_duration(asked.duration)
    if not 1 <= seconds <= LONGEST_S:
        raise HttpError(400, f"a mute lasts from 1 s to {format_age(LONGEST_S * 1000)}, or for good")
    return int(seconds * 1000)


class FindingsApi:
    """The routes."""

    def __init__(self, monitor: Monitor, findings: FindingList, users: UserRights) -> None:
        self._monitor, self._findings, self._users = monitor, findings, users
        self._now_ms = monitor.peers.system.now_ms
        # Requests that are counted at the same time would all pass the limit.
        self._counting = asyncio.Lock()
        self.routes: list[Route] = [
            Route("/api/attention", Need.READ, self._list_findings, for_users=True),
            Route("/api/mutes", Need.READ, self._list_mutes, for_users=True),
            Route("/api/mute/add", Need.WRITE, self._add_mute, for_users=True),
            Route("/api/mute/remove", Need.WRITE, self._remove_mute, for_users=True),
        ]

    def _identify_viewer(self, call: Call) -> Viewer:
        return Viewer(self._users.permissions_for(call), call.caller.needs)

    async def _list_findings(self, call: Call) -> object:
        query, viewer, now_ms = call.parse_query(FindingsQuery), self._identify_viewer(call), self._now_ms()
        listed = await self._findings.list_findings(viewer)

        def is_wanted(finding: Finding) -> bool:
            is_named = query.subject in (None, finding.subject) and query.name in (None, finding.name)
            return is_named and query.match.lower() in finding.name.lower()

        def make_row(finding: Finding) -> dict[str, object]:
            row = {**finding_to_json(finding), "may_mute": self._may_mute(viewer, finding.subject, finding.name)}
            # A command of 0.6.0 fails at a subject that it does not know.
            return row if call.has_agent or finding.subject != "program" else row | {"subject": "client"}

        muted = list(filter(is_wanted, listed.muted))
        rows = await map_in_time_slices(make_row, muted if query.muted else filter(is_wanted, listed.findings))
        settling = self._monitor.offsets.memory.is_settling(now_ms)
        # A warning of a kind with a state fails ``cluster health``, as an error does.
        errors = sum(finding.level == "error" or bool(KINDS[finding.kind].state) for finding in muted)
        about = {"muted_errors": errors, "complete": listed.complete, "settling": settling, "at_ms": now_ms}
        return {**query.paginate(rows), "muted": len(muted), "mutes": len(self._list_visible_mutes(viewer)), **about}

    async def describe_reader(self, call: Call, name: str, verdicts: list[Finding]) -> dict[str, object]:
        """The ``DescribeReader``."""
        viewer = self._identify_viewer(call)
        listed = await self._findings.describe_reader(viewer, name, verdicts)
        return {
            "attention": [*map(finding_to_json, listed.findings)],
            "muted": [*map(finding_to_json, listed.muted)],
            "may_mute": self._may_mute(viewer, "group", name),  # a queue has a group's permissions
        }

    def _list_visible_mutes(self, viewer: Viewer) -> list[Mute]:
        return [mute for mute in read_mutes(self._monitor).active if self._may_describe(viewer, mute)]

    async def _list_mutes(self, call: Call) -> object:
        call.parse_query(Query)
        viewer = self._identify_viewer(call)
        reserved = self._find_reserved_keys(viewer)

        def make_row(mute: Mute) -> dict[str, object]:
            may_mute = mute.key not in reserved and self._may_mute(viewer, mute.subject, mute.name)
            return {**mute._asdict(), "may_mute": may_mute}

        rows = await map_in_time_slices(make_row, self._list_visible_mutes(viewer))
        return {"rows": rows, "total": len(rows), "at_ms": self._now_ms()}

    def _find_reserved_keys(self, viewer: Viewer) -> set[str]:
        """The mutes that this viewer may not change, because an operator has set them."""
        return set() if _is_operator(viewer) else read_mutes(self._monitor).keys_of_operators

    def _may_mute(self, viewer: Viewer, subject: str, name: str) -> bool:
        """A mute is a setting of all that it may cover."""
        if Need.WRITE not in viewer.needs or not self._may_describe(viewer, Mute(subject, name)):
            return False
        if subject in RESOURCES:
            return self._may_cover(viewer, ALTER_CONFIGS, subject, name)
        return _is_operator(viewer)

    def _may_describe(self, viewer: Viewer, mute: Mute) -> bool:
        if mute.subject in RESOURCES:
            return self._may_cover(viewer, DESCRIBE, mute.subject, mute.name)
        if mute.subject == "program" and _is_operator(viewer):
            return True
        return viewer.may_see(mute.subject, mute.name)

    def _may_cover(self, viewer: Viewer, operation: Operation, subject: str, name: str) -> bool:
        prefix, star, _ = name.partition("*")
        if star:
            return viewer.may_all(self._monitor.node_state.image, operation, RESOURCES[subject], prefix)
        return viewer.rights.allows(operation, RESOURCES[subject], name)

    def _check_mute(self, call: Call, asked: Muted) -> Mute:
        subject, name, viewer = asked.subject, asked.name, self._identify_viewer(call)
        if (subject == "cluster") == bool(name):
            raise HttpError(400, "the cluster has no name" if name else f"the {subject}'s name is missing")
        if subject == "node" and not name.replace("*", "0").isdecimal():
            raise HttpError(400, f"a node's name is its number, not {name!r}")
        if not self._may_mute(viewer, subject, name):
            what = f"each {subject} that {name!r} may cover" if subject in RESOURCES else "the cluster"
            raise HttpError(403, f"this mute needs the permissions DESCRIBE and ALTER_CONFIGS on {what}")
        if (mute := Mute(subject, name)).key in self._find_reserved_keys(viewer):
            raise HttpError(403, "an operator has set this mute: a change needs ALTER_CONFIGS on the cluster")
        return mute

    async def _check_room_for_team(self, viewer: Viewer, new: Mute) -> None:
        """A team's mutes are all that it may end, whichever of its users has set them."""
        active, reserved = read_mutes(self._monitor).active, self._find_reserved_keys(viewer)
        if any(mute.key == new.key for mute in active):
            return
        if len(active) >= MUTES_MAX - MUTES_OF_A_TEAM:
            raise HttpError(409, f"the last {MUTES_OF_A_TEAM} of a cluster's {MUTES_MAX} mutes are for its operators")
        own = await map_in_time_slices(
            lambda mute: mute.key not in reserved and self._may_mute(viewer, mute.subject, mute.name), active
        )
        if sum(own) >= MUTES_OF_A_TEAM:
            raise HttpError(409, f"a team can have {MUTES_OF_A_TEAM} mutes: remove some, or use a pattern")

    async def _add_mute(self, call: Call) -> object:
        asked = call.parse_body(NewMute)
        for_ms = _parse_mute_ms(asked)
        mute = self._check_mute(call, asked)._replace(until_ms=for_ms and self._now_ms() + for_ms)
        viewer, end = self._identify_viewer(call), str(mute.until_ms or 0)
        if _is_operator(viewer):
            await self._store_change(m.ConfigChange(key=mute.key, operation="set", value=BY_OPERATOR + end))
        else:
            async with self._counting:
                await self._check_room_for_team(viewer, mute)
                await self._store_change(m.ConfigChange(key=mute.key, operation="set", value=end))
        self._record_act(call, "muted", mute, f" for {format_age(for_ms) if for_ms else 'good'}")
        return {**mute._asdict(), **await self._warn_of_idle_mute(viewer, mute)}

    async def _warn_of_idle_mute(self, viewer: Viewer, mute: Mute) -> dict[str, list[str]]:
        """A mute may come before its findings, so a mistyped name is no error."""
        if not mute.name:
            return {}
        with contextlib.suppress(TimeoutError):
            listed = await asyncio.wait_for(asyncio.shield(self._findings.list_findings(viewer)), CHECK_S)
            covers = Mutes({mute.key: "0"}, 0).covers
            if listed.complete and not any(covers(row.subject, row.name) for row in listed.muted):
                return {"warnings": [f"no {mute.subject} {mute.name!r} has a finding now; check the name"]}
        return {}

    async def _remove_mute(self, call: Call) -> object:
        mute = self._check_mute(call, call.parse_body(Muted))
        if all(mute.key != active.key for active in read_mutes(self._monitor).active):
            raise HttpError(404, f"there is no mute of {mute.subject} {mute.name!r}", "see `logeion mute ls`")
        await self._store_change(m.ConfigChange(key=mute.key, operation="delete"))
        self._record_act(call, "unmuted", mute)
        return {}

    def _record_act(self, call: Call, verb: str, mute: Mute, more: str = "") -> None:
        what = f"{mute.subject} {mute.name!r}" if mute.name else "the cluster"
        named = {"topic" if mute.subject == "topic" else "group": mute.name} if mute.subject in RESOURCES else {}
        user, host = call.caller.user, call.caller.host
        self._monitor.chronicle.record_user_action("info", verb, user, host, f"has {verb} {what}{more}", **named)

    async def _store_change(self, change: m.ConfigChange) -> None:
        """Also deletes the mutes that have ended. Returns once this node has applied the change."""
        peers, ended = self._monitor.peers, (mute.key for mute in read_mutes(self._monitor).ended)
        changes = [*(m.ConfigChange(key=key, operation="delete") for key in ended if key != change.key), change]
        request = m.AlterConfigs(resource=MUTE, name="", changes=changes)
        try:
            async with asyncio.timeout(COMMIT_S):
                done = await peers.request(peers.node, "controller", request, m.ConfigsAltered, COMMIT_S)
                while self._monitor.node_state.applied < done.committed:
                    await asyncio.sleep(APPLIED_S)
        except (LaneError, TimeoutError) as error:
            code = error.code if isinstance(error, RefusedError) else None
            if code == InvalidConfigError.code:
                raise HttpError(409, str(error)) from error
            hint = "see `logeion cluster health`, and try again"
            raise HttpError(503, f"the change is not confirmed: {str(error) or 'timed out'}", hint) from error
