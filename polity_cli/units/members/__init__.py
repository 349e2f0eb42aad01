"""The addresses, mounts and services of a tie: how they are observed, started, stopped and proved gone."""
