"""Headless Chromium in Cockpit's shell. Elements are found as a user finds them: by their words."""

import json
import os
import time

from selenium import webdriver
from selenium.common.exceptions import NoSuchElementException, StaleElementReferenceException
from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.support.select import Select

PATIENCE_S = 120
DESKTOP = (1440, 1140)
PHONE = (360, 1040)


def until(what, condition, patience_s=PATIENCE_S):
    """Waits until the condition returns something true, and returns that."""
    deadline = time.monotonic() + patience_s
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except (NoSuchElementException, StaleElementReferenceException):
            pass
        time.sleep(0.25)
    raise AssertionError(f"waited {patience_s} s for {what}")


class Browser:
    def __init__(self):
        options = webdriver.ChromeOptions()
        # The namespaces need root, and as root Chromium has no sandbox. It can reach only the test's machines.
        for flag in ["headless", "no-sandbox", "disable-gpu", "disable-dev-shm-usage", "no-proxy-server",
                     "disable-lcd-text"]:
            options.add_argument(f"--{flag}")
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        # Chromium 148 sets this variable while its threads run. If it is new, glibc moves the environment, and a thread
        # that is in getenv crashes.
        service = Service("/usr/bin/chromedriver", env=os.environ | {"FC_FONTATIONS": "1"})
        self.driver = webdriver.Chrome(service=service, options=options)
        self.script = self.driver.execute_script
        self.resize(DESKTOP)

    def open(self, url):
        self.driver.get(f"{url}/quorate")
        frame = until("the page",
            lambda: self.driver.find_element(By.CSS_SELECTOR, "iframe[name$='/quorate'][data-loaded]"))
        self.driver.switch_to.frame(frame)

    def resize(self, size):
        metrics = {"width": size[0], "height": size[1], "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    def prefer(self, scheme):
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})

    def text(self, selector="body"):
        text = self.script("return document.querySelector(arguments[0])?.innerText ?? ''", selector)
        return " ".join(text.split())

    def see(self, *texts, within="body"):
        until(f"{texts} in {within}", lambda: all(map(self.text(within).__contains__, texts)))

    def card(self, title, *texts):
        self.see(*texts, within=f"section[aria-label='{title}']")

    def gone(self, text):
        until(f"the end of {text!r}", lambda: text not in self.text())

    def count(self, selector):
        return len(self.driver.find_elements(By.CSS_SELECTOR, selector))

    def _find(self, path):
        scope = "//dialog" if self.count("dialog[open]") else "//main"
        return self.driver.find_element(By.XPATH, f"({scope}{path})[last()]")

    def click(self, *labels):
        for label in map(json.dumps, labels):
            is_labelled = f"@aria-label={label} or not(@aria-label) and .={label}"
            path = f"//*[self::button or self::a or self::summary][{is_labelled}]"
            # A key, since a refresh can move a button between the aiming and the click of a mouse.
            until(f"the button {label}", lambda: self._find(path).send_keys(Keys.ENTER) or True)

    def control(self, label):
        return until(f"the field {label}", lambda: self._find(f"//label[span={json.dumps(label)}]/*[2]"))

    def fill(self, label, value):
        control = self.control(label)
        if control.tag_name == "select":
            Select(control).select_by_visible_text(value)
        else:
            control.clear()
            control.send_keys(value)

    def value(self, label):
        return self.control(label).get_property("value")

    def type_over(self, label, text):
        """Pastes a text over that of a field. Key by key, a whole file would take minutes."""
        paste = "arguments[0].focus(); arguments[0].select(); document.execCommand('insertText', false, arguments[1])"
        self.script(paste, self.control(label), text)

    def mistake(self, label):
        """Waits for an objection below a field, which then has the focus, and returns its words."""
        alerts = "return [...arguments[0].closest('.field').querySelectorAll('[role=alert]')].map(it => it.innerText)"
        words = " ".join(until(f"a mistake at {label}", lambda: self.script(alerts, self.control(label))))
        assert self.driver.switch_to.active_element == self.control(label)
        return words

    def await_poll(self):
        """Waits until all that the page shows was asked for after this call."""
        for _ in range(2):
            seen = self.text(".top .hint")
            until("a poll", lambda: self.text(".top .hint") != seen)

    def finish(self, result="Done"):
        """Waits for the end of the dialog's work, checks the result, and closes the dialog."""
        until("the result", lambda: self.text("dialog footer").endswith("Close"))
        assert self.text("dialog .notice").startswith(result), self.text("dialog")
        self.click("Close")
        until("the dialog to close", lambda: not self.count("dialog"))

    def press(self, key):
        ActionChains(self.driver).send_keys(key).perform()

    def focused(self):
        return self.script("return document.activeElement.ariaLabel ?? document.activeElement.innerText")

    def tab_to(self, label):
        for _ in range(60):
            self.press(Keys.TAB)
            if self.focused() == label:
                return
        raise AssertionError(f"the Tab key does not reach {label}")

    def errors(self):
        """The page's errors on the console, which include violations of the content security policy."""
        entries = [entry["message"] for entry in self.driver.get_log("browser") if entry["level"] == "SEVERE"]
        return [entry for entry in entries if "/quorate/" in entry or "/static/fonts/" in entry]
