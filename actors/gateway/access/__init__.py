"""The rules that stand before the handlers under an authorizer, and the APIs that change ACLs, quotas and users.

``dispatch`` says which rule each API has. ``runtime.cluster.permissions`` decides.
"""
