"""What Node does for the console and for Prometheus. Only ``chronicle`` works while no HTTP client asks."""
