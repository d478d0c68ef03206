"""The event loop that the actors of a process share: their callbacks, timers, threads and long work."""
