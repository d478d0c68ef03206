"""The file ``generation`` of a data directory: the last recovery of the cluster in which this node took part."""

from __future__ import annotations

from pathlib import Path

from logeion.log.disk.files import Files

from .claim import StartError, unusable_directory_error
from .own_files import META

NAME = "generation"


def read_generation(directory: Path) -> int:
    """0 without the file. Raises ``StartError``."""
    try:
        return int(Files().read_file(str(directory / NAME), 64))
    except FileNotFoundError:
        return 0
    except OSError as error:
        raise unusable_directory_error(directory, error) from error
    except ValueError as error:
        raise StartError(
            f"{directory / NAME} is damaged", "write into it the cluster.generation with which the node last ran"
        ) from error


def write_generation(directory: Path, generation: int) -> None:
    """Write the file durably, after all earlier renames in the directory. Raises ``StartError``."""
    files = Files()
    try:
        files.sync_dir(str(directory))
        files.replace_file(str(directory / NAME), b"%d\n" % generation, durable=True)
        files.sync_dir(str(directory))
    except OSError as error:
        raise unusable_directory_error(directory, error) from error


def check_or_init_generation(directory: Path, wanted: int) -> None:
    """Give a new data directory this generation. Raises ``StartError`` for data of another generation."""
    found = read_generation(directory)
    if found == wanted:
        return
    if (directory / META).exists():
        hint = "a survivor needs `logeion recover apply`; a lost node that is back needs `logeion recover rejoin`"
        raise StartError(
            f"{directory} has data of generation {found}, but cluster.generation is {wanted}",
            hint if found < wanted else f"set cluster.generation = {found}",
        )
    write_generation(directory, wanted)
