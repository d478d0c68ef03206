"""The warnings about this node itself: its certificates, its CPU and the limits that block its clients."""
