"""``logeion run``: a tree of actors around the instances of a user's program. To the cluster it is a client.

command ─ Supervisor ─┬─ Agent      decides, reports, takes orders, clears up after a death
                      └─ Keeper n   the parent of one instance, and of all that the instance starts
"""
