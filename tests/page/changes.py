"""Changes of the configuration that are refused, meet other changes, or cannot be made at once."""

import re

from browser import until
from machines import SOURCE, WWID
from parts import apply, check, healthy
from selenium.webdriver import Keys

EDITOR = "cluster.toml"
DRAFT = "cluster.toml has edits that are not active"


def with_setting(text, key, value):
    changed, count = re.subn(rf"^{key} = \d+", f"{key} = {value}", text, flags=re.MULTILINE)
    assert count == 1, (key, text)
    return changed


def edit(page, key, value):
    page.type_over(EDITOR, with_setting(page.value(EDITOR), key, value))


def set_elsewhere(machine, key, value):
    machine.change(lambda text: with_setting(text, key, value))


def current(lab, page):
    """Waits until the page shows the active configuration."""
    page.card("Active configuration", f"Version {lab.node1.active()['version']} ")


@check("conflicts")
def typed_text(lab, page):
    "editor: Escape asks before it discards typed text"
    page.click("Configuration", "Edit the file")
    page.control(EDITOR).send_keys(Keys.CONTROL, Keys.END, Keys.NULL, "# typed")
    for _ in range(3):
        page.press(Keys.ESCAPE)
    page.see("Discard what you have typed?")
    page.click("Keep editing")
    assert page.value(EDITOR).endswith("# typed")
    page.press(Keys.ESCAPE)
    page.click("Discard")
    until("the dialog to close", lambda: not page.count("dialog"))


@check("conflicts")
def mistaken_line(lab, page):
    "editor: has line numbers, and selects the line of a mistake"
    page.click("Edit the file")
    text = page.value(EDITOR)
    assert page.text(".numbers").split() == [str(number + 1) for number in range(text.count("\n") + 1)]
    for line in "heartbeat_ms = = 200", "heartbeat_ms = 999999":
        page.type_over(EDITOR, text.replace("heartbeat_ms = 200", line))
        page.click("Show differences")
        words = page.mistake(EDITOR)
        # The editor merges a change that it had not seen when it opened, which may move the line.
        number = page.value(EDITOR).split("\n").index(line) + 1
        assert words.startswith(f"Line {number}: "), words
        selection = "const it = document.activeElement; return it.value.slice(it.selectionStart, it.selectionEnd)"
        assert page.script(selection) == line
    offsets = "return [...document.querySelectorAll('.editor :is(textarea, .numbers)')].map(it => it.scrollTop)"
    until("the numbers to follow the text", lambda: len(set(page.script(offsets))) == 1)
    lab.shoot("editor", for_docs=False)
    page.click("Cancel")


@check("conflicts")
def refused(lab, page):
    "a change that is refused leaves nothing behind, and the next one works"
    before = [machine.files() for machine in lab.members]
    page.click("Edit the file")
    edit(page, "join_wait_ms", 16500)
    page.click("Show differences")
    page.see("16000 -> 16500")
    # Only a real run takes the locks.
    with lab.node3.locked():
        page.click("Apply")
        page.see("Not completed", "node3")
    assert [machine.files() for machine in lab.members] == before
    page.click("Back")
    assert "join_wait_ms = 16500" in page.value(EDITOR)
    page.click("Cancel", "Edit the file")
    edit(page, "io_timeout_ms", 15100)
    apply(page, "15000 -> 15100")
    assert "join_wait_ms = 16000" in lab.node3.running() and DRAFT not in page.text()


@check("conflicts")
def taken_back(lab, page):
    "a change that the cluster takes back is no success, and stays in the form"
    page.click("Edit mail")
    page.fill("Kind of resource", "program")
    page.click("Add resource")
    page.fill("Program", "/bin/false")
    page.click("Show differences", "Apply")
    page.see("Not completed", "taken back", within="dialog .notice")
    page.click("Back")
    assert page.value("Program") == "/bin/false"
    page.click("Cancel")
    assert "/bin/false" not in lab.node3.running() + lab.node1.source()
    lab.node1.sh("quorate setup --yes")


