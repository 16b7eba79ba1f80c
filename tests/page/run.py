"""Runs the checks of the Cockpit page in order. `cargo xtask page` starts this in namespaces of its own."""

import argparse
import io
import itertools
import sys
import time
import traceback
from pathlib import Path

from PIL import Image

import machines
from browser import DESKTOP, Browser
from parts import PARTS

# These add their checks to the parts, in this order.
import changes, checks, previews, storage, stress


class Lab:
    READ_GROUP = "4242"
    tools = staticmethod(machines.tools)

    def __init__(self, screenshots, changes):
        self.screenshots, self.changes = screenshots, changes
        self.node1, self.node2, self.node3, self.node4 = (machines.Machine(number) for number in (1, 2, 3, 4))
        self.members = [self.node1, self.node2, self.node3]
        self.page = Browser()
        self.ports, self.login = itertools.count(9090), None

    def visit(self, machine, user="root", group="nogroup"):
        """Shows the overview. Each login gets a new Cockpit, because one without a browser soon ends its session."""
        if self.login == (machine, user, group):
            return self.page.click("Overview")
        self.login = machine, user, group
        self.page.open(machine.serve_cockpit(next(self.ports), user, group))

    def shoot(self, name, for_docs=True, size=None):
        if size:
            self.page.resize(size)
        self.page.script("document.activeElement.blur(); scrollTo(0, 0)")
        png = self.page.driver.get_screenshot_as_png()
        if size:
            self.page.resize(DESKTOP)
        (machines.LAB / f"{name}.png").write_bytes(png)
        if self.screenshots and for_docs:
            image = Image.open(io.BytesIO(png)).convert("RGB")
            image = image.quantize(128, Image.Quantize.LIBIMAGEQUANT, dither=Image.Dither.NONE)
            image.save(self.screenshots / f"{name}.png", optimize=True)


def console(lab, page):
    "no errors on the browser's console"
    errors = page.errors()
    assert not errors, errors


def main():
    parser = argparse.ArgumentParser(prog="cargo xtask page")
    for name in ("directory", "binary", "cockpit", "--screenshots"):
        parser.add_argument(name, type=Path)
    parser.add_argument("--only", action="append", choices=PARTS)
    parser.add_argument("--changes", type=int, required=True)
    given = parser.parse_args()
    machines.prepare(given.directory, given.binary, given.cockpit)
    lab = Lab(given.screenshots, given.changes)
    # The first check of a part comes with the function that makes what the part needs.
    steps = [(None if at else prepare, check) for name, (prepare, checks) in PARTS.items()
        if name in (given.only or PARTS) for at, check in enumerate(checks)] + [(None, console)]
    for passed, (prepare, check) in enumerate(steps):
        begun = time.monotonic()
        try:
            if prepare:
                prepare(lab)
            check(lab, lab.page)
        except Exception:
            traceback.print_exc()
            print(f"The page says: {lab.page.text()}\nIts errors: {lab.page.errors()}\nFAILED {check.__doc__}")
            lab.shoot("failure", for_docs=False)
            sys.exit(f"{passed} passed, 1 failed, {len(steps) - passed - 1} not run; see {given.directory}")
        print(f"passed {time.monotonic() - begun:5.1f} s  {check.__doc__}", flush=True)
    print(f"{len(steps)} passed, 0 failed")


main()
