"""Model checker of operations in one voter list: S1 to S3, S6 and L1 in every state that they can reach.

cases        what is explored: operations, voters, and what happened before
transitions  one step of a voter or an operation, computed by the shipped functions
reactions    all that an operation can do next, whichever answers it hears first
voters       the states that a voter can have
outcomes     how operations may end: judged in each state, without steps of its own
pruning      votes and operations that can decide nothing any more
space        states, and the steps between them
safety       S1 to S3 and S6
reads        whatever a read may hear, and what it then takes for settled
liveness     L1 from every ledger reached
trace        the way to a violation, as a conversation
"""

from tests.proofs.model.operations import cases as cases
