"""Writes the tables and the plot of the documents from bench/results: `make figures`. It measures nothing."""

from __future__ import annotations

import argparse

from bench.figures import pages, plot
from bench.harness import results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--trials", action="store_true", help="only print the tables of build/trials")
    options = parser.parse_args()
    if options.trials:
        found = results.read(results.TRIALS)
        print(*(f"{name}\n\n{pages.block(name, found)}" for name in pages.TABLES), sep="\n\n")
        return
    found = results.read(results.PUBLISHED)
    for page in pages.PAGES:
        page.write_text(pages.filled(page.read_text(), found))
    plot.draw(found, plot.FILE)


if __name__ == "__main__":
    main()
