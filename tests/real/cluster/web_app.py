"""The samples for gunicorn and FastAPI with a job and a page that show what happens. No test imports this.

This is gunicorn's configuration and its application, and it makes uvicorn's application.
"""

import fcntl
import os
import time
from pathlib import Path

FOLDER = Path(os.environ["TEST_FOLDER"])
SAMPLES = Path(os.environ["TEST_SAMPLES"])


def job(term):
    """Lasts until the test lets the jobs of this term end, or those of all terms."""
    with open(FOLDER / "jobs", "a", buffering=1) as jobs:
        try:
            fcntl.flock(jobs, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            jobs.write("overlap\n")
        jobs.write(f"job {term} {os.getpid()} {os.environ['TEST_NODE']}\n")
        time.sleep(0.2)
        while not ((FOLDER / f"end{term}").exists() or (FOLDER / "end").exists()):
            time.sleep(0.02)


def page():
    """Keeps even an asynchronous worker from accepting for a moment, so that requests reach the others."""
    until_s = time.monotonic() + 0.005
    while time.monotonic() < until_s:
        pass
    return os.getpid()


def wsgi(environ, start_response):
    start_response("200 OK", [])
    return [str(page()).encode()]


def asgi():
    import fastapi_app as sample

    schedule = sample.schedule

    async def schedule_in_thread(held):
        sample.run_due_jobs = lambda term: held.to_thread(job, term)
        await schedule(held)

    sample.schedule = schedule_in_thread

    @sample.app.get("/")
    async def index():
        return page()

    return sample.app


if __name__ == "__config__":
    exec((SAMPLES / "gunicorn.conf.py").read_text())
    run_due_jobs = job
