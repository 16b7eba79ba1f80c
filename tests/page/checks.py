"""The life of a cluster, led through the page."""

import re

from selenium.webdriver import Keys

from browser import DESKTOP, PHONE, until
from machines import LAB, SOURCE, STAND_INS, WWID, golden
from parts import COMMENT, TIMING, apply, check, healthy

# With these, setup finds all that a GFS2 on LVM needs.
GFS2_TOOLS = dict.fromkeys(["modprobe", "mkfs.gfs2", "lvm", "lvmlockd"], "")


def unknown(page, reason):
    page.see(reason)
    page.card("Shared storage", "Unknown")
    assert page.count("main .good") == 0


@check("wizard")
def wizard_mistake(lab, page):
    "wizard: a bad name, machine or package is named at its field"
    page.click("Create a cluster")
    page.fill("Cluster name", "shop")
    page.fill("Other machines", "node2 node3")
    for label, bad, words in [
        ("Cluster name", "my shop", "not a valid cluster name"),
        ("Other machines", "node2 nowhere", "Cannot log in to nowhere"),
        ("Package (optional)", "/no.deb", "There is no file /no.deb"),
    ]:
        good = page.value(label)
        page.fill(label, bad)
        page.click("Next")
        assert words in page.mistake(label) and not re.search("--|`", page.text("dialog")), page.text("dialog")
        page.fill(label, good)


@check("wizard")
def wizard_default(lab, page):
    "wizard: proposes disks and a GFS2 on LVM, and plans that"
    with lab.tools(GFS2_TOOLS):
        page.click("Next")
        page.see("Reached node1, node2, node3", "Shared, empty", "Not shared")
        assert not page.count("dialog .notice"), page.text("dialog")
        lab.shoot("wizard", size=(1200, 800))
        page.click("Next")
        page.see("Make /storage on the shared volume group shared", within="dialog .plan")
        page.click("Back")
        page.fill("Start", "By rebooting, one by one")
        page.click("Next")
        page.see("Reboot, and wait for the agent On node2", "Reboot this machine", within="dialog .plan")
        page.click("Back")
        page.fill("Start", "Now")
        page.fill("File system", "GFS2 without LVM")
        page.click("Next")
        page.see("Mount /storage", within="dialog .plan")
        assert "volume group" not in page.text("dialog .plan")
        page.click("Back")


@check("wizard")
def wizard_storage_mistake(lab, page):
    "wizard: a bad mount point or service is named at its field"
    page.fill("File system", "For a service, on one node")
    for label, bad, words in ("Mount point", "/etc", "not a usable mount point"), ("Service name", "my web", "name"):
        good = page.value(label)
        page.fill(label, bad)
        page.click("Next")
        assert words in page.mistake(label) and not re.search("--|`", page.text("dialog")), page.text("dialog")
        page.fill(label, good)


@check("wizard")
def wizard(lab, page):
    "wizard: shows the plan, creates the cluster"
    page.fill("File system", "None")
    page.fill("Start", "At the next boot")
    page.click("Next", "Commands")
    page.see("qdisk format")
    lab.shoot("plan", for_docs=False)
    lab.node1.sh(f"[ ! -e {SOURCE} ]")
    page.click("Create cluster")
    page.finish()


@check("wizard")
def start(lab, page):
    "wizard: setup continues, and starts the agents by a reboot, this machine last"
    lab.node1.sh(f"cat >> {SOURCE}", input=TIMING)
    page.click("Continue setup")
    page.fill("Start missing agents", "By rebooting, one by one")
    page.click("Show the plan", "Update")
    page.see("This machine reboots now")
    page.finish()
    assert (LAB / "reboots").read_text().split() == ["node2", "node3", "node1"]
    healthy(page)


@check("forms")
def edit_file(lab, page):
    "file: differences first, then active and on all machines"
    version = lab.node1.ask("status")["config_version"]
    page.click("Configuration", "Edit the file")
    page.control("cluster.toml").send_keys(Keys.CONTROL, Keys.END, Keys.NULL, Keys.BACKSPACE * 5, "1000")
    page.click("Show differences")
    page.see("fence_timeout_ms: 40000 -> 41000", f"version: {version} -> {version + 1}")
    assert lab.node1.ask("status")["config_version"] == version and "= 41000" not in lab.node1.source()
    page.click("Back")
    apply(page, "41000")
    assert lab.node3.ask("status")["config_version"] == version + 1 and "= 41000" in lab.node3.source()
    lab.node3.sh(f"quorate config diff {SOURCE} /boot/initrd.img-*")


