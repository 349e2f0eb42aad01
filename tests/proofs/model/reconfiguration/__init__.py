"""Model checker of reconfiguration: S1 to S3 and S5 in every state that a change of voters can reach.

    cases      what is explored: old and new voters, operations and their epochs, coordinators
    past       what happened to forgotten roles before a case
    crowd      other roles, for which Serf's messages are too short
    voters     the states of a voter, and all that it may still become
    votes      what is chosen, and what may be chosen later
    proposers  operations and coordinators, moved by the shipped functions
    space      states, and the actions between them
    safety     S1 to S3 and S5
    lists      what a list of all roles shows of the role
    trace      the way to a violation, as a conversation
    unreduced  the same exploration without reductions, for comparison

**Only actions of proposers are steps.** What a voter does is independent of other voters, and nobody can tell
when it did it until a proposer hears an answer. So an action of a proposer names the voters that it heard.
Just before it, each of them takes whatever messages lead to its answer: any that were sent so far, in any
order. Other voters stay as they are; what they could have taken by then, they can take later as well. Each
run of the protocol is equal to one that is explored, up to the order of steps that do not concern each other.
What becomes true while nobody hears of it, such as a tenure that is chosen after its proposer died, is judged
in every state over all that voters may still become (`safety.py`). This covers loss, copies, delay and any
order; a proposer that dies takes no further action, a voter that crashes no further message.

**What is left out, and why that is sound.**

- *The first decision*, for the joint record, is made at the start if all coordinators want the same voters.
  Making it changes no role, and its message may be taken at any time, so making it later allows nothing more.
  Rival coordinators are cases of their own, without roles.
- *Two answers of one voter* to one attempt are heard only about a crowd. Other answers have the whole role,
  so one of the two alone has the same effect.
- *The last decision* has one possible value, and any joint quorum can make it, since nothing keeps a voter
  from entering the joint epoch. So it is made as soon as a coordinator proposes it. That does not hold where
  a horizon may go with it: its accept is explored, and with an old horizon its prepare too.
- *Pages and offers* of a record that is not chosen are only stored by voters: here, voters store all records.
- *Reads* decide nothing. A read at one instant is judged in every state; an operation that goes on after one
  does so at once. It may learn of a newer epoch as soon as the record is chosen, so it may act a little
  earlier than a real one, never later.
- *Each proposer has one ballot in each of its epochs.* A case is explored for each order of the ballots. That
  is a bound, and it is printed. A coordinator with several groups of roles has one round for all of them.
- *Voters are interchangeable* within three kinds: old only, new only, both. The rules only compare their ids.
  With an old horizon each old voter is a kind of its own, as the coordinator waits for those that listed.
"""

from tests.proofs.model.reconfiguration import cases as cases
