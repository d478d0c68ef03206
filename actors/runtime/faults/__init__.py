"""Fault injection, and the inspection of running actors."""
