"""An application for uWSGI that runs the code in `TEST_LOAD` as it loads, and the body of each request."""

import os

from polity_cli import Polity, PolityError

names = {"os": os, "Polity": Polity, "polity": Polity(), "role": os.environ["TEST_ROLE"]}
exec(os.environ["TEST_LOAD"], names)


def application(request, respond):
    own = dict(names)
    try:
        exec(request["wsgi.input"].read(int(request["CONTENT_LENGTH"])), own)
        answer = own.pop("answer", "done")
    except PolityError as error:
        answer = f"{error!r} {error.hint}"
    names.update(own)
    respond("200 OK", [])
    return [str(answer).encode()]
