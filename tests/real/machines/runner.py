"""Runs events on a site, and sets up the trial that each of them needs."""

from pathlib import Path

from tests.real.machines import catalogue, package
from tests.real.machines.checkers import Lookout
from tests.real.machines.site import Site
from tests.real.machines.trial import MachineScenario


class Runner:
    def __init__(self, site: Site, lookout: Lookout, lease_s: int, built: Path) -> None:
        self.site = site
        self.lookout = lookout
        self.lease_s = lease_s
        self.trial: MachineScenario | None = None
        self._built = built

    def bootstrap(self) -> None:
        self.site.bootstrap(package.with_current_code(self._built, self.site.folder))

    def push(self) -> None:
        """Upgrades the machines to the code that the checkout has now."""
        current = package.with_current_code(self._built, self.site.folder)
        self.site.on_both(lambda machine: machine.install(current))

    def run(self, *words: str) -> None:
        for name in catalogue.matching(words):
            recipe, event = catalogue.NAMES[name]
            if self.trial is None or type(self.trial) is not recipe:
                self.finish()
                self.trial = recipe(self.site, self.lookout, self.lease_s)
                self.trial.set_up()
            print(f"{name:34}", end="", flush=True)
            print("ok ", self.trial.evaluate(event), flush=True)

    def finish(self) -> None:
        if self.trial is not None:
            print(f"{type(self.trial).__name__}: {self.trial.finish()}", flush=True)
            self.trial = None
