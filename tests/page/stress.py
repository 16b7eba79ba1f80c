"""Four clients change the configuration at once: the page, and `quorate config apply` on the other nodes.

Each client has a setting of its own. An attempt gives that setting a new value, and adds the value to the comment
beside it. So each comment lists the attempts of its client that the text builds on.
"""

import itertools
import json
import os
import random
import re
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from browser import until
from machines import LAB
from parts import check, healthy

# The setting of each client, and its value before the first attempt.
SETTINGS = {"fence_timeout_ms": 50000, "join_wait_ms": 20000, "io_timeout_ms": 15000, "max_disk_stall_ms": 30000}
# A client that has had no success for this many attempts is starved.
ATTEMPTS_MAX = 200
COMMAND_S_MAX = 600
PAUSE_S_MAX = 10
# The client on node3 resets its node once in this many of its changes.
CHANGES_PER_RESET = 12


def note(line):
    with open(LAB / "stress.log", "a") as log:
        print(line, file=log)


def with_ledgers(text):
    """Lines between the settings let the page merge its edit with those of the other clients."""
    text = re.sub(rf"^({'|'.join(SETTINGS)}) = .*\n", "", text, flags=re.MULTILINE)
    lines = "".join(f"# One client's setting:\n{key} = {value}  #\n" for key, value in SETTINGS.items())
    return text.replace("[timing]\n", f"[timing]\n{lines}# The other settings:\n")


def with_attempt(text, key, value):
    return re.sub(rf"^{key} = \d+  #(.*)$", rf"{key} = {value}  #\1 {value}", text, flags=re.MULTILINE)


def ledger(text, key):
    return [int(word) for word in re.search(rf"^{key} = \d+  #(.*)$", text, re.MULTILINE)[1].split()]


def setting(text, key):
    return int(re.search(rf"^{key} = (\d+)", text, re.MULTILINE)[1])


class Client:
    def __init__(self, key, changes, clients, is_over):
        self.key, self.changes, self.clients, self.is_over = key, changes, clients, is_over
        self.values = itertools.count(SETTINGS[key] + 1)
        # For each value: "success", "failure", "dry run" or "killed".
        self.outcomes = {}

    def having(self, *outcomes):
        return [value for value, outcome in self.outcomes.items() if outcome in outcomes]

    def successes(self):
        return len(self.having("success"))

    def is_ahead(self):
        """A fast client waits for the others, so that they compete until the end."""
        return any(other.successes() < min(self.successes(), other.changes) for other in self.clients)

    def run(self):
        in_vain = 0
        try:
            while self.successes() < self.changes and not self.is_over.is_set():
                value = next(self.values)
                self.outcomes[value] = self.attempt(value)
                in_vain = 0 if self.outcomes[value] == "success" else in_vain + 1
                assert in_vain < ATTEMPTS_MAX, f"no change of {self.key} succeeds"
                # Without a growing pause, the clients would mostly find the cluster locked by each other.
                self.is_over.wait(random.uniform(0, min(1 + 2 * in_vain, PAUSE_S_MAX)))
                while self.is_ahead() and not self.is_over.wait(0.2):
                    pass
        except Exception:
            self.is_over.set()
            raise


class PageClient(Client):
    def __init__(self, page, *common):
        super().__init__(*common)
        self.page = page

    def attempt(self, value):
        page = self.page
        # The page's last poll may precede this client's last change.
        last = (self.having("success") or [SETTINGS[self.key]])[-1]
        until("the last change in the editor", lambda: self.open_editor(last))
        page.type_over("cluster.toml", with_attempt(page.value("cluster.toml"), self.key, value))
        page.click("Show differences")
        if self.footer() == "Apply Back Cancel":
            page.click("Apply")
        is_success = self.footer() == "Close"
        note(f"page, {value}: {page.text('dialog .notice')}")
        page.click("Close" if self.footer().endswith("Close") else "Cancel")
        until("the dialog to close", lambda: not page.count("dialog"))
        return "success" if is_success else "failure"

    def open_editor(self, last):
        self.page.click("Edit the file")
        if setting(self.page.value("cluster.toml"), self.key) == last:
            return True
        self.page.click("Cancel")
        return False

    def footer(self):
        """Waits until the dialog has no work, and returns its buttons."""
        script = "return !document.querySelector('dialog .busy') && document.querySelector('dialog footer').innerText"
        return " ".join(until("the dialog", lambda: self.page.script(script), COMMAND_S_MAX).split())


