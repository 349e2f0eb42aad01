"""The entry point for container images."""