@check("forms")
def secrets(lab, page):
    "file: keys are not shown, stay private, and leave no draft"
    page.click("Edit the file")
    text = page.control("cluster.toml").get_property("value")
    assert COMMENT in text and "(secret 1 " in text and not re.search("[0-9a-f]{64}", page.driver.page_source)
    assert lab.node1.sh(f"stat -c %a {SOURCE}; find /etc/quorate -name 'draft*'") == "600\n"
    page.click("Cancel")


@check("forms")
def heuristics(lab, page):
    "heuristics: a mistake is shown as text; add, edit, remove"
    page.click("Add heuristic")
    page.fill("Target", "<img src=x>")
    page.click("Show differences")
    assert "<img src=x>" in page.mistake("Target")
    assert page.count("img") == 0
    page.fill("Kind", "link")
    page.fill("Target", "eth0")
    apply(page, 'added: kind = "link"')
    page.click("Edit link eth0")
    page.fill("Score", "2")
    apply(page, "score: 1 -> 2", "+score = 2")
    page.click("Remove link eth0")
    apply(page, "removed")
    assert COMMENT in lab.node2.source() and "# 14 s" in lab.node2.source()


@check("forms")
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


@check("forms")
def add_services(lab, page):
    "services: add two, edit one"
    page.click("Add service")
    page.fill("Name", "web")
    page.fill("Nodes", "node3, node2, node1")
    page.fill("Kind of resource", "program")
    page.click("Add resource")
    page.fill("Program", "/usr/local/sbin/web")
    lab.shoot("service", for_docs=False)
    apply(page, "service[web]: added", '+program = "/usr/local/sbin/web"', "Allow the resources")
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


@check("forms")
def optional(lab, page):
    "services: a resource can be optional"
    with lab.tools({"exporter": (STAND_INS / "web").read_text().replace("web", "exporter")}):
        page.click("Configuration", "Edit mail")
        page.fill("Kind of resource", "program")
        page.click("Add resource")
        page.fill("Program", f"{STAND_INS}/exporter")
        page.fill("Optional", "Yes")
        apply(page, "+optional = true")
        page.card("Services", "exporter (optional)")
        assert "optional = true" in lab.node3.running()
        page.click("Edit mail")
        assert page.value("Optional") == "yes"
        page.click("Remove resource")
        apply(page, "-optional = true")


@check("forms")
def pause(lab, page):
    "tolerated pause: a form changes it"
    page.click("Edit tolerated pause")
    page.fill("Tolerated pause in seconds", "100")
    page.click("Show the plan")
    assert "45" in page.mistake("Tolerated pause in seconds")
    for seconds in 13, 14:
        page.fill("Tolerated pause in seconds", str(seconds))
        page.click("Show the plan")
        page.see(f"-> {seconds}000", within="dialog")
        page.click("Apply")
        page.finish()
        page.card("Tolerated pause", f"{seconds}.0 s")
        assert f"max_pause_ms = {seconds}000" in lab.node3.running()
        page.click("Edit tolerated pause")
    page.click("Cancel")


@check("overview")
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


@check("overview")
def failover(lab, page):
    "a node fails: silence, view, fence, activation, service"
    page.tab_to("Drain node2")
    if lab.screenshots:
        lab.node3.signal("STOP")
        page.see("No heartbeat from node3")
        lab.shoot("failing")
        page.tab_to("Drain node2")
    page.script("""window.falseGreens = [];
        new MutationObserver(() => {
            const row = document.querySelector("[aria-label=Services] [data-key=web]");
            if (row && !row.querySelector(".good") && document.querySelector(".health .good")) {
                falseGreens.push(row.innerText);
            }
        }).observe(document.body, { subtree: true, childList: true, attributes: true })""")
    lab.node3.signal("KILL")
    page.card("Timeline", "node3 stopped responding", "Contact lost", "View +", "Fence +", "Activation +", "Service +")
    page.card("Services", "web Running node2")
    assert page.script("return falseGreens") == []
    page.card("Redundancy", "Can survive 1 node failure", "missing: node3")
    assert page.focused() == "Drain node2", "a refresh took the focus"
    lab.shoot("recovered")
    page.await_poll()
    story = page.text("[aria-label=Timeline] > div")
    lab.node3.reboot()
    page.click("Configuration", "Overview")
    healthy(page)
    assert page.text("[aria-label=Timeline] > div") == story


@check("overview")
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


@check("overview")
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


@check("overview")
def dark(lab, page):
    "dark mode follows the system, and Cockpit's own setting"
    is_dark = lambda: page.script("return getComputedStyle(document.body).backgroundColor") == "rgb(15, 18, 20)"
    page.prefer("dark")
    until("a dark page", is_dark)
    lab.shoot("dark")
    page.script("parent.localStorage.setItem('shell:style', 'light')")
    until("a light page", lambda: not is_dark())
    page.prefer("light")


