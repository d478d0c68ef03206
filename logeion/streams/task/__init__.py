"""The parts of one task, which ``machine`` puts together: inputs, repartitioning, changelogs and checkpoint."""
