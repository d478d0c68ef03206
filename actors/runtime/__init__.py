"""What every actor runs on.

Read ``shell.py`` first: it is the base class of all actors. An actor starts with a spec (``specs.py``), and reaches the
operating system through ``system.py``. It runs as a process (``actor_process.py``) or in a worker (``resident.py``).
"""
