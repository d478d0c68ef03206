"""The client of a schema registry with Confluent's REST API, and what producers and consumers keep of its answers."""
