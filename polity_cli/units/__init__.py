"""Holds the one module that stored unit files name. Managed services are in `services/units/`."""
