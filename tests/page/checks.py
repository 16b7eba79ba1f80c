"""The life of a cluster, led through the page. Each check begins where the one before it ended."""

import re

from selenium.webdriver import Keys

from browser import DESKTOP, PHONE, until
from machines import SOURCE, WWID, golden

CHECKS = []
check = CHECKS.append

COMMENT = "# Slow on purpose: a busy host must not fence a node. <img src=x>"
TIMING = f"""
{COMMENT}
[timing]
max_pause_ms = 14000  # 14 s
heartbeat_ms = 200
join_wait_ms = 16000
io_timeout_ms = 15000
fence_timeout_ms = 40000
"""


def apply(page, *differences, result="Done"):
    page.click("Show differences")
    page.see(*differences, within="dialog")
    page.click("Apply")
    page.finish(result)


def healthy(page, nodes=3):
    page.card("Redundancy", f"{nodes} of {nodes} nodes online")
    until("three good verdicts and no notice", lambda: (page.count(".verdict.good"), page.count(".notice")) == (3, 0))


def unknown(page, reason):
    page.see(reason)
    page.card("Shared storage", "Unknown")
    assert page.count("main .good") == 0


@check
def wizard_mistake(lab, page):
    "wizard: names a machine that cannot be reached"
    page.open(lab.url)
    page.click("Create a cluster")
    page.fill("Cluster name", "shop")
    page.fill("Other machines", "node2 nowhere")
    page.click("Next")
    page.see("Cannot log in to nowhere")


@check
def wizard(lab, page):
    "wizard: proposes disks, shows the plan, creates the cluster"
    page.fill("Other machines", "node2 node3")
    page.click("Next")
    page.see("Reached node1, node2, node3", "Shared, empty", "Not shared")
    lab.shoot("wizard", size=(1200, 800))
    page.fill("File system", "None")
    page.fill("Start", "At the next boot")
    page.click("Next", "Commands")
    page.see("qdisk format")
    lab.shoot("plan", for_docs=False)
    lab.node1.sh(f"[ ! -e {SOURCE} ]")
    page.click("Create cluster")
    page.finish()


@check
def start(lab, page):
    "wizard: setup continues, and starts the agents"
    lab.node1.sh(f"cat >> {SOURCE}", input=TIMING)
    page.click("Continue setup", "Show the plan", "Update")
    page.finish()
    healthy(page)


@check
def edit_file(lab, page):
    "file: differences first, then active and on all machines"
    page.click("Configuration", "Edit the file")
    page.control("cluster.toml").send_keys(Keys.CONTROL, Keys.END, Keys.NULL, Keys.BACKSPACE * 5, "1000")
    page.click("Show differences")
    page.see("fence_timeout_ms: 40000 -> 41000", "version: 2 -> 3")
    assert lab.node1.ask("status")["config_version"] == 2 and "= 41000" not in lab.node1.source()
    page.click("Back")
    apply(page, "41000")
    assert lab.node3.ask("status")["config_version"] == 3 and "= 41000" in lab.node3.source()
    lab.node3.sh(f"quorate config diff {SOURCE} /boot/initrd.img-*")


@check
def secrets(lab, page):
    "file: keys are not shown, stay private, and leave no draft"
    page.click("Edit the file")
    text = page.control("cluster.toml").get_property("value")
    assert COMMENT in text and "(secret 1)" in text and not re.search("[0-9a-f]{64}", page.driver.page_source)
    assert lab.node1.sh(f"stat -c %a {SOURCE}; find /etc/quorate -name 'draft*'") == "600\n"
    page.click("Cancel")


@check
def heuristics(lab, page):
    "heuristics: a mistake is shown as text; add, edit, remove"
    page.click("Add heuristic")
    page.fill("Target", "<img src=x>")
    page.click("Show differences")
    page.see("Not possible", "<img src=x>")
    assert page.count("img") == 0
    page.fill("Kind", "link")
    page.fill("Target", "eth0")
    apply(page, 'added: kind = "link"')
    page.click("Edit link eth0")
    page.fill("Score", "2")
    apply(page, "score: 1 -> 2")
    page.click("Remove link eth0")
    apply(page, "removed")
    assert COMMENT in lab.node2.source() and "# 14 s" in lab.node2.source()


@check
def data_disks(lab, page):
    "data disks: add, remove"
    device, roles = f"wwid:{WWID}3", lambda: [disk["role"] for disk in lab.node3.ask("keys")["disks"]]
    for machine in lab.node2, lab.node3:
        machine.attach("sdd", f"{WWID}3")
    page.click("Add data disk")
    page.fill("Device", device)
    apply(page, "added", device)
    until("two active disks", lambda: roles() == ["active"] * 2)
    page.click(f"Remove {device}")
    apply(page, "removed", device)
    until("one disk", lambda: roles() == ["active"])