class CommandClient(Client):
    def __init__(self, machine, may_reset, *common):
        super().__init__(*common)
        self.machine, self.may_reset = machine, may_reset
        self.resets = 0
        # Each kind has its turn even in the shortest run.
        self.first_kinds = ["killed", "dry run"]
        self.last_success_s = 3

    def attempt(self, value):
        is_reset = self.may_reset and self.successes() == 3 + self.resets * CHANGES_PER_RESET
        kind = self.first_kinds.pop() if self.first_kinds else random.choice(["killed", "dry run", *["real"] * 3])
        active = self.machine.active()
        consent = "--dry-run" if kind == "dry run" and not is_reset else "--yes"
        words = ["quorate", "config", "apply", "-", "--base", active["revision"], "--json", consent]
        text, begun = with_attempt(active["text"], self.key, value), time.monotonic()
        is_killed = kind == "killed" or is_reset
        limit_s = random.uniform(0.1, self.last_success_s) if is_killed else COMMAND_S_MAX
        with subprocess.Popen(self.machine.enter + words, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT, text=True, process_group=0) as command:
            try:
                said, _ = command.communicate(text, limit_s)
            except subprocess.TimeoutExpired:
                os.killpg(command.pid, signal.SIGKILL)
                assert is_killed, f"{words} hangs on {self.machine.name}"
                said = ""
        if is_reset:
            self.reset()
        problems = [json.loads(line)["text"] for line in said.splitlines() if '"fatal":true' in line.replace(" ", "")]
        note(f"{self.machine.name}, {value}: {consent}, exit {command.returncode} {problems}")
        if consent == "--dry-run":
            return "dry run"
        if command.returncode == 0:
            self.last_success_s = time.monotonic() - begun
            return "success"
        return "killed" if command.returncode == -signal.SIGKILL else "failure"

    def reset(self):
        self.resets += 1
        self.machine.signal("KILL")
        self.machine.reboot()
        self.machine.sh("quorate wait --active --timeout 240")


def watch(machine, is_over):
    """Returns the settings that the machine's agent has had, each as a pair of key and value."""
    seen = set()
    while not is_over.wait(0.5):
        text = machine.running()
        seen |= {(key, setting(text, key)) for key in SETTINGS}
    return seen


def judge(clients, seen, members):
    final = members[0].active()
    for machine in members:
        assert machine.active() | {"node": 0} == final | {"node": 0}, f"{machine.name} has another text"
        assert machine.source() == final["text"], f"{machine.name} has another cluster.toml"
        machine.sh("quorate config diff --running /etc/quorate/config")
    assert final["pending"] is None
    for client in clients:
        built_upon = ledger(final["text"], client.key)
        was_active = {value for key, value in seen if key == client.key} - {SETTINGS[client.key]}
        lost = (set(client.having("success")) | was_active) - set(built_upon)
        assert not lost, f"{client.key}: {lost} succeeded or were active, and were then undone"
        # A command that was killed has reported nothing, and its change may have been made.
        wrong = {value: client.outcomes[value] for value in set(built_upon) - set(client.having("success", "killed"))}
        assert not wrong, f"{client.key}: these became active: {wrong}"
        assert setting(members[0].running(), client.key) == [SETTINGS[client.key], *built_upon][-1]


@check("stress")
def four_clients(lab, page):
    "four clients at once: each success is built upon, nothing else is, and all nodes end with one text"
    lab.node1.change(with_ledgers)
    page.click("Configuration")
    page.card("Active configuration", f"Version {lab.node1.active()['version']} ")
    clients, is_over = [], threading.Event()
    shares = [(key, len(range(at, lab.changes, len(SETTINGS))), clients, is_over) for at, key in enumerate(SETTINGS)]
    clients.append(PageClient(page, *shares[0]))
    for machine, share in zip([lab.node2, lab.node2, lab.node3], shares[1:], strict=True):
        clients.append(CommandClient(machine, machine is lab.node3, *share))
    with ThreadPoolExecutor(len(clients) + 1) as threads:
        watcher = threads.submit(watch, lab.node1, is_over)
        try:
            for running in [threads.submit(client.run) for client in clients]:
                running.result()
        finally:
            is_over.set()
    # Any command completes what a killed one has left half done.
    lab.node1.sh("quorate setup --yes")
    judge(clients, watcher.result(), lab.members)
    counts = [f"{sum(len(it.having(kind)) for it in clients)} {words}" for kind, words in
        [("success", "changes"), ("failure", "refusals"), ("dry run", "dry runs"), ("killed", "killed commands")]]
    print(f"{', '.join(counts)}, {clients[-1].resets} resets")
    page.click("Overview")
    healthy(page)
