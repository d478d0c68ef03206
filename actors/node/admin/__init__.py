"""What the console does and shows by Kafka's own requests. A Gateway decides each, as it does for any client."""
