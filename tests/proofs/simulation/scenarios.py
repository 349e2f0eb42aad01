"""Scripted schedules of elections, recalls and queries, each with a transcript on record in `transcripts/`.

`h1` to `h8` show holes in earlier drafts of the protocol. Under the shipped rules they end well. With the
rule that closes the hole taken out (`tests/proofs/planted_bugs/`), the judge refuses them.
"""

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import OperationPhase, Verdict
from tests.proofs.simulation.scripted import Scenario, Script, scenario


@scenario("3")
def uncontended_win(script: Script) -> None:
    """All three vote in the fast round: one round trip."""
    e = script.elect(0)
    script.reach(e, 0, 1, 2)
    script.expect(e, Verdict.WON, 1)


@scenario("3")
def one_voter_is_down(script: Script) -> None:
    """Two votes of three do not decide a fast round, but they are promises too: a second round trip does."""
    e = script.elect(0)
    script.reach(e, 0, 1)
    script.wake(e)
    script.reach(e, 0, 1)
    script.expect(e, Verdict.WON, 1)


@scenario("3")
def lost_by_no(script: Script) -> None:
    """Voters that know of a holder answer NO, and write nothing."""
    late = script.elect(1)
    early = script.elect(0)
    script.reach(early, 0, 1, 2)
    script.announce(early, 0, 1, 2)
    script.reach(late, 0, 1)
    script.expect(late, Verdict.LOST, 1)


@scenario("5")
def five_at_once(script: Script) -> None:
    """No candidate has four votes. Each that has three promises completes or replaces the tenure it finds."""
    everyone = [script.elect(home) for home in range(5)]
    for turn in range(5):
        for voter in range(5):
            script.reach(everyone[(voter + turn) % 5], voter)
    for e in reversed(everyone):
        script.finish(e, 0, 1, 2, 3, 4)
    script.evaluate()
    verdicts = [e.outcome.verdict for e in everyone if e.outcome is not None]
    assert verdicts.count(Verdict.WON) == 1
    assert verdicts.count(Verdict.LOST) == 4


@scenario("3")
def recall(script: Script) -> None:
    """A recall empties the role, the next one finds it empty, and the next election gets a higher term."""
    script.finish(script.elect(0), 0, 1, 2)
    script.expect(script.finish(script.recall(1), 0, 1, 2), Verdict.RECALLED, 2)
    script.expect(script.finish(script.recall(2), 0, 1, 2), Verdict.VACANT, 2)
    script.expect(script.finish(script.elect(2), 0, 1, 2), Verdict.WON, 3)


@scenario("3")
def guarded_recall(script: Script) -> None:
    """A recall that names another holder or another term changes nothing, and reports that."""
    script.finish(script.elect(0), 0, 1, 2)
    script.expect(script.finish(script.recall(1, holder="n2"), 0, 1, 2), Verdict.GUARD, 1)
    script.expect(script.finish(script.recall(3, term=3), 0, 1, 2), Verdict.GUARD, 1)
    script.expect(script.finish(script.recall(1, holder="n0", term=1), 0, 1, 2), Verdict.RECALLED, 2)


@scenario("4")
def split_vote_recovered(script: Script) -> None:
    """Both candidates have two votes of the three they need; the one that all promise sees that."""
    first, second = script.elect(0), script.elect(1)
    script.reach(first, 0, 1)
    script.reach(second, 2, 3)
    script.reach(second, 0, 1)
    script.reach(second, 0, 1, 2)
    script.expect(second, Verdict.WON, 1)
    script.expect(script.finish(first, 0, 1, 2, 3), Verdict.LOST, 1)


@scenario("3")
def candidate_dies_and_is_completed_by_another(script: Script) -> None:
    """The dead candidate has two votes and one voter is silent: it may have won, so it is completed."""
    dead = script.elect(0)
    script.reach(dead, 0, 1, back=False)
    dead.stop()
    other = script.elect(2)
    script.reach(other, 0, 1)
    script.wake(other)
    script.reach(other, 0, 1)
    script.expect(other, Verdict.LOST, 1)
    script.expect(script.finish(script.query(2), 1, 2), Verdict.ANSWER, 1)


