"""Node's list of findings. ``listing`` joins the sources, and ``api`` serves the list."""
