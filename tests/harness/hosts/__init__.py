"""The parts of test hosts that benchmarks use too."""