@scenario("5")
def a_read_does_not_settle_a_candidacy_in_doubt(script: Script) -> None:
    """Voters that missed the election answer truly that the role is vacant; others know of it."""
    e = script.elect(0)
    script.reach(e, 0, 1, back=False)
    script.give_up(e)
    script.expect(e, Verdict.UNKNOWN)
    script.expect(script.finish(script.query(4), 2, 3, 4), Verdict.ANSWER, 0)
    script.expect(script.finish(script.query(4), 0, 1, 4), Verdict.ANSWER, 1)


@scenario("5")
def a_second_candidacy_settles_the_one_in_doubt(script: Script) -> None:
    """Once the second election has won, the first one is never completed, though two votes are left of it."""
    e = script.elect(0)
    script.reach(e, 0, 1, back=False)
    script.give_up(e)
    script.expect(e, Verdict.UNKNOWN)
    script.expect(script.finish(script.elect(0), 2, 3, 4), Verdict.WON, 1)
    script.expect(script.finish(script.recall(4), 2, 3, 4), Verdict.RECALLED, 2)
    script.expect(script.finish(script.query(1), 0, 1, 2), Verdict.ANSWER, 2)


@scenario("3")
def no_quorum_has_no_consequences(script: Script) -> None:
    """Promises alone decide nothing: an operation that only prepared knows that it has no effect."""
    e = script.elect(3)
    script.reach(e, 0)
    script.give_up(e)
    script.expect(e, Verdict.NO_QUORUM)
    script.expect(script.finish(script.query(0), 0, 1, 2), Verdict.ANSWER, 0)


@scenario("3")
def outdated_candidate_learns_whose_its_term_was(script: Script) -> None:
    """The candidate's voter missed two terms: its first stand fails, then it learns the term and wins."""
    script.finish(script.elect(0), 0, 1)
    script.finish(script.recall(0), 0, 1)
    e = script.elect(2)
    script.reach(e, 0, 1)
    script.expect(script.finish(e, 0, 1, 2), Verdict.WON, 3)
    script.announce(e, 2)
    script.expect(script.finish(script.elect(2), 0, 1, 2), Verdict.HELD, 3)


@scenario("3")
def outdated_candidate_with_a_clock_knows(script: Script) -> None:
    """The candidate missed two terms, but its round grows with the time of day: voters promise its ballot."""
    script.finish(script.elect(0), 0, 1)
    script.finish(script.recall(0), 0, 1)
    e = script.elect(2, floor=100)
    script.expect(script.finish(e, 0, 1), Verdict.WON, 3)
    script.announce(e, 0, 1)
    late = script.elect(3, local=m.Register(), floor=200)
    script.expect(script.finish(late, 0, 1), Verdict.LOST, 3)


@scenario("3")
def h1_a_late_copy_of_the_base_does_not_undo_a_vote(script: Script) -> None:
    """The second stand brings the same base to voters that have voted on it, and changes nothing there."""
    r = script.recall(3)
    script.reach(r, 0, 1)
    script.reach(r, 0, back=False)
    first = script.elect(0)
    second = script.elect(1, local=script.register(0))
    for voter in range(3):
        script.reach(first, voter, back=False)
        script.reach(second, voter, back=False)
    script.wake(first)
    script.reach(first, 0, 1, 2)
    script.expect(first, Verdict.WON, 1)
    script.expect(script.finish(second, 0, 1, 2), Verdict.LOST, 1)


@scenario("3")
def h2_a_no_may_name_oneself(script: Script) -> None:
    """A query announced that the candidate won, so voters answer it with a NO that has its own claim."""
    e = script.elect(0)
    script.reach(e, 0, 1, 2, back=False)
    q = script.finish(script.query(1), 0, 1, 2)
    script.announce(q, 0, 1)
    script.wake(e)
    script.reach(e, 0, 1)
    script.expect(e, Verdict.WON, 1)


@scenario("3")
def h3_a_no_from_above_proves_nothing(script: Script) -> None:
    """Voters know a newer holder, but there was time for another term between that one and this candidate."""
    overtaken = script.elect(0)
    script.reach(overtaken, 0, 1, back=False)
    script.expect(script.finish(script.recall(1), 0, 1), Verdict.RECALLED, 2)
    e = script.finish(script.elect(0), 0, 1)
    script.announce(e, 0, 1)
    script.wake(overtaken)
    script.reach(overtaken, 0, 1)
    script.expect(script.finish(overtaken, 0, 1), Verdict.UNKNOWN, 3)


