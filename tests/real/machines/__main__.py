"""Follows the recipes for PostgreSQL and for a container on emulated machines, and causes faults there.

Prints a line for each event, and exits with 1 at the first that goes wrong. Needs root, two idle cores, what
`scripts/setup --all` installs, and the packages qemu-system-x86, qemu-utils and tgt.
"""

import argparse
import contextlib
import shutil
import sys
import tempfile
from pathlib import Path

from polity_cli.devcluster.children import Children
from tests.real.hosts.machine import ROOT
from tests.real.machines import catalogue, console, image, package
from tests.real.machines.checkers import Lookout
from tests.real.machines.runner import Runner
from tests.real.machines.site import Site
from tests.real.netns.namespace import ENV, obstacle


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.real.machines",
        description=__doc__,
        epilog="\n  ".join(["events:", *catalogue.NAMES]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("events", nargs="*", metavar="EVENT", help="a name, or one half of it [all]")
    parser.add_argument("--part", type=int, choices=(1, 2), help="only the earlier or later of these events")
    # Under emulation, PostgreSQL needs about 6 s to stop, and an engine 10 s to stop a container and to say
    # that it is gone. A node without a quorum kills after 0.2 of its lease, and is reset after 0.3.
    parser.add_argument("--lease", type=int, default=60, help="in seconds; half as much again for LVM [60]")
    parser.add_argument("--image", type=Path, default=ROOT / "build/machines", help="keeps the built image")
    parser.add_argument(
        "--package", type=Path, help="a built package to put the checkout's code in [a new one]"
    )
    parser.add_argument("--keep", type=Path, metavar="SOCKET", help="take orders there, as console.py says")
    given = parser.parse_args()
    for word in given.events:
        if not catalogue.matching([word]):
            parser.error(f"there is no event {word}; --help lists the events")
    for tool in ("qemu-system-x86_64", "qemu-img", "mmdebstrap", "psql", "tgtd", "e2fsck"):
        if shutil.which(tool, path=ENV["PATH"]) is None:
            sys.exit(f"not here: there is no `{tool}`")
    if reason := obstacle():
        sys.exit(f"not here: {reason}")

    image_folder = given.image.resolve()
    if not image.is_current(image_folder):
        print(f"building the image in {image_folder}", flush=True)
        image_folder.mkdir(parents=True, exist_ok=True)
        image.build(image_folder)
    folder = Path(tempfile.mkdtemp(prefix="polity-machines-"))
    print(f"the logs are in {folder}, and stay there after a failure", flush=True)
    with contextlib.ExitStack() as stack:
        children = stack.enter_context(contextlib.closing(Children()))
        site = Site(children, image_folder, folder)
        lookout = stack.enter_context(contextlib.closing(Lookout(site)))
        runner = Runner(site, lookout, given.lease, given.package or package.build(folder))
        if given.keep:
            console.serve(given.keep, runner)
        else:
            try_events(runner, catalogue.part_of(given.events or list(catalogue.NAMES), given.part))
    shutil.rmtree(folder)
    return 0


def try_events(runner: Runner, words: list[str]) -> None:
    try:
        runner.bootstrap()
        runner.run(*words)
        runner.finish()
    except AssertionError, OSError:
        for machine in runner.site.machines:
            with contextlib.suppress(AssertionError, OSError):
                machine.do("journalctl --lines=300")  # into the transcript
        raise


if __name__ == "__main__":
    sys.exit(main())
