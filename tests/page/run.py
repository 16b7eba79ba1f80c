"""Runs the checks of the Cockpit page in order. `cargo xtask page` starts this in namespaces of its own."""

import argparse
import io
import sys
import time
import traceback
from pathlib import Path

from PIL import Image

import machines
from browser import DESKTOP, Browser
from checks import CHECKS


class Lab:
    def __init__(self, screenshots):
        self.screenshots = screenshots
        self.node1, self.node2, self.node3, self.node4 = (machines.Machine(number) for number in (1, 2, 3, 4))
        self.url = self.node1.serve_cockpit(9090, "root")
        self.page = Browser()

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


def main():
    parser = argparse.ArgumentParser()
    for name in ("directory", "binary", "cockpit", "--screenshots"):
        parser.add_argument(name, type=Path)
    given = parser.parse_args()
    machines.prepare(given.directory, given.binary, given.cockpit)
    lab = Lab(given.screenshots)
    for passed, check in enumerate(CHECKS):
        begun = time.monotonic()
        try:
            check(lab, lab.page)
        except Exception:
            traceback.print_exc()
            print(f"The page says: {lab.page.text()}\nIts errors: {lab.page.errors()}\nFAILED {check.__doc__}")
            lab.shoot("failure", for_docs=False)
            sys.exit(f"{passed} passed, 1 failed, {len(CHECKS) - passed - 1} not run; see {given.directory}")
        print(f"passed {time.monotonic() - begun:5.1f} s  {check.__doc__}", flush=True)
    print(f"{len(CHECKS)} passed, 0 failed")


main()
