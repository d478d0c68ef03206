"""Lasting refusals in sentences, each with its cure. Pure."""

from __future__ import annotations

from typing import Literal, NamedTuple

from msgspec.structs import replace

from logeion.admin_api import refusals
from logeion.admin_api.refusals import CLIENTS_MAX, Refusal, RefusedClient
from logeion.findings.finding import Finding, Level, Subject, build_command_args
from logeion.findings.mutes import Mutes
from logeion.wording import format_age, pluralize


class _Wording(NamedTuple):
    """``title`` follows the name of the topic, group or client."""

    level: Level
    title: str
    cure: str


_WORDINGS = {
    refusals.RECORDS: _Wording("error", "refuses records", "These records are not stored. Change the producer."),
    refusals.DENIED: _Wording("error", "is denied to a client", "Allow it in the ACLs, or stop the client."),
    refusals.LOGIN: _Wording(
        "error",
        "cannot log in",
        "Check the client's user, mechanism, and password or token. The node's log has the exact cause. "
        "The command 'user ls' does not list the users of sasl.users_file.",
    ),
    refusals.VERSION: _Wording(
        "error", "sends requests that are not served", "Upgrade the client, or raise the Kafka version in its settings."
    ),
    refusals.COMMITS: _Wording("error", "cannot commit", "A restart would repeat the records. Change the consumer."),
    refusals.MEMBER: _Wording("error", "refuses a member", "Compare the client's settings with the other members'."),
    refusals.CONNECTION: _Wording("warning", "cannot connect", "Correct the client's settings, or stop it."),
    refusals.MISSING_TOPIC: _Wording("warning", "does not exist", "Correct the name, or create the topic."),
    refusals.THROTTLED: _Wording("warning", "is slowed by a quota", "Raise the quota, or lower the client's load."),
}
# By the name of the error: a cure that says more than that of its kind.
_CURES = {
    "MESSAGE_TOO_LARGE": "These records are not stored. Send smaller batches, or raise the topic's max.message.bytes.",
    "INVALID_TIMESTAMP": "These records are not stored. Correct the producer's clock, or the topic's "
    "message.timestamp.before.max.ms or message.timestamp.after.max.ms.",
    "INVALID_RECORD": "These records are not stored. Give them the key or the schema that the topic's settings need.",
    "INVALID_PRODUCER_EPOCH": "Give each producer its own transactional.id, or raise its transaction.timeout.ms.",
    "UNKNOWN_MEMBER_ID": "The client is no member. Give it a group of its own, or raise its max.poll.interval.ms.",
    "OFFSET_METADATA_TOO_LARGE": "Commit less metadata, or raise groups.offset_metadata_max_bytes.",
    "INVALID_SESSION_TIMEOUT": "Give the client a session.timeout.ms within the nodes' limits.",
}
# By the denied operation and resource: all that such a client needs. Else the next request would be denied.
_PRODUCER, _READER = "A producer needs WRITE on the topic.", "A reader needs READ on the topic and on its group."
_TRANSACTIONS = "A producer needs WRITE on its transactional id and on its topics."
_NEEDS = {
    ("DESCRIBE", "topic"): f"{_PRODUCER} {_READER} Both include DESCRIBE.",
    ("READ", "topic"): _READER,
    ("DESCRIBE", "group"): "A reader needs READ on the group and on its topics. That includes DESCRIBE.",
    ("READ", "group"): "A reader needs READ on the group and on its topics.",
    ("DESCRIBE", "transactional-id"): f"{_TRANSACTIONS} That includes DESCRIBE.",
    ("WRITE", "transactional-id"): _TRANSACTIONS,
}
# The findings of readers that guess a cause, and the one that only gets a further sentence.
_GUESSES, _RISK = ("stuck", "no_progress", "falling_behind", "no_consumer", "no_worker"), "at_risk"
# The most clients that a finding names, and the most characters of each id.
NAMED_MAX, ID_MAX = 3, 60


