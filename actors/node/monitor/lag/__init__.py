"""The offsets of logs, groups and queues in the whole cluster, and the verdicts on their readers."""
