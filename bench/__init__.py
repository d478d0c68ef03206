"""End-to-end measurements: the published tables, and the promised limits."""

import os
import sys

# Only `python -m bench…` imports this package while the first argument is still "-m". A load is no benchmark.
if sys.argv[:1] == ["-m"] and "bench.loads." not in sys.orig_argv[-len(sys.argv)]:
    from bench.harness.sigterm import clean_up_at_sigterm

    clean_up_at_sigterm()
    # An installed Logeion has bytecode. Without it, each measured start would compile the source.
    if os.environ.pop("PYTHONDONTWRITEBYTECODE", ""):
        sys.dont_write_bytecode = False