@check("conflicts")
def two_admins(lab, page):
    "two admins: the later one is stopped, keeps the text, and undoes nothing"
    current(lab, page)
    page.click("Edit the file")
    edit(page, "max_pause_ms", 14100)
    page.click("Show differences")
    page.see("14000 -> 14100")
    set_elsewhere(lab.node2, "fence_timeout_ms", 42000)
    page.click("Apply")
    page.see("Somebody else has changed the configuration meanwhile")
    assert "max_pause_ms = 14000" in lab.node3.running()
    page.click("Back")
    assert "max_pause_ms = 14100" in page.value(EDITOR)
    apply(page, "The configuration has changed meanwhile", "14000 -> 14100")
    assert "max_pause_ms = 14100" in lab.node3.running() and "fence_timeout_ms = 42000" in lab.node3.running()


@check("conflicts")
def same_line(lab, page):
    "two admins: the editor shows both versions of a line that both have changed"
    current(lab, page)
    page.click("Edit the file")
    edit(page, "fence_timeout_ms", 43000)
    set_elsewhere(lab.node2, "fence_timeout_ms", 44000)
    page.click("Show differences")
    assert "both versions" in page.mistake(EDITOR)
    text = page.value(EDITOR)
    assert "= 43000" in text and "= 44000" in text
    page.type_over(EDITOR, re.sub(r"<<<<<<<.*?\n|=======.*>>>>>>>.*?\n", "", text, flags=re.DOTALL))
    apply(page, "44000 -> 43000")


@check("conflicts")
def moved_table(lab, page):
    "two admins: a form changes its own service, even if that has moved in the file"
    current(lab, page)
    page.click("Edit mail")
    page.fill("Restarts before it moves", "5")
    first = '[[service]]\nname = "a-service-with-a-long-name"\n[[service.resource]]\nkind = "address"\n'
    first += 'address = "10.0.0.60/24"\n\n'
    lab.node2.change(lambda text: text.replace("[[service]]", first + "[[service]]", 1))
    apply(page, "service[mail].restarts", "+restarts = 5")
    assert lab.node3.running().count("restarts = 5") == 1
    page.click("Remove a-service-with-a-long-name")
    apply(page, "removed")


@check("conflicts")
def placeholders(lab, page):
    "a placeholder in the arguments of a resource stays text"
    current(lab, page)
    page.click("Edit the file")
    real = re.search(r'^key = "(.*)"', page.value(EDITOR), re.MULTILINE)[1]
    page.click("Cancel", "Edit web")
    page.fill("Arguments", f"(secret 1)\n{real}")
    page.click("Show differences")
    page.see(f'["(secret 1)", "{real}"]', within=".changes")
    page.click("Cancel")


@check("drafts")
def by_hand(lab, page):
    "an edit by hand is shown, is no part of another change, and can be applied"
    page.click("Configuration")
    lab.node1.sh(f"sed -i 's/^join_wait_ms = 16000/join_wait_ms = 17000/' {SOURCE}")
    page.see(DRAFT, "+join_wait_ms = 17000")
    page.click("Apply the file")
    page.see("16000 -> 17000", within="dialog")
    page.click("Apply")
    page.finish()
    page.gone(DRAFT)
    assert "join_wait_ms = 17000" in lab.node3.running()

    lab.node1.sh(f"sed -i 's/^join_wait_ms = 17000/join_wait_ms = 18000/' {SOURCE}")
    page.see(DRAFT)
    page.click("Edit the file")
    edit(page, "io_timeout_ms", 15200)
    apply(page, "-> 15200")
    assert "join_wait_ms = 17000" in lab.node3.running() and "= 18000" in lab.node1.source()


@check("drafts")
def stale_draft(lab, page):
    "a file that builds on an older version is not applied, and can be discarded"
    page.click("Apply the file")
    page.finish("Not possible")
    assert "io_timeout_ms = 15200" in lab.node3.running()
    page.click("Discard the edits", "Discard")
    page.finish()
    page.gone(DRAFT)
    assert lab.node1.source() == lab.node1.active()["text"] and "= 18000" in lab.node1.sh(f"cat {SOURCE}~")


