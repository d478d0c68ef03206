"""What a client may do, and how much of it: ACLs, quotas, and the APIs that change ACLs, quotas and users.

``rules.RULES`` says what each API checks. ``rights`` decides, and ``throttle`` holds back a client above its quota.
"""
