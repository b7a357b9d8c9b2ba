"""A simulated S3 service: one bucket in memory, with a delay per request and a log of all requests."""