@check
def add_services(lab, page):
    "services: add two, edit one"
    page.click("Add service")
    page.fill("Name", "web")
    page.fill("Nodes", "node3, node2, node1")
    page.fill("Kind of resource", "program")
    page.click("Add resource")
    page.fill("Program", "/usr/local/sbin/web")
    lab.shoot("service", for_docs=False)
    apply(page, "service[web]: added", "program /usr/local/sbin/web")
    page.click("Add service")
    page.fill("Name", "mail")
    page.fill("Nodes", "node1")
    page.click("Add resource")
    page.fill("Floating IP", "10.0.0.50/24")
    apply(page, "service[mail]: added")
    page.click("Edit mail")
    page.fill("Floating IP", "10.0.0.51/24")
    apply(page, '-> "10.0.0.51/24"')
    assert "10.0.0.51" in lab.node1.sh("ip address")
    lab.shoot("configuration", for_docs=False)


@check
def drift(lab, page):
    "file: an edit by hand is noticed, not overwritten, and applied"
    page.click("Edit quorum disk")
    page.fill("Minimum score", "1")
    page.click("Show differences")
    page.see("No differences from the running configuration")
    lab.node1.sh(f"sed -i 's/^join_wait_ms = 16000/join_wait_ms = 17000/' {SOURCE}")
    page.click("Apply")
    page.finish(f"Not completed {SOURCE} was changed meanwhile")
    page.see("cluster.toml is not the active configuration")
    page.click("Apply the file")
    apply(page, "16000 -> 17000")
    page.card(SOURCE, "Active This file")
    page.gone("not the active configuration")


@check
def overview(lab, page):
    "overview: storage, votes, nodes, services, disks, lockspaces"
    page.click("Overview")
    healthy(page)
    page.card("Shared storage", "Available")
    page.card("Quorum", "5 of 5 votes, 3 needed")
    page.card("Redundancy", "Can survive 2 node failures")
    page.card("Services", "web Running node3", "mail Running node1")
    page.card("Quorum disk", "Online", "ping 10.0.0.254 Up")
    page.card("Reservations", "Reserved", "node1, node2, node3")
    page.card("Lockspaces", "None")
    assert page.count(".state:empty") == 0
    lab.shoot("healthy", size=(1440, 1030))


@check
def failover(lab, page):
    "a node fails: silence, view, fence, activation, service"
    page.tab_to("Drain node2")
    if lab.screenshots:
        lab.node3.signal("STOP")
        page.see("No heartbeat from node3")
        lab.shoot("failing")
        page.tab_to("Drain node2")
    lab.node3.signal("KILL")
    page.card("Timeline", "node3 stopped responding", "Silence +", "View +", "Fence +", "Activation +", "Service +")
    page.card("Services", "web Running node2")
    page.card("Redundancy", "Can survive 1 node failure", "missing: node3")
    assert page.focused() == "Drain node2", "a refresh took the focus"
    lab.shoot("recovered")
    lab.node3.reboot()
    healthy(page)


@check
def keyboard(lab, page):
    "keyboard only: Escape cancels, focus returns; drain, undrain"
    page.tab_to("Drain node2")
    page.press(Keys.ENTER)
    page.see("Drain Cancel", within="dialog footer")
    assert page.focused() == "Cancel"
    page.press(Keys.ESCAPE)
    until("the dialog to close", lambda: not page.count("dialog"))
    assert not lab.node1.ask("services")["drained"]
    for verb, drained in ("Drain", [2]), ("Undrain", []):
        until(f"the focus on {verb}", lambda: page.focused() == f"{verb} node2")
        page.press(Keys.ENTER)
        page.see(f"{verb} Cancel", within="dialog footer")
        page.tab_to(verb)
        page.press(Keys.ENTER)
        until("the focus on Close", lambda: page.focused() == "Close")
        page.press(Keys.ENTER)
        assert lab.node1.ask("services")["drained"] == drained


@check
def service_requests(lab, page):
    "services: move, restart, freeze, thaw, stop, start"
    page.click("Move web")
    page.fill("To node", "node1")
    page.click("Next", "Move")
    page.finish()
    page.card("Services", "web Running node1")
    states = {"Restart": "Running", "Freeze": "Running, frozen", "Thaw": "Running node1", "Stop": "Stopped",
        "Start": "Running"}
    for verb, state in states.items():
        page.click(f"{verb} web", verb)
        page.finish()
        page.card("Services", f"web {state}")


@check
def dark(lab, page):
    "dark mode follows the system, and Cockpit's own setting"
    is_dark = lambda: page.script("return getComputedStyle(document.body).backgroundColor") == "rgb(15, 18, 20)"
    page.prefer("dark")
    until("a dark page", is_dark)
    lab.shoot("dark")
    page.script("parent.localStorage.setItem('shell:style', 'light')")
    until("a light page", lambda: not is_dark())
    page.prefer("light")


@check
def phone(lab, page):
    "360 pixels: no view or dialog scrolls sideways"
    too_wide = """return [...document.querySelectorAll("html, dialog, .card, .events")]
        .filter(box => box.scrollWidth > box.clientWidth).map(box => box.ariaLabel ?? box.tagName)"""
    page.resize(PHONE)
    until("a narrow page", lambda: page.script("return innerWidth") == PHONE[0])
    lab.shoot("phone")
    for label, text in ("Overview", "Timeline"), ("Configuration", "Next boot"), ("Edit web", "Kind of resource"):
        page.click(label)
        page.see(text)
        assert not page.script(too_wide), (label, page.script(too_wide))
    page.click("Cancel")
    page.resize(DESKTOP)


