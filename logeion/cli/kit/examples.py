"""The examples at the end of ``--help``. A command shows the lines that begin with its name."""

from __future__ import annotations

import click

FIRST_STEPS = """
up  # a broker, in a terminal of its own
produce orders  # each line that you type is a record
consume orders  # read the records
console  # the address of the web console
shell  # a prompt, with completion
"""

EXAMPLES = r"""
up -n 3  # a cluster on this machine
up --data /tmp/try --fresh  # begin without old data
serve --config node.toml
serve --config node.toml --join  # a new host takes its share
mute add group 'price-cache-*'  # a pattern, for good
mute add node 3 --for 2h
mute ls
console
mute rm node 3
topic create orders -p 6 -r 3  # six partitions, three copies of each
topic create prices -c cleanup.policy=compact
topic create orders -p 6 --if-not-exists  # warns if the topic differs
topic create refunds invoices  # several topics
topic ls
topic describe orders  # leaders, replicas and offsets
topic config orders --set retention.ms=7d --set retention.bytes=10GB
topic grow orders 12
topic copy orders orders-2 --since 1h  # the last hour
topic copy orders orders --target-profile staging
topic producers orders  # who writes to it?
topic trim orders --before-time 2026-11-01  # delete older records
topic trim orders:0 --before-offset 500
topic delete 'test-*'  # all topics of this pattern
produce logs app.log  # a record for each line
produce orders orders.tsv -K '\t'  # the key ends at the first tab
produce orders -k ada -H source=shop  # with a key and a header
produce customers --tombstone ada  # delete a key of a compacted topic
produce copy --input json orders.json
produce orders orders.json --subject orders-value  # encode by a schema
consume orders --tail 10  # the newest ten
consume orders --since 1h --key ada
consume orders refunds --follow  # new records of two topics
consume orders -f '%k %v %o\n'  # key, value and offset
consume orders -g billing -n 100  # the next hundred of a group
export orders out  # a second run adds the new records
export orders out --type shop.events:Order  # columns from a class
export logs out --text --since 2026-11-01
cluster health --wait 60  # wait until all is well
cluster config --set log.retention.ms=86400000  # for all nodes
cluster config --node 2  # all settings of one node
cluster config --node 2 --loggers --set root=DEBUG
cluster reassign orders --to 2,3,4 --wait
cluster rebalance --dry-run  # show what would move
cluster drain 3 --throttle 50MB/s
cluster undrain 3
cluster decommission 3  # node 3 leaves for good
cluster replace 3 4  # node 4 takes over from node 3
cluster restart  # all nodes, one at a time
cluster upgrade --run 'ssh root@{host} sh upgrade.sh'
cluster elect  # the preferred replicas lead again
cluster voters --add 4
cluster features --set metadata.version=2
group lag -w  # watch how far each group is behind
group describe billing
group config billing --set consumer.session.timeout.ms=50000
group reset billing --to-time 2026-11-01T12:30
group delete-offsets billing -t orders
group letters billing  # which records were set aside, and why?
group redrive billing  # send them back
group redrive sums --from dead  # a processor's, from the topic that it names
queue ls  # workers and unfinished jobs
queue describe mail
queue config mail --set share.retry.delay.ms=1000
queue reset mail --to-earliest  # do all jobs again
queue letters mail  # why did jobs die?
queue redrive mail  # send the dead letters back
run --name billing -n 4 -- python billing.py
program ls
program ls billing  # the instances on all hosts
program restart billing  # one instance at a time
program pause billing
program resume billing
program scale billing 2  # on each host
transaction ls --open
transaction describe billing-1
transaction abort --hanging  # let blocked readers go on
schema ls
schema show orders-value --version 1
schema register orders-value order.avsc
schema check orders-value shop.events:Order  # exits with 10 if not compatible
schema diff orders-value  # the last two versions
schema diff orders-value shop.events:Order  # what the class would change
schema delete orders-value --version 1
mirror create old --from kafka-1:9092 --dry-run  # what would be copied
mirror create old --from kafka 'shop-*' _schemas  # by a profile
mirror ls
mirror describe old  # lag and errors
mirror alter old --throttle 50MB/s
mirror pause old
mirror resume old
mirror promote old  # after the source's clients have stopped
mirror delete old
backup create monday  # the whole cluster
backup create monday orders 'shop-*'  # some topics
backup verify monday
backup restore monday
backup restore monday orders=old-orders  # under another name
tiering list --url s3://history/logeion
tiering list orders --node-config node.toml  # the stored offsets of each partition
tiering restore orders --url s3://history/logeion
tiering restore orders=old-orders --url file:///mnt/history  # under another name
recover inspect --config node.toml  # prints this node's report
recover apply --config node.toml --lost 2 --lost 3 node-1.json
recover rejoin --config node.toml  # a lost node is back
shell -b localhost:9092
tree -w  # watch all actors
tree --problems  # only the actors with trouble
actor show partition/orders-0
actor log partition/orders-0 --follow
actor restart partition/orders-0
actor move partition/orders-0 2  # node 2 leads
actor move replica/orders-0@3 4  # from node 3 to node 4
trace partition/orders-0
chaos crash partition/orders-0  # crash a leader
chaos kill 2 --for 30s  # node 2 is gone for 30 seconds
chaos delay 2 --by 200ms
chaos partition 1  # cut node 1 off
chaos heal  # end all faults
user create ada  # asks for the password
acl allow ada write --topic orders
acl ls ada
quota set producer_byte_rate=1000000 --user ada
actors -o json
top
profile set prod bootstrap.servers=a.example:9092
profile set prod --from client.properties
profile set prod --ask sasl.password
profile use prod  # for all later commands
doctor  # this host and the cluster
doctor --host-only --config node.toml
compile  # then restart the node
debug bundle report.zip
config show --origin --config node.toml
log dump logeion-data/orders-0 --records
log verify logeion-data/orders-0
generate certs --node a.example --client admin
generate systemd 10.0.0.1 10.0.0.2 10.0.0.3
generate systemd --add 10.0.0.4  # one more host
generate systemd run --name billing -n 4 -- python billing.py
generate ansible 10.0.0.1 10.0.0.2 10.0.0.3
generate compose  # three nodes on this machine
generate kubernetes --image registry.example/logeion:1
completion bash  # in ~/.bashrc: eval "$(logeion completion bash)"
demo --kill node
"""


def format_examples(title: str, lines: list[str]) -> str:
    """A paragraph that click does not wrap, with the comments in one column."""
    parts = [line.partition("  # ") for line in lines]
    width = max((len(command) for command, _, comment in parts if comment), default=0)
    rows = [f"  logeion {command:{width}}{mark}{comment}".rstrip() for command, mark, comment in parts]
    return "\n".join(["\b", f"{title}:", *rows])


def add_help_examples(command: click.Command, path: str) -> None:
    """Gives the command and its subcommands their examples. A command with an epilog of its own keeps that."""
    lines = [line for line in EXAMPLES.splitlines() if f"{line} ".startswith(f"{path} ")]
    if lines and not command.epilog:
        command.epilog = format_examples("Examples", lines)
    if isinstance(command, click.Group):
        for name, subcommand in command.commands.items():
            add_help_examples(subcommand, f"{path} {name}")