@check("overview")
def phone(lab, page):
    "360 pixels: no view or dialog scrolls sideways, even with long names"
    too_wide = """return [...document.querySelectorAll("html, dialog, .card, .events")]
        .filter(box => box.scrollWidth > box.clientWidth).map(box => box.ariaLabel ?? box.tagName)"""
    page.resize(PHONE)
    until("a narrow page", lambda: page.script("return innerWidth") == PHONE[0])
    lab.shoot("phone")
    for label, text in ("Overview", "Timeline"), ("Configuration", "Next boot"), ("Edit web", "Kind of resource"):
        page.click(label)
        page.see(text)
        assert not page.script(too_wide), (label, page.script(too_wide))
    page.click("Cancel", "Add node")
    assert page.control("Let the other nodes mount again").size["width"] <= 24
    page.click("Cancel", "Overview")
    services = lab.node1.ask("services")
    services["services"][0]["name"] = "W" * 64
    with lab.node1.replaying("services", services):
        page.see("W" * 64)
        for size in PHONE, DESKTOP:
            page.resize(size)
            page.await_poll()
            assert not page.script(too_wide), (size, page.script(too_wide))
    page.card("Services", "web")


@check("nodes")
def remove_service(lab, page):
    "services: remove"
    page.click("Configuration", "Remove mail")
    apply(page, "service[mail]: removed")
    until("one service", lambda: [service["name"] for service in lab.node2.ask("services")["services"]] == ["web"])


@check("nodes")
def add_node(lab, page):
    "nodes: add"
    page.click("Add node")
    page.fill("Machine", "node4")
    page.click("Show the plan", "Add node")
    page.finish()
    page.click("Overview")
    healthy(page, nodes=4)


@check("nodes")
def fence(lab, page):
    "nodes: fence, after a question that names the victim"
    page.click("Fence node4")
    page.see("node4", within="dialog form")
    page.click("Fence")
    page.finish()
    page.card("Timeline", "node4 was evicted by an operator")
    assert lab.node1.ask("fences")["fences"][-1]["why"] == "ordered"


@check("nodes")
def remove_absent_node(lab, page):
    "nodes: remove one that does not answer, but only if it is said to be off"
    lab.node4.switch_off()
    page.click("Configuration", "Remove node4", "Show the plan")
    assert "Switched off for good" in page.mistake("Its machine") and "--" not in page.text("dialog")
    page.fill("Its machine", "Switched off for good")
    page.click("Show the plan", "Remove node")
    page.see("node4 is removed")
    page.click("Close", "Overview")
    healthy(page)


@check("nodes")
def remove_member(lab, page):
    "nodes: remove a member, whose service moves"
    lab.node1.sh("quorate service move web node3 --yes")
    page.click("Configuration", "Remove node3", "Show the plan")
    page.see("Service web moves", within="dialog")
    page.click("Remove node")
    page.see("node3 is removed")
    page.click("Close", "Overview")
    healthy(page, nodes=2)
    page.card("Services", "web Running node2")
    lab.node3.sh(f"[ ! -e {SOURCE} ] && [ ! -e /etc/quorate/config ]")


@check("overview")
def hung(lab, page):
    "a command that hangs leaves nothing that looks healthy"
    lab.node1.sh("touch /run/hang")
    unknown(page, "has not answered")
    lab.shoot("hung", for_docs=False)
    lab.node1.sh("rm /run/hang")
    healthy(page)


@check("overview")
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
    assert "`" not in page.text()
    page.click("Grow /storage", "Show the plan")
    page.see("has no GFS2 file system for /storage", within="dialog")
    page.click("Cancel")
    moving = {"kind": "service-down", "pending": True, "outage": True, "text": "web is moving", "next_step": "Wait."}
    lab.node1.replay({**answers["status"], "health": {"state": "degraded", "reasons": [moving]}})
    page.see("Health: degraded")
    page.see("web is moving")
    lab.node1.replay({**answers["status"], "health": {"state": "ok", "reasons": [{**moving, "outage": False}]}})
    page.see("Health: ok, unless this lasts: web is moving", within=".health .warn")
    lab.node1.sh("rm /run/*.json")
    healthy(page)


@check("access")
def leave(lab, page):
    "leave; without an agent nothing looks healthy"
    lab.visit(lab.node1)
    page.click("Leave the cluster", "Leave")
    page.finish()
    unknown(page, "No agent is running")
    until("the departure", lambda: lab.node2.ask("fences")["fences"][-1]["why"] == "left")


@check("access")
def limited(lab, page):
    "limited access: no actions, and nothing looks healthy"
    lab.visit(lab.node2, "nobody")
    page.see("Limited access")
    unknown(page, "The state of the cluster is unknown")
    assert page.count("button") == 0
