"""The table of all kinds of findings. The metric, the alerts and the reference are made of it. Pure."""

from __future__ import annotations

from typing import NamedTuple

# What the console's header says of the cluster, the worst last.
STATES = ("", "Degraded", "Outage", "Data lost")
# The label that names a subject in the metrics.
LABELS = {"group": "consumergroup", "queue": "group", "mirror": "mirror", "topic": "topic", "node": "node"}
# The limits that a finding shares with an alert, or with ``cluster health``.
DISK_FREE_SHARE, SLOW_SYNC_MS, WARNING_DAYS, ERROR_DAYS = 0.1, 100, 30, 3


class Kind(NamedTuple):
    """``meaning`` is a sentence for the reference.

    ``alerts`` are the rules that have this kind's own figures and labels, without "Logeion" in their names. A kind
    without any raises the general alert of its level, unless it is ``quiet``. A kind with a ``state`` makes the cluster
    unhealthy. ``names_others`` says that a detail may name any topic or group, so restricted users lack it.
    """

    meaning: str
    alerts: tuple[str, ...] = ()
    quiet: bool = False
    state: str = ""
    names_others: bool = False


KINDS: dict[str, Kind] = {
    # The cluster and its partitions
    "data_lost": Kind("Acknowledged data is lost, or may be.", ("DataLost",), state="Data lost", names_others=True),
    "no_controller": Kind("The metadata quorum has no leader.", ("NoController",), state="Outage"),
    "offline": Kind("A partition has no leader.", ("PartitionsOffline",), state="Outage"),
    "stalled": Kind("A partition's leader takes no records.", ("PartitionsStalled",), state="Outage"),
    "under_min_isr": Kind("A partition refuses writes.", ("UnderMinIsr",), state="Outage"),
    "under_replicated": Kind("A node's replicas are not in sync.", ("UnderReplicated",), state="Degraded"),
    "transaction_hangs": Kind("A transaction stays open beyond the longest timeout.", ("TransactionHangs",)),
    "retention_stalled": Kind("A future timestamp keeps retention from deleting."),
    "compaction_behind": Kind("A log grows faster than it is compacted."),
    "compaction_lacks_room": Kind("A compacted topic is on a full disk.", quiet=True),
    "idle_groups": Kind("Idle groups come near `groups.idle_max`."),
    "mirror_stopped": Kind("A mirror needs an operator.", ("MirrorStopped",), state="Degraded", names_others=True),
    "mirror_fails": Kind("A mirror cannot copy something.", ("MirrorFails",), state="Degraded", names_others=True),
    # Nodes
    "voter_missing": Kind("A voter has never registered.", state="Degraded"),
    "node_fenced": Kind("A node is down, cut off or starting.", ("NodeFenced", "NodeDown"), state="Degraded"),
    "node_silent": Kind("A node does not answer, and is not fenced.", state="Degraded"),
    "port_closed": Kind("A node cannot connect to the cluster port of another.", state="Degraded"),
    "tiering_fails": Kind("A node cannot use its store.", ("TieringFails",), state="Degraded", names_others=True),
    "disk_full": Kind("A disk refuses records.", state="Degraded", names_others=True),
    "disk_almost_full": Kind("Under 10 % of a disk is free.", ("DiskAlmostFull",), names_others=True),
    "disk_filling": Kind("A disk will be full within a day; an error within four hours.", names_others=True),
    "slow_disk": Kind("An fsync usually takes over 100 ms."),
    "certificate_expires": Kind(
        "A certificate expires within 30 days; an error within 3.",
        ("CertificateExpiresSoon", "CertificateAlmostExpired"),
    ),
    "limit_blocks": Kind("A limit of a node has blocked clients for ten seconds.", names_others=True),
    "cpu_short": Kind("A node of the plain build is short of CPU."),
    "open_to_all": Kind("A container admits everybody, although Kafka's variables ask for security."),
    # Groups and queues
    "at_risk": Kind("Retention will delete records before they are read.", ("GroupAtRisk", "QueueAtRisk")),
    "deleted_unread": Kind("Retention or a trim has deleted unread records.", ("GroupMissedRecords",)),
    "skipped": Kind("A consumer has jumped over waiting records.", ("GroupSkippedRecords",)),
    "beyond_end": Kind("A group has committed an offset beyond the end of a log.", ("GroupBeyondEnd",)),
    "stuck": Kind("A group's consumer commits nothing, although records wait.", ("GroupStuck",)),
    "blocked": Kind("An open transaction holds a group back.", ("GroupBlocked",)),
    "no_consumer": Kind("A group has no consumer, and records wait.", ("GroupAbsent",)),
    "falling_behind": Kind("A reader does not catch up.", ("GroupFallingBehind", "QueueFallingBehind")),
    "hot_partition": Kind("A group is behind in a partition that gets most records.", quiet=True),
    "rebalancing": Kind("One client keeps leaving and joining a group.", quiet=True),
    "no_worker": Kind("A queue has no worker, and jobs wait.", ("QueueNoWorker",)),
    "no_progress": Kind("A queue's workers finish no job.", ("QueueNoProgress",)),
    "jobs_die": Kind("A queue gives up at least a quarter of its jobs.", ("QueueJobsDie",)),
    "deleted_jobs": Kind("Retention or a trim has deleted undone jobs.", ("QueueMissedJobs",)),
    "jobs_fail": Kind("Jobs of a queue keep failing; an error from ten jobs on."),
    "dead_letters": Kind("Dead letters of the last hour are not redriven; an error from ten in a minute on."),
    # The programs of ``logeion run``
    "program_lost": Kind("A program's runner has stopped reporting; an error if no other host runs it."),
    "program_failed": Kind("An instance of a program is given up."),
    "program_crashes": Kind("An instance of a program keeps crashing."),
    "handlers_fail": Kind("A program's handlers keep failing, or it waits for an outage to end."),
    "records_given_up": Kind("A program skips records, or makes letters in a topic that the nodes do not know."),
    "outbox_waits": Kind("An event has waited in an outbox for 30 seconds."),
    "job_hangs": Kind("A queue's job runs far longer than any before it."),
    # Refused clients
    "refused_records": Kind("A topic keeps refusing a producer's records."),
    "denied": Kind("The ACLs keep denying a topic, group or transactional id to a client."),
    "refused_login": Kind("A client's logins keep failing."),
    "refused_version": Kind("A client keeps sending a version of a request that is not served."),
    "refused_commits": Kind("A group keeps refusing a client's commits."),
    "refused_member": Kind("A group or queue keeps refusing a client that wants to join."),
    "refused_connection": Kind("A client's connections keep failing, for example at TLS.", quiet=True),
    "missing_topic": Kind("A client keeps asking for a topic that does not exist.", quiet=True),
    "throttled": Kind("A quota keeps slowing a client.", quiet=True),
}
