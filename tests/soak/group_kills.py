"""kill -9 of a group's Coordinator under load, again and again, judged by the checker.

`python -m tests.soak.group_kills --kills 100` starts a broker of its own and prints what was seen;
`--protocol consumer` has members of the new protocol, and with `--churn` members come, leave and die meanwhile.
"""

from __future__ import annotations

import argparse
import sys

from tests.harness.group_kills import group_broker, run
from tests.harness.soak import run_folder


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--protocol", choices=["classic", "consumer"], default="classic")
    parser.add_argument("--churn", action="store_true")
    wanted = parser.parse_args()
    with run_folder() as folder, group_broker(folder) as broker:
        outcome = run(broker, folder, **vars(wanted))
        print(outcome._replace(verdicts=outcome.verdicts[:5]))
        if outcome.verdicts:
            sys.exit(1)


if __name__ == "__main__":
    main()