@scenario("3")
def h3_a_vote_promises_the_ballot_too(script: Script) -> None:
    """A recall with a lower ballot than the candidate's comes after the votes, so the voters refuse it."""
    r = script.recall(3)
    first = script.elect(0)
    script.reach(first, 0, 1, back=False)
    script.reach(r, 0, 1)
    script.reach(r, 0, 1)
    second = script.finish(script.elect(1), 0, 1, 2)
    script.announce(second, 0, 1)
    script.wake(first)
    script.reach(first, 0, 1)
    script.expect(script.finish(first, 0, 1, 2), Verdict.WON, 1)


@scenario("5")
def h4_one_no_proves_nothing(script: Script) -> None:
    """Only n2 missed the recall, and answers NO: the term it names ended before this election began."""
    holder = script.finish(script.elect(0), 0, 1, 2)
    script.announce(holder, 2)
    script.expect(script.finish(script.recall(0), 0, 1, 3), Verdict.RECALLED, 2)
    e = script.elect(4)
    script.reach(e, 2, 0, 1, 3)
    script.expect(script.finish(e, 0, 1, 2, 3), Verdict.WON, 3)


@scenario("3")
def h5_the_local_ledger_is_only_a_hint(script: Script) -> None:
    """n2's ledger says that n0 holds the role; n2 asks the voters before it reports that."""
    holder = script.finish(script.elect(0), 0, 1, 2)
    script.announce(holder, 2)
    script.finish(script.recall(0), 0, 1)
    script.expect(script.finish(script.elect(2), 2, 0), Verdict.WON, 3)


@scenario("3")
def h6_an_election_takes_effect_once(script: Script) -> None:
    """A recall ended what the first attempt may have won; a second attempt would undo the recall."""
    e = script.elect(0)
    script.reach(e, 0, 1, back=False)
    script.expect(script.finish(script.recall(1), 0, 1), Verdict.RECALLED, 2)
    script.wake(e)
    script.reach(e, 0, 1)
    script.expect(script.finish(e, 0, 1, 2), Verdict.UNKNOWN, 2)
    script.expect(script.finish(script.query(2), 0, 2), Verdict.ANSWER, 2)


@scenario("3")
def h6_a_recall_knows_its_own_vacancy(script: Script) -> None:
    """The recall is outbid once, and then finds its own vacancy: the outcome is recalled, not vacant."""
    script.finish(script.elect(0), 0, 1, 2)
    r = script.recall(1)
    script.reach(r, 0, 1)
    script.reach(r, 0, back=False)
    q = script.query(2)
    script.reach(q, 0, 1)
    script.wake(q)
    script.reach(q, 1, back=False)
    script.reach(r, 1)
    script.wake_until_it_yields(r)
    script.expect(script.finish(r, 0, 1), Verdict.RECALLED, 2)


@scenario("3")
def h7_a_mixture_of_answers_is_no_dead_end(script: Script) -> None:
    """One voter promises, one answers NO, one is down: no quorum of either, so the candidate reads again."""
    holder = script.finish(script.elect(2), 1, 2)
    script.announce(holder, 2)
    r = script.recall(3)
    script.reach(r, 0, back=False)
    r.stop()
    e = script.elect(0)
    script.reach(e, 0, 2)
    script.wake_until_it_yields(e)
    script.expect(script.finish(e, 0, 2), Verdict.LOST, 1)


@scenario("3")
def h8_nothing_is_reported_before_a_quorum_accepted_it(script: Script) -> None:
    """n2 sees that n0 may have won; before a quorum accepts that, a recall sees that n0 has not."""
    dead = script.elect(0)
    script.reach(dead, 0, 1, back=False)
    dead.stop()
    e = script.elect(2)
    script.reach(e, 0, 1)
    script.wake(e)
    script.expect(script.finish(script.recall(3), 1, 2), Verdict.VACANT, 0)
    script.reach(e, 1)
    script.wake_until_it_yields(e)
    script.expect(script.finish(e, 1, 2), Verdict.WON, 1)