@check("drafts")
def save_only(lab, page):
    "quorum disk: its removal is saved for an outage, but over no edit that was not shown"
    revision = lab.node1.active()["revision"]
    page.click("Remove quorum disk", "Show differences")
    page.see("A running cluster cannot make this change", "-[qdisk]")
    lab.shoot("differences", for_docs=False)
    lab.node1.sh(f"sed -i 's/^join_wait_ms = 17000/join_wait_ms = 19000/' {SOURCE}")
    page.click("Save only")
    page.see(f"{SOURCE} was changed meanwhile")
    page.click("Back", "Show differences")
    page.see("Saving replaces these earlier edits", "+join_wait_ms = 19000", within="dialog")
    page.click("Save only")
    page.finish("Saved, but not active")
    page.see(DRAFT)
    assert "[qdisk]" not in lab.node1.source() and lab.node1.active()["revision"] == revision
    assert lab.node1.sh(f"stat -c %a {SOURCE}; find /etc/quorate -name 'draft*'") == "600\n"


@check("drafts")
def add_quorum_disk(lab, page):
    "quorum disk: one that is added gets a new key, and needs an outage"
    active = lab.node1.active()
    with lab.node1.replaying("config-get", {**active, "text": active["draft"], "draft": None}):
        page.click("Add quorum disk")
        page.fill("Device", f"wwid:{WWID}3")
        page.fill("Label", "another")
        page.click("Show differences")
        page.see('+signing_key = "(secret ', "A running cluster cannot make this change", within="dialog")
        assert not re.search("[0-9a-f]{64}", page.driver.page_source)
        page.click("Cancel")
    page.click("Discard the edits", "Discard")
    page.finish()
    page.gone(DRAFT)


@check("drafts")
def was_off(lab, page):
    "a node that was off shows the active configuration, and builds on it"
    with lab.node3.switched_off():
        page.click("Edit the file")
        edit(page, "fence_timeout_ms", 45000)
        apply(page, "-> 45000", result="Finished with warnings")
    lab.visit(lab.node3)
    page.card("Redundancy", "3 of 3 nodes online")
    page.see("This node would boot with a different configuration")
    assert "Apply the file" not in page.text()
    page.click("Configuration", "Edit the file")
    assert "fence_timeout_ms = 45000" in page.value(EDITOR)
    page.click("Cancel", "Update all machines", "Show the plan", "Update")
    page.see("is an unedited copy", within="dialog")
    page.finish("Finished with warnings")
    assert lab.node3.source() == lab.node1.source() and "fence_timeout_ms = 45000" in lab.node1.running()
    page.click("Overview")
    healthy(page)


@check("access")
def read_group(lab, page):
    "read_group: the page says that the agents must restart, and restarts them"
    page.click("Configuration", "Edit the file")
    page.type_over(EDITOR, page.value(EDITOR) + f"\n[console]\nread_group = {lab.READ_GROUP}\n")
    apply(page, "read_group", result="Active, except for some settings")
    page.see("Some settings wait for a restart")
    page.click("Restart the agents")
    page.see("Downtime", "Restarts the agent on", within="dialog")
    page.click("Restart")
    page.finish()
    page.click("Overview")
    healthy(page, nodes=lab.node1.running().count("[[node]]"))


@check("access")
def viewer(lab, page):
    "read group: sees the state and the configuration, without a button that changes anything"
    lab.visit(lab.node2, "nobody", lab.READ_GROUP)
    page.see("Limited access")
    page.card("Quorum", "Quorate")
    page.click("Configuration")
    page.card("Nodes", "node2", "10.0.0.2/24")
    page.click("All settings")
    page.see(f"read_group = {lab.READ_GROUP}")
    assert page.count("button") == 0 and not re.search("[0-9a-f]{64}", page.driver.page_source)