@check
def remove_service(lab, page):
    "services: remove"
    page.click("Remove mail")
    apply(page, "service[mail]: removed")
    until("one service", lambda: [service["name"] for service in lab.node2.ask("services")["services"]] == ["web"])


@check
def add_node(lab, page):
    "nodes: add"
    page.click("Add node")
    page.fill("Machine", "node4")
    page.click("Show the plan", "Add node")
    page.finish()
    page.click("Overview")
    healthy(page, nodes=4)


@check
def fence(lab, page):
    "nodes: fence, after a question that names the victim"
    page.click("Fence node4")
    page.see("node4", within="dialog form")
    page.click("Fence")
    page.finish()
    page.card("Timeline", "node4 was evicted by an operator")
    assert lab.node1.ask("fences")["fences"][-1]["why"] == "ordered"


@check
def remove_node(lab, page):
    "nodes: remove, but not a member"
    page.click("Configuration", "Remove node2", "Show differences")
    page.see("node2 is still a member")
    page.click("Cancel", "Remove node4")
    apply(page, "removed", "node4", result="Finished with warnings")
    page.click("Overview")
    healthy(page)


@check
def hung(lab, page):
    "a command that hangs leaves nothing that looks healthy"
    lab.node1.sh("touch /run/hang")
    unknown(page, "has not answered")
    lab.shoot("hung", for_docs=False)
    lab.node1.sh("rm /run/hang")
    healthy(page)


@check
def recorded(lab, page):
    "recorded answers: no quorum; lockspaces and mounts"
    answers = {answer["kind"]: answer for answer in golden("blocked.json")}
    answers["lockspaces"]["lockspaces"], answers["status"]["mounts"] = golden("lockspaces-mounts.json")
    for answer in answers.values():
        lab.node1.replay(answer)
    page.card("Quorum", "No quorum")
    page.see("The cluster is waiting")
    until("three bad verdicts", lambda: page.count(".verdict.bad") == 3)
    page.card("Lockspaces", "Lockspace storage", "Members")
    page.card("File systems", "/storage", "Mounted")
    lab.shoot("blocked", for_docs=False, size=(1440, 1700))
    page.click("Grow /storage", "Show the plan")
    page.see("has no GFS2 file system for /storage", within="dialog")
    page.click("Cancel")
    moving = {"kind": "service-down", "pending": True, "outage": True, "text": "web is moving", "next_step": "Wait."}
    lab.node1.replay({**answers["status"], "health": {"state": "degraded", "reasons": [moving]}})
    page.see("Health: degraded")
    page.see("web is moving")
    lab.node1.sh("rm /run/*.json")
    healthy(page)


@check
def quorum_disk(lab, page):
    "quorum disk: its removal is saved, and said to need an outage"
    page.click("Configuration", "Remove quorum disk", "Show differences")
    page.see("A running cluster cannot make this change")
    lab.shoot("differences", for_docs=False)
    page.click("Save only")
    page.finish("Saved, but not active")
    page.see("cluster.toml is not the active configuration")


@check
def add_quorum_disk(lab, page):
    "quorum disk: one that is added gets a new key, and needs an outage"
    qdisk = lab.node1.ask("qdisk status")["qdisk"]
    page.click("Add quorum disk")
    page.fill("Device", qdisk["device"])
    page.fill("Label", qdisk["label"])
    page.click("Show differences")
    page.see("qdisk.signing_key: (set) -> a new one", "A running cluster cannot make this change", within="dialog")
    page.click("Save only")
    page.finish("Saved, but not active")
    lab.node1.sh(f"cat > {SOURCE}", input=lab.node2.source())
    page.card(SOURCE, "Active This file")
    page.gone("not the active configuration")


@check
def next_boot(lab, page):
    "file: a change that needs a reboot says so, before and after"
    page.click("Edit the file")
    page.control("cluster.toml").send_keys(Keys.CONTROL, Keys.END, Keys.NULL, '[[hook]]\nprogram = "/bin/true"')
    apply(page, "agent starts")
    page.see("Some changes wait for a reboot")


@check
def leave(lab, page):
    "leave; without an agent nothing looks healthy"
    page.click("Overview", "Leave the cluster", "Leave")
    page.finish()
    unknown(page, "No agent is running")
    until("the departure", lambda: lab.node2.ask("fences")["fences"][-1]["why"] == "left")


@check
def limited(lab, page):
    "limited access: no actions, and nothing looks healthy"
    page.open(lab.node2.serve_cockpit(9090, "nobody"))
    page.see("Limited access")
    unknown(page, "The state of the cluster is unknown")
    assert page.count("button") == 0


@check
def console(lab, page):
    "no errors on the browser's console"
    errors = page.errors()
    assert not errors, errors
