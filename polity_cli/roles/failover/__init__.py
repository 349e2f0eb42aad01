"""Implements automatic failover for elected roles whose holder has failed or left the cluster."""
