"""`--fence disk` on DRBD: a model of the mark's rules, and the shipped code on a simulated mirror."""
