"""Every metric, by subject. The HELP lines and the manual's reference are both written from these tables."""

from __future__ import annotations

from typing import Literal, NamedTuple


class Row(NamedTuple):
    """``labels`` are the names of the labels, separated by commas."""

    name: str
    labels: str
    doc: str
    histogram: bool = False

    @property
    def metric_type(self) -> Literal["gauge", "counter", "histogram"]:
        return "histogram" if self.histogram else "counter" if self.name.endswith("_total") else "gauge"


_ACTIVE = "Only the active controller counts them; other nodes report 0."


def _list_reader_rows(prefix: str, label: str) -> list[Row]:
    """The rows that groups and queues have in common."""
    texts = {
        "overdue_seconds": "The standstill of a stuck reader, less its usual interval. Left out while it is a warning.",
        "absent_seconds": "How long a topic that usually has a consumer has had none, once its lag has grown.",
        "present_seconds": "How long that topic has had a consumer. Left out unless it is absent.",
        "falling_behind_seconds": "How long the working reader has lost ground, or its age if it stays hours behind.",
        "time_left_seconds": "The time until retention may delete the oldest unread record of a reader that is behind.",
        "at_risk": "1 if that deletion is near, and the reader will not outrun it; otherwise left out.",
    }
    labels = f"{label},topic,partition"
    activity = Row(
        f"{prefix}_activity", f"{labels},activity", "1 for the reason why records wait; none while it reads."
    )
    return [activity, *(Row(f"{prefix}_{name}", labels, text) for name, text in texts.items())]


