"""A process as a whole: Thespian, the lane to the Supervisor, children, garbage collection and resource usage."""