@scenario("3")
def a_read_reports_nothing_while_a_higher_term_is_pending(script: Script) -> None:
    """Term 1 is settled, but this election may still win term 3, so it must not report that it lost."""
    script.finish(script.elect(1), 1, 2)
    r = script.recall(1)
    script.reach(r, 0, 1)
    script.reach(r, 0, back=False)
    r.stop()
    e = script.elect(0)
    stand = len(e.sent) - 1
    script.reach(e, 0)
    script.wake_until_it_yields(e)
    script.wake(e)
    assert e.state.phase is OperationPhase.READ
    script.reach(e, 1, 2)
    script.reach(e, 1, 2, nth=stand, back=False)
    script.finish(e, 1, 2)
    script.expect(script.finish(script.query(1), 1, 2), Verdict.ANSWER, 3)
    script.expect(e, Verdict.WON, 3)


@scenario("3")
def what_is_accepted_outweighs_what_is_confirmed(script: Script) -> None:
    """n0 and n1 know term 1 as confirmed, but have accepted its end since, so neither answers NO."""
    holder = script.finish(script.elect(0), 0, 1)
    script.announce(holder, 0, 1)
    script.finish(script.recall(0), 0, 1)
    e = script.elect(2)
    script.reach(e, 0, 1)
    script.expect(script.finish(e, 0, 1), Verdict.WON, 3)


@scenario("3")
def replies_to_others_do_not_count(script: Script) -> None:
    """Answers to an older query, from when the role was vacant, go astray and reach this one."""
    first = script.query(0)
    stray = [script.answer(first, voter) for voter in (0, 1)]
    first.stop()
    script.finish(script.elect(0), 0, 1, 2)
    q = script.query(1)
    for answer in stray:
        script.deliver(answer._replace(caller=q))
    script.expect(script.finish(q, 0, 1, 2), Verdict.ANSWER, 1)


@scenario("5")
def a_classic_acceptance_is_no_vote(script: Script) -> None:
    """Four voters hold the candidate's tenure, but two of them at a rival's ballot: nothing is decided."""
    e = script.elect(0)
    script.reach(e, 0, 1)
    rival = script.elect(4)
    script.reach(rival, 0, 1, 2)
    script.wake(rival)
    script.reach(rival, 2, 3, back=False)
    script.reach(e, 2, 3)
    script.evaluate()
    script.expect(script.finish(e, 0, 1, 2, 3), Verdict.WON, 1)


@scenario("5")
def an_isolated_candidate_decides_nothing(script: Script) -> None:
    """A candidate is cut off after two votes: it has not won, and its votes are not forgotten."""
    e = script.elect(0)
    script.reach(e, 0, 1)
    script.wake_until_it_yields(e)
    other = script.finish(script.elect(2), 2, 3, 4)
    script.expect(other, Verdict.WON, 1)
    script.reach(e, 0, nth=0)
    script.give_up(e)
    script.expect(e, Verdict.UNKNOWN)
    script.expect(script.finish(script.query(0), 0, 1, 2, 3, 4), Verdict.ANSWER, 1)


@scenario("5")
def a_query_is_not_answered_by_a_minority(script: Script) -> None:
    """Two of five voters know the holder as confirmed, but it may have changed since."""
    holder = script.finish(script.elect(0), 0, 1, 2, 3, 4)
    script.announce(holder, 0, 1)
    q = script.query(0)
    script.reach(q, 0, 1)
    script.give_up(q)
    script.expect(q, Verdict.NO_QUORUM)


@scenario("5")
def a_query_after_a_recall_does_not_name_the_old_holder(script: Script) -> None:
    """The query reaches first the two voters that missed the recall."""
    holder = script.finish(script.elect(0), 0, 1, 2, 3, 4)
    script.announce(holder, 0, 1, 2, 3, 4)
    script.expect(script.finish(script.recall(2), 2, 3, 4), Verdict.RECALLED, 2)
    q = script.query(0)
    script.reach(q, 0, 1, 2)
    script.expect(script.finish(q, 0, 1, 2, 3), Verdict.ANSWER, 2)


SCENARIOS = {name: it for name, it in dict(vars()).items() if isinstance(it, Scenario)}
