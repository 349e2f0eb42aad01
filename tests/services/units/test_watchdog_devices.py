"""Which device the fence takes. No test here opens one: `tests/real/machines` does."""

from types import SimpleNamespace

import pytest

from polity_cli.errors import Unfit
from polity_cli.services.units import watchdog_owner
from polity_cli.services.units.fences import softdog, watchdog, watchdog_devices
from polity_cli.services.units.setup import fence_check
from polity_cli.system.stop import Stop


@pytest.fixture
def machine(tmp_path, monkeypatch):
    def open_device(candidate):
        if candidate.obstacle:
            raise OSError(0, candidate.obstacle)
        return SimpleNamespace(candidate=candidate)

    def write(folder, **files):
        (tmp_path / folder).mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            (tmp_path / folder / name).write_text(f"{text}\n")

    monkeypatch.setattr(watchdog_devices, "SYS", str(tmp_path))
    monkeypatch.setattr(watchdog_devices, "Device", open_device)
    monkeypatch.setattr(watchdog_devices, "is_virtual", lambda: True)
    monkeypatch.setattr(watchdog_owner, "_LAST_DEVICE", str(tmp_path / "last"))
    monkeypatch.setenv("POLITY_CONFIG", str(tmp_path / "config"))
    write(".", config="")
    return write


def chosen():
    chooser = watchdog_owner.WatchdogSelector()
    chooser.look()
    return chooser.open().candidate.identity


def test_the_chipset_watchdog_of_a_vm_comes_last_unless_chosen_explicitly(machine, monkeypatch):
    monkeypatch.setattr(watchdog, "_ask", lambda: watchdog._OwnerAnswer(True, 3, ""))
    machine("class/watchdog/watchdog0", identity="iTCO_wdt", nowayout=0)
    assert chosen() == "iTCO_wdt", "an existing tie keeps running"
    assert "softdog" in next(watchdog.problems()).hint
    with pytest.raises(Unfit, match="may not work as a fence"):
        watchdog.check_trusted()

    machine("class/watchdog/watchdog1", identity="i6300ESB timer", nowayout=0)
    assert watchdog_owner.WatchdogSelector().open().candidate.identity == "iTCO_wdt", "it may still be armed"
    assert chosen() == "i6300ESB timer"
    assert "polity service reload" in next(watchdog.problems()).hint
    watchdog.check_trusted()

    machine(".", config='watchdog_device = "iTCO_wdt"')
    assert (chosen(), list(watchdog.problems())) == ("iTCO_wdt", [])
    machine(".", config='watchdog_device = "/dev/typo"')
    with pytest.raises(OSError, match="no device matches"):
        chosen()


def test_ipmi_is_found_without_a_sysfs_class_entry(machine):
    machine("module/ipmi_watchdog/parameters", nowayout="N", action="reset")
    assert chosen() == "IPMI"
    machine("module/ipmi_watchdog/parameters", action="none")
    with pytest.raises(OSError, match="configured not to reset"):
        chosen()


def test_a_test_that_causes_no_reset_leaves_the_device_disarmed():
    calls = []
    device = SimpleNamespace(
        timeout_s=0.01, feed=lambda: calls.append("fed"), disarm=lambda: calls.append("off")
    )
    fence_check.starve(device, Stop())
    assert calls == ["fed", "off"]


@pytest.mark.parametrize(
    ("logged", "configured", "is_refused"),
    [
        ([0, 1], "", True),
        ([1, 0], "options softdog soft_noboot=1", False),
        ([], "options softdog soft_margin=9 soft_noboot=1", True),
        ([], "options other soft_noboot=1", False),
    ],
)
def test_a_softdog_that_resets_nothing_is_refused(
    machine, tmp_path, monkeypatch, logged, configured, is_refused
):
    lines = [f"6,1,2,-;softdog: initialized. soft_noboot={value} soft_margin=60 sec" for value in logged]
    machine(".", kmsg="\n".join(lines))
    machine("class/watchdog/watchdog0", identity="Software Watchdog", nowayout=0)
    monkeypatch.setattr(softdog, "KERNEL_LOG", str(tmp_path / "kmsg"))
    monkeypatch.setattr(softdog, "_module_options", lambda: configured)
    (device,) = watchdog_devices.listed()
    assert ("soft_noboot" in device.obstacle) == is_refused
