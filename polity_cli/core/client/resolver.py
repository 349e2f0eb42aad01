"""Maps a role name, in whatever form it was typed, to the stored role.

There are two steps. `name_of` chooses among the Unicode forms of a name (`consensus/names.py`), and applies
to every operation. `meant` is for names typed by users. A stored name may also have invisible
characters, for example when pasted from a web page. Typing only the visible characters finds such a role,
unless a role with exactly the typed name is in use. Elections never use this second step (see
`role_names.py`).
"""

from collections.abc import Callable, Iterable, Mapping

from polity_cli.core.consensus.names import composed, forms_of, invisible_in, look_alikes
from polity_cli.core.consensus.tenure import Tenure, check_role
from polity_cli.errors import BadInput
from polity_cli.system.shell import shell_word


class Resolver:
    """Resolves role names using one source: the voters, a ledger or a list. Its errors propagate.

    Args:
        stored: Returns the names to choose from. It may leave out all but the irregular ones.
        tenure_of: Returns the tenure of the role that has exactly the given name.
    """

    def __init__(self, stored: Callable[[], Iterable[str]], tenure_of: Callable[[str], Tenure]) -> None:
        self._stored = stored
        self._tenure_of = tenure_of

    def name_of(self, role: str) -> str:
        """Return the name that the source has for a role: `role`, or another form of the same name."""
        return current_form(role, self.held_forms(role))

    def held_forms(self, role: str) -> dict[str, Tenure]:
        """Return the forms of a name that nodes have held, the form for elections first.

        Returns no forms if there is nothing to choose, and for an ASCII name does not even ask the source.
        Raises BadInput for an unusable name.
        """
        forms = [] if check_role(role).isascii() else forms_of(role, self._stored())
        if forms and composed(role) not in forms:  # it is regular, so the source may have left it out
            forms.insert(0, composed(role))
        if forms == [composed(role)] and invisible_in(role) is None:
            return {}
        # A name that was only asked for does not count: other voters may not know it.
        return {form: tenure for form in forms if (tenure := self._tenure_of(form)).term}

    def meant(self, name: str) -> tuple[str, Tenure]:
        """Return `name` (a result of `name_of`) and its tenure, or a look-alike's if `name` is unused."""
        tenure = self._tenure_of(name)
        other = self.look_alike(name) if tenure.is_unused else None
        return (name, tenure) if other is None else (other, self._tenure_of(other))

    def look_alike(self, role: str) -> str | None:
        """Return the role in use that looks like `role` but has another name. Raises BadInput for several."""
        if invisible_in(role) is not None:
            return None  # a name with such a character was copied from a list of the roles
        alike = [name for name in look_alikes(role, self._stored()) if not self._tenure_of(name).is_unused]
        if len(alike) > 1:
            raise BadInput(
                f"{len(alike)} roles look like {role}: {' and '.join(map(shell_word, alike))}",
                hint="their names contain invisible characters; copy the one you mean from this message",
            )
        return alike[0] if alike else None


def current_form(
    role: str, forms: Mapping[str, Tenure], *, holder: str | None = None, forgets: bool = False
) -> str:
    """Return the form among a role's `held_forms` that a command means. A new role gets the composed form.

    A command means the first form that is held, or with a `holder` the first form which that node holds.
    A command that `forgets` a role means the last vacant form.
    """
    if forgets:
        wanted = [form for form, t in reversed(list(forms.items())) if t.is_vacant and not t.is_forgotten]
    else:
        wanted = [form for form, t in forms.items() if not t.is_vacant and holder in (None, t.holder)]
    return next(iter((*wanted, *forms)), composed(role))
