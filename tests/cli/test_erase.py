"""docs/recipes/erase.md runs as written, and takes the customer's data off the disks of all replicas."""

from pathlib import Path

import pytest
from confluent_kafka import Producer

import logeion
from tests.cli.test_guide import check_examples, examples
from tests.harness.cluster import running_cluster
from tests.harness.polling import until

PAGE = Path(__file__).parents[2] / "docs/recipes/erase.md"


def files_with(text, folder):
    found = []
    for path in folder.rglob("*"):
        try:
            if path.is_file() and path.name != "reserve.space" and text in path.read_bytes():
                found.append(path)
        except FileNotFoundError:
            return files_with(text, folder)  # it may have been renamed
    return found


@pytest.mark.release
@pytest.mark.timeout(600)
def test_the_recipe_leaves_no_byte_of_the_customer_in_any_segment_or_journal(tmp_path):
    steps = examples(PAGE.read_text(encoding="utf-8"))
    check = next(at for at, (command, _) in enumerate(steps) if "--key ada -o json" in command)
    nodes, work = tmp_path / "nodes", tmp_path / "work"
    work.mkdir()
    with running_cluster(nodes) as cluster, logeion.connect(cluster.bootstrap) as client:
        client.admin.create_topic("customers", partitions=3, configs={"cleanup.policy": "compact"})
        client.admin.create_topic("orders", partitions=3)
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
        rounds = 0

        def is_in_all_replicas_and_journals():
            nonlocal rounds
            rounds += 1
            for topic in ("customers", "orders"):
                for name in ("ada", "bob", "eve") if rounds == 1 else ("ada",):
                    producer.produce(topic, f"{name}@{topic}.example", key=name)
                    assert producer.flush(60) == 0
            return all(
                sum(path.suffix == suffix for path in files_with(text, nodes)) >= 3
                for text in (b"ada@customers", b"ada@orders")
                for suffix in (".log", ".journal")
            )

        until(is_in_all_replicas_and_journals, 60, "the customer in each segment and journal", pause_s=0.5)
        environment = {"LOGEION_BOOTSTRAP": cluster.bootstrap}
        check_examples(steps[:check] + steps[check + 2 :], work, environment)
        until(lambda: not files_with(b"ada@", nodes), 300, lambda: files_with(b"ada@", nodes), pause_s=2)
        check_examples(steps[check : check + 2], work, environment)
        for topic in ("customers", "orders-2"):
            with client.consume(topic, until="end") as records:
                assert sorted(record.key for record in records if record.value) == [b"bob", b"eve"]
        assert sum(path.suffix == ".log" for path in files_with(b"bob@customers", nodes)) == 3
