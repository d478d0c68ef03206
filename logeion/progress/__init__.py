"""The judgement of readers: groups, queues, and consumers that assign partitions to themselves. Pure.

``reader`` turns samples of ``facts`` into a history. ``verdict`` joins it with the newest offsets, and ``findings`` and
``figures`` say the result in sentences and in metrics. See docs/design/groups.md#progress.
"""
