"""Implements the consensus protocol as pure functions, without a clock, randomness or I/O.

Each role is a replicated register that uses Fast CASPaxos. Start with `acceptor.py` and `proposer.py`.
Besides the usual Paxos terms, the code uses these names:

- `Tenure`: the value of a register, which is a term and its holder. A tenure without a holder is a vacancy.
- `claim`: the random ID of the operation that created a tenure.
- `Stand`: the message with which a candidate requests votes in a fast round.
- `record`: one version of the voter list (`VoterList`). Its version number is the epoch.
- `VoterSet`: one set of voters in that record. During a membership change, the record has two.
- `polity`: the field with the cluster's random ID, which is chosen at bootstrap.
"""
