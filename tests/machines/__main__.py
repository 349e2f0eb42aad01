"""Follows the recipes for PostgreSQL and for a container on emulated machines, and causes faults there.

Prints a line for each event, and exits with 1 at the first that goes wrong. Needs root, two idle cores, what
`scripts/setup --all` installs, and the packages qemu-system-x86 and qemu-utils.
"""

from __future__ import annotations

import argparse
import contextlib
import shutil
import sys
import tempfile
from pathlib import Path

from polity_cli.devcluster.children import Children
from tests.machines import image
from tests.machines.events import EVENTS
from tests.machines.judges import Lookout
from tests.machines.site import Site
from tests.netns.namespace import ENV, obstacle
from tests.samples.machine import ROOT
from tests.samples.package import run

NAMES = {
    f"{recipe.__name__.lower()}/{event.__name__.replace('_', '-')}": (recipe, event)
    for recipe, events in EVENTS.items()
    for event in events
}


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.machines",
        description=__doc__,
        epilog="\n  ".join(["events:", *NAMES]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("events", nargs="*", metavar="EVENT", help="a name, or one half of it [all]")
    # Under emulation, PostgreSQL needs about 6 s to stop, and an engine 10 s to stop a container and to say
    # that it is gone. A node without a quorum kills after 0.2 of its lease, and is reset after 0.3.
    parser.add_argument("--lease", type=int, default=60, help="in seconds; half as much again for LVM [60]")
    parser.add_argument("--image", type=Path, default=ROOT / "build/machines", help="keeps the built image")
    given = parser.parse_args()
    chosen = set() if given.events else set(NAMES)
    for word in given.events:
        matches = {name for name in NAMES if word in (name, *name.split("/"))}
        if not matches:
            parser.error(f"there is no event {word}; --help lists the events")
        chosen |= matches
    for tool in ("qemu-system-x86_64", "qemu-img", "mmdebstrap", "psql", "e2fsck"):
        if shutil.which(tool, path=ENV["PATH"]) is None:
            sys.exit(f"not here: there is no `{tool}`")
    if reason := obstacle():
        sys.exit(f"not here: {reason}")

    image_folder = given.image.resolve()
    if not (image_folder / "system").exists():
        print(f"building the image in {image_folder}", flush=True)
        image_folder.mkdir(parents=True, exist_ok=True)
        image.build(image_folder)
    folder = Path(tempfile.mkdtemp(prefix="polity-machines-"))
    print(f"the logs are in {folder}, and stay there after a failure", flush=True)
    run("scripts/package", folder)
    with contextlib.closing(Children()) as children:
        site = Site(children, image_folder, folder)
        try:
            site.found(next(folder.glob("*.deb")))
            try_events(site, chosen, given.lease)
        except (AssertionError, OSError):
            for machine in site.machines:
                with contextlib.suppress(AssertionError, OSError):
                    machine.do("journalctl --lines=300")  # into the transcript
            raise
    shutil.rmtree(folder)
    return 0


def try_events(site: Site, chosen: set[str], lease_s: int) -> None:
    with contextlib.closing(Lookout(site)) as lookout:
        for recipe in EVENTS:
            events = {name: event for name, (of, event) in NAMES.items() if of is recipe and name in chosen}
            if not events:
                continue
            trial = recipe(site, lookout, lease_s)
            trial.set_up()
            for name, event in events.items():
                print(f"{name:34}", end="", flush=True)
                print("ok ", trial.judge(event), flush=True)
            print(f"{recipe.__name__}: {trial.finish()}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
