"""Bugs in the rules of the bootstrap. `model/bootstraps/cases.py` has the case that finds each."""

from polity_cli.core.consensus import acceptor, bootstrap


def _keep_records(patch, keep):
    def possibly_chosen(replies, records, shipped=bootstrap.possibly_chosen):
        return keep(shipped(replies, records), replies)

    patch.setattr(bootstrap, "possibly_chosen", possibly_chosen)


def only_the_earlier_voters_finish(patch):
    def propose(state, record, *rest, shipped=bootstrap._propose):
        return shipped(state._replace(nodes=tuple(e.node for e in record.voters)), record, *rest)

    patch.setattr(bootstrap, "_propose", propose)


def a_second_record_with_absent_voters_is_ignored(patch):
    _keep_records(patch, lambda found, _: [it for it in found if not it.missing] or found)


def the_first_of_two_records_is_finished(patch):
    _keep_records(patch, lambda found, _: found[:1])


def a_record_is_finished_without_its_absent_voters(patch):
    _keep_records(patch, lambda found, _: [it._replace(missing=()) for it in found])


def an_absent_voter_rules_a_record_out(patch):
    _keep_records(patch, lambda found, _: [it for it in found if not it.missing])


def a_new_node_rules_a_record_out(patch):
    _keep_records(patch, lambda found, replies: [it for it in found if len(it.accepted_by) == len(replies)])


def finishing_needs_the_same_nodes(patch):
    def keep(found, replies):
        return [it if len(it.record.voters) == len(replies) else it._replace(missing=("n9",)) for it in found]

    _keep_records(patch, keep)


def a_majority_is_enough(patch):
    def waiting_for(state):
        return () if 2 * len(state.done_by) > len(state.nodes) else state.nodes

    patch.setattr(bootstrap.Bootstrap, "waiting_for", property(waiting_for))


def a_node_enters_a_later_list_of_any_cluster(patch):
    def may_enter(identity, bootstrapping, record, shipped=acceptor.may_enter):
        return record.epoch > 1 or shipped(identity, bootstrapping, record)

    patch.setattr(acceptor, "may_enter", may_enter)


def a_trimmed_node_stays_outside(patch):
    def may_enter(identity, bootstrapping, record, shipped=acceptor.may_enter):
        return shipped(
            identity, bootstrapping._replace(tenure=bootstrapping.tenure._replace(claim=b"")), record
        )

    patch.setattr(acceptor, "may_enter", may_enter)
