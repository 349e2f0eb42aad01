"""Small bugs in shipped code, each of which a model checker, random schedules or a script must find.

A checker that passes a broken protocol proves nothing. `harmless` changes look like bugs and break no
promise: a checker that objects to one of them is wrong.

To add a bug, write a function that patches the shipped code, and name the checks that find it:

    @bug(ModelCheck(TWO_ELECTIONS, "S3"), RandomSchedules("3"))
    def fast_quorum_is_the_classic_one(patch: Patch) -> None:
        patch.setattr(voter list, "fast_quorum", lambda n, q: q)

The test suite runs the scripts and the first check of every bug, `scripts/prove` every check. With
`pytest -s` a test prints how the bug shows itself.
"""
