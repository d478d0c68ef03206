"""What the measured processes run. A function imports its own libraries, so that no side pays for another's."""
