"""Serves the read-only HTTP interface of `polity agent`: load balancer checks, a status page and metrics."""
