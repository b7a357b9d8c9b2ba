"""Generates the past of a backup schedule in the simulated bucket, and lets a real cluster continue it."""
