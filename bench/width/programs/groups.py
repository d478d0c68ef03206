"""A script that prints the lag of all groups. Unlike the command, it does not ask for their members."""

from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec


def print_lags(bootstrap: str) -> None:
    admin, latest = AdminClient({"bootstrap.servers": bootstrap}), OffsetSpec.latest()
    topics = admin.list_topics().topics.values()
    asked = {TopicPartition(topic.topic, number): latest for topic in topics for number in topic.partitions}
    ends = {(at.topic, at.partition): end.result().offset for at, end in admin.list_offsets(asked).items()}
    answers = {}
    # The library takes only one group in a call.
    for group in admin.list_consumer_groups().result().valid:
        answers |= admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group.group_id)])
    for group, answer in answers.items():
        print(group, sum(ends[at.topic, at.partition] - at.offset for at in answer.result().topic_partitions))