def report_refusal(row: Refusal, reader: Literal["group", "queue"] = "group") -> Finding:
    """The finding. A row without a user, clients or a message is worded without them."""
    refused, wording = row.subject, _WORDINGS[row.subject.kind]
    subject: Subject = reader if refused.group else "topic" if refused.topic else "client"
    name = refused.group or refused.topic or _name_client(row.clients[0])
    title = f"{subject.title()} {name} {wording.title}"
    if subject == "client":
        what = "may not use its transactional id" if refused.transactional_id else wording.title
        title = f"Client {name[:ID_MAX]!r} {what}"
    elif refused.kind == refusals.MISSING_TOPIC and refused.group:
        title = f"{subject.title()} {name} waits for the topic {refused.topic}, which does not exist"
    return Finding(refused.kind, wording.level, name, title, _explain_refusal(row), _build_command(row), subject)


def put_muted_clients_last(row: Refusal, mutes: Mutes) -> Refusal:
    """A finding may have the name of its first client. The mute of that one must not hide the others."""
    return replace(row, clients=sorted(row.clients, key=lambda client: mutes.covers("client", _name_client(client))))


def _name_client(client: RefusedClient) -> str:
    return client.client_id or client.host


def explain_reader_finding(finding: Finding, row: Refusal) -> Finding:
    """The finding of a reader whose client is refused. Who is absent is not slowed."""
    if finding.kind == _RISK:
        return replace(finding, detail=f"{_explain_refusal(row)} {finding.detail}")
    is_absent = finding.kind in ("no_consumer", "no_worker")
    if finding.kind not in _GUESSES or (is_absent and row.subject.kind == refusals.THROTTLED):
        return finding
    detail = f"{_explain_refusal(row)} Its lag is {finding.records:,}."
    return replace(finding, detail=detail, command=_build_command(row) or finding.command)


def _explain_refusal(row: Refusal) -> str:
    refused, times = row.subject, f"{row.count:,} times in {format_age(round(row.first_s * 1000))}"
    who, reason = _format_clients(row), row.message.rstrip(".") or refused.cause
    match refused.kind:
        case refusals.THROTTLED:
            fact = f"The quota {refused.cause} has slowed {who} for {format_age(round(row.first_s * 1000))}"
        case refusals.MISSING_TOPIC:
            fact = f"The topic {refused.topic} was missing for {who}, {times}"
        case refusals.DENIED:
            option, name = _find_resource(row)
            fact = f"The ACLs have denied {refused.cause} on the {option.replace('-', ' ')} {name!r} to {who}, {times}"
            if needs := _NEEDS.get((refused.cause, option)):
                return f"{fact}. {needs} Allow what the client needs, or stop it."
        case _:
            fact = f"The cluster has refused {who}, {times}: {reason}"
    return f"{fact}. {_CURES.get(refused.cause) or _WORDINGS[refused.kind].cure}"


def _format_clients(row: Refusal) -> str:
    named = ", ".join(f"{client.client_id[:ID_MAX]!r} at {client.host}" for client in row.clients[:NAMED_MAX])
    others = len(row.clients) - NAMED_MAX
    more = f" and {'at least ' * (len(row.clients) == CLIENTS_MAX)}{others} more" if others > 0 else ""
    user = f" (user {row.subject.user!r})" if row.subject.user not in ("", "ANONYMOUS") else ""
    return f"{pluralize('client', len(row.clients))} {named}{more}{user}" if named else f"a client{user}"


def _find_resource(row: Refusal) -> tuple[str, str]:
    refused = row.subject
    if refused.transactional_id:
        return "transactional-id", refused.transactional_id
    return ("topic", refused.topic) if refused.topic else ("group", refused.group)


def _build_command(row: Refusal) -> list[str]:
    """Only commands that look: the operator decides whether the client or the cluster is wrong."""
    refused = row.subject
    match refused.kind:
        case refusals.RECORDS:
            return build_command_args("topic config", refused.topic)
        case refusals.DENIED:
            return build_command_args("acl ls", refused.user) if refused.user else ["acl", "ls"]
    looks = {refusals.THROTTLED: "quota ls", refusals.MISSING_TOPIC: "topic ls", refusals.LOGIN: "user ls"}
    return looks.get(refused.kind, "").split()
