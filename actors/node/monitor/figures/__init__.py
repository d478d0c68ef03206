"""What a node gathers for the console and for Prometheus."""
