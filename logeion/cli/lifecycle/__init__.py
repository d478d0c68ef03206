"""The life of a cluster: nodes join, leave, restart and upgrade. See docs/operate/lifecycle.md."""