NODE_METRICS: dict[str, list[Row]] = {
    "Partitions and replication": [
        Row("kafka_server_replicamanager_leadercount", "", "Partitions that this node leads."),
        Row("kafka_server_replicamanager_partitioncount", "", "Replicas on this node, leaders included."),
        Row(
            "kafka_server_replicamanager_underreplicatedpartitions",
            "",
            "Partitions led here with a replica out of sync.",
        ),
        Row("kafka_server_replicamanager_underminisrpartitioncount", "", "Partitions led here that refuse writes."),
        Row("kafka_server_replicamanager_reassigningpartitions", "", "Partitions led here that are being reassigned."),
        Row("kafka_server_replicamanager_isrshrinks_total", "", "Times that the ISR of a partition led here shrank."),
        Row("kafka_server_replicamanager_isrexpands_total", "", "Times that the ISR of a partition led here grew."),
        Row("logeion_leader_elections_total", "", "Times that this node became a partition's leader."),
        Row(
            "kafka_controller_controllerstats_uncleanleaderelections_total", "", "Unclean elections that this node won."
        ),
        Row(
            "logeion_partitions_stalled",
            "",
            "Partitions whose leader on this node is starting, silent or unable to write, at two checks in a row.",
        ),
        Row("kafka_cluster_partition_underminisr", "topic,partition", "1 if a partition led here refuses writes."),
        Row("kafka_cluster_partition_atminisr", "topic,partition", "1 if the ISR has exactly min.insync.replicas."),
        Row("kafka_cluster_partition_replicascount", "topic,partition", "Replicas of a partition led here."),
    ],
    "Controller": [
        Row(
            "kafka_controller_kafkacontroller_activecontrollercount",
            "",
            "1 on the node that leads the metadata quorum.",
        ),
        Row("kafka_controller_kafkacontroller_offlinepartitionscount", "", f"Partitions without a leader. {_ACTIVE}"),
        Row("kafka_controller_kafkacontroller_globaltopiccount", "", f"Topics in the cluster. {_ACTIVE}"),
        Row("kafka_controller_kafkacontroller_globalpartitioncount", "", f"Partitions in the cluster. {_ACTIVE}"),
        Row("kafka_controller_kafkacontroller_activebrokercount", "", f"Nodes that are not fenced. {_ACTIVE}"),
        Row("kafka_controller_kafkacontroller_fencedbrokercount", "", f"Nodes that are fenced. {_ACTIVE}"),
        Row("logeion_unacknowledged_losses", "", f"Data losses that no operator has acknowledged. {_ACTIVE}"),
        Row("kafka_server_raftmetrics_current_leader", "", "The node id of the metadata quorum's leader; -1 for none."),
    ],
    "Traffic": [
        Row("kafka_server_brokertopicmetrics_messagesin_total", "topic,gateway", "Records that clients have produced."),
        Row("kafka_server_brokertopicmetrics_bytesin_total", "topic,gateway", "Bytes that clients have produced."),
        Row("kafka_server_brokertopicmetrics_bytesout_total", "topic,gateway", "Bytes that clients have fetched."),
        Row(
            "kafka_server_brokertopicmetrics_totalproducerequests_total",
            "topic,gateway",
            "Batches that clients have sent.",
        ),
        Row(
            "kafka_server_brokertopicmetrics_failedproducerequests_total", "topic,gateway", "Batches that were refused."
        ),
        Row(
            "kafka_server_brokertopicmetrics_totalfetchrequests_total",
            "topic,gateway",
            "Fetches, one for each partition.",
        ),
        Row(
            "kafka_server_brokertopicmetrics_failedfetchrequests_total",
            "topic,gateway",
            "Refused fetches of a partition.",
        ),
        Row("kafka_server_socket_server_metrics_connection_count", "listener", "Open client connections."),
    ],
    "Security": [
        Row(
            "kafka_server_socket_server_metrics_failed_authentication_total",
            "listener,gateway",
            "Failed TLS handshakes and SASL logins at the Kafka listeners.",
        ),
        Row("logeion_acl_denials_total", "gateway", "Operations that ACLs have denied."),
        Row("logeion_quota_pauses_total", "gateway", "Times that a connection was throttled by a quota."),
        Row(
            "logeion_certificate_expiry_timestamp_seconds",
            "file",
            "The first expiry in a certificate chain, or the last in a CA file; 0 if the file cannot be read.",
        ),
    ],
    "Transactions": [
        Row(
            "kafka_cluster_partition_laststableoffsetlag",
            "topic,partition",
            "Offsets that open transactions hold back from read_committed consumers. Absent without one.",
        ),
        Row(
            "logeion_transaction_idle_seconds",
            "topic,partition",
            "The longest time since an open transaction of the partition got a batch. Absent without one.",
        ),
        Row(
            "kafka_server_replicamanager_partitionswithlatetransactionscount",
            "",
            "Partitions led here with a hanging transaction: no batch for transactions.max_timeout_ms plus five "
            "minutes.",
        ),
    ],
    "Storage": [
        Row("kafka_log_log_size", "topic,partition", "The size of a replica's log in bytes."),
        Row("logeion_disk_free_bytes", "", "Free space on the data directory's file system."),
        Row("logeion_disk_size_bytes", "", "The size of the data directory's file system."),
        Row(
            "logeion_disk_sync_seconds",
            "worker",
            "Time of an fsync of records. Logs that are synced together count once.",
            histogram=True,
        ),
        Row("logeion_replicas_damaged", "", "Replicas on this node that wait for their repair."),
        Row("logeion_damage_found_total", "", "Times that a replica on this node was found damaged."),
        Row("logeion_replicas_restored_total", "", "Damaged replicas that were repaired or replaced."),
        Row("logeion_repair_bytes_total", "", "Bytes that repairs have copied from other replicas."),
        Row("logeion_scrub_bytes_total", "", "Bytes of segments that the scrubber and repairs have checked."),
        Row("logeion_scrub_rounds_total", "", "Passes of the scrubber over all logs."),
    ],
    "Processes": [
        Row("process_cpu_seconds_total", "", "CPU time of the node agent, Gateways and worker processes."),
        Row("process_open_fds", "", "Open files of the process that has the most."),
        Row("process_max_fds", "", "The limit on open files of a process."),
        Row("logeion_memory_bytes", "", "Memory of the node agent, Controller, Gateways and worker processes."),
        Row(
            "kafka_server_kafkaserver_linux_disk_read_bytes",
            "",
            "Bytes that the node agent, Gateways and worker processes read from disk.",
        ),
        Row(
            "kafka_server_kafkaserver_linux_disk_write_bytes",
            "",
            "Bytes that the node agent, Gateways and worker processes wrote to disk.",
        ),
        Row(
            "kafka_network_socketserver_networkprocessoravgidle_percent",
            "",
            "The idle share of the Gateways since the last scrape, from 0 to 1.",
        ),
        Row(
            "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
            "",
            "The idle share of the worker processes since the last scrape, from 0 to 1.",
        ),
    ],
    "Actors": [
        Row(
            "logeion_actor_restarts_total",
            "actor",
            "Restarts. An actor in a worker process has no series before its first.",
        ),
        Row("logeion_actor_failures_total", "kind", "Actors that crashed or were killed."),
        Row(
            "logeion_actor_gap_seconds",
            "kind",
            "Time from an actor's failure until it runs again on this node.",
            histogram=True,
        ),
        Row("logeion_actor_waiting_messages", "kind", "Unanswered messages, including fetches that wait for records."),
        Row("logeion_actor_handler_seconds_total", "kind", "Time in which actors ran; for a process, its CPU time."),
        Row("logeion_events_total", "kind", "Events that this node has seen."),
    ],
    "Mutes": [
        Row("logeion_node_muted", "", "1 if this node is muted. Absent while no node, topic or cluster is."),
        Row("logeion_muted_alerts", "alert", "1 for each alert of this page whose findings are all muted."),
    ],
}

