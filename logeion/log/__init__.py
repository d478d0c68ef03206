"""One partition's log on disk, in Kafka's format. Begin with ``log.Log``; each folder's docstring names its job."""
