"""The read-only HTTP interface of `polity agent`: checks for load balancers, a status page and metrics."""