CLUSTER_METRICS: dict[str, list[Row]] = {
    "Findings": [
        Row("logeion_findings", "kind,level", "The findings that are not muted."),
        Row("logeion_muted", "consumergroup,group,mirror,topic,node", "1 for each muted subject. One label names it."),
    ],
    "Brokers and topics": [
        Row("kafka_brokers", "", "Nodes that are not fenced."),
        Row("kafka_broker_info", "id,address", "1 for each node that is not fenced."),
        Row("kafka_topic_partitions", "topic", "The number of partitions."),
        Row("kafka_topic_partition_leader", "topic,partition", "The node id of the leader; -1 for none."),
        Row("kafka_topic_partition_replicas", "topic,partition", "The number of replicas."),
        Row("kafka_topic_partition_in_sync_replica", "topic,partition", "The number of in-sync replicas."),
        Row("kafka_topic_partition_leader_is_preferred", "topic,partition", "1 if the first replica leads."),
        Row("kafka_topic_partition_under_replicated_partition", "topic,partition", "1 if a replica is out of sync."),
        Row("kafka_topic_partition_current_offset", "topic,partition", "The offset after the last readable record."),
        Row("kafka_topic_partition_oldest_offset", "topic,partition", "The offset of the first record."),
    ],
    "Consumer groups": [
        Row("kafka_consumergroup_current_offset", "consumergroup,topic,partition", "The group's committed offset."),
        Row("kafka_consumergroup_current_offset_sum", "consumergroup,topic", "The sum of the committed offsets."),
        Row(
            "kafka_consumergroup_lag",
            "consumergroup,topic,partition",
            "Existing records that the group has yet to read.",
        ),
        Row("kafka_consumergroup_lag_sum", "consumergroup,topic", "The sum of the group's lags in a topic."),
        Row("kafka_consumergroup_members", "consumergroup", "Members of the group."),
        Row("logeion_consumergroups_left_out", "", "Groups without members whose offsets and lag are left out."),
        Row(
            "logeion_consumergroup_state",
            "consumergroup,topic,partition,state",
            "1 for the state: caught_up, working, stuck, blocked, no_consumer or unknown.",
        ),
        Row(
            "logeion_consumergroup_assigned",
            "consumergroup,topic",
            "1 while a member has a partition of the topic; otherwise left out.",
        ),
        Row(
            "logeion_consumergroup_lag_records",
            "consumergroup,topic,partition",
            "Records that the group has yet to read, also before its first commit.",
        ),
        Row(
            "logeion_consumergroup_lag_seconds",
            "consumergroup,topic,partition",
            "The age of the oldest unread record, by its timestamp.",
        ),
        Row(
            "logeion_consumergroup_standstill_seconds",
            "consumergroup,topic,partition",
            "How long members have had waiting records without moving the offset. It stays when they leave.",
        ),
        Row(
            "logeion_consumergroup_standstill_attempts",
            "consumergroup,topic,partition",
            "Members in a row that have not moved the offset, if more than one.",
        ),
        Row(
            "logeion_consumergroup_blocked_seconds",
            "consumergroup,topic,partition",
            "How long a member has waited at an open transaction.",
        ),
        Row(
            "logeion_consumergroup_deleted_unread_offsets",
            "consumergroup,topic,partition",
            "Offsets between the committed offset and the log's start.",
        ),
        Row(
            "logeion_consumergroup_missed_offsets",
            "consumergroup,topic,partition",
            "Offsets that were deleted unread, until an hour after the group has gone on.",
        ),
        Row(
            "logeion_consumergroup_skipped_records",
            "consumergroup,topic,partition",
            "Waiting offsets that a client's auto.offset.reset has jumped over, for an hour or until a reset.",
        ),
        Row(
            "logeion_consumergroup_beyond_end_offsets",
            "consumergroup,topic,partition",
            "How far the committed offset lies beyond the log's end.",
        ),
        *_list_reader_rows("logeion_consumergroup", "consumergroup"),
    ],
    "Queues": [
        Row("logeion_queue_waiting_records", "group,topic,partition", "Records that wait for a worker."),
        Row("logeion_queue_locked_records", "group,topic,partition", "Records that workers hold."),
        Row("logeion_queue_delayed_records", "group,topic,partition", "Records that wait for a retry."),
        Row("logeion_queue_archiving_records", "group,topic,partition", "Dead letters that are not written yet."),
        Row(
            "logeion_queue_dead_records_total",
            "group,topic,partition",
            "Records that were rejected or out of attempts.",
        ),
        Row("logeion_queue_deleted_records_total", "group,topic,partition", "Offsets that were deleted undone."),
        Row("logeion_queue_members", "group", "Workers of the queue."),
        Row("logeion_queue_lag_records", "group,topic,partition", "Records that wait or are locked."),
        Row("logeion_queue_lag_seconds", "group,topic,partition", "The age of the oldest of them, by its timestamp."),
        Row(
            "logeion_queue_standstill_attempts",
            "group,topic,partition",
            "Workers in a row that have finished no job, if more than one.",
        ),
        Row(
            "logeion_queue_dead_ratio",
            "group,topic,partition",
            "The share of the whole queue's recent jobs that were rejected or out of attempts, from five such jobs on.",
        ),
        Row(
            "logeion_queue_retired",
            "group,topic,partition",
            "1 if the queue has had no worker for so long that its findings have ended; otherwise left out.",
        ),
        *_list_reader_rows("logeion_queue", "group"),
    ],
    "Tiered storage": [
        Row("logeion_tiering_local_bytes", "topic,partition", "The size of the log on the leader's disk."),
        Row("logeion_tiering_remote_bytes", "topic,partition", "The size of the remote segments."),
        Row("logeion_tiering_lag_bytes", "topic,partition", "The size of the closed segments that await their upload."),
        Row("logeion_tiering_remote_end_offset", "topic,partition", "The offset after the last uploaded record."),
        Row("logeion_tiering_problems", "node", "The node's problems with the store, as `cluster health` lists them."),
        Row("logeion_tiering_pending_removals", "", "Formerly tiered topics whose objects are not removed yet."),
    ],
    "Mirrors": [
        Row("logeion_mirror_lag", "mirror,topic,partition", "Offsets that are not copied yet. Absent if unknown."),
        Row("logeion_mirror_end_offset", "mirror,topic,partition", "The offset after the last copied record."),
        Row(
            "logeion_mirror_partitions",
            "mirror,state",
            "Partitions that are copying, starting, retrying, paused or stopped; unknown if their node is silent.",
        ),
        Row(
            "logeion_mirror_problems",
            "mirror",
            "Failures apart from single partitions, such as a topic or a group's offsets that cannot be copied.",
        ),
    ],
}

METRICS: dict[str, Row] = {row.name: row for rows in (NODE_METRICS | CLUSTER_METRICS).values() for row in rows}
