"""Tests on whole hosts.

`machine` provides hosts in namespaces, each with its own systemd, network, /etc and /var.
"""
