"""Sets up a machine as a node for `polity init` and `polity join`, and exports its services and jobs."""
