"""The words of the page before a request, and about a service that cannot run."""

from browser import until
from parts import check, healthy


@check("previews")
def fence(lab, page):
    "fence: says what becomes of each service"
    lab.node1.sh("quorate service move web node2 --yes")
    successor = lab.node1.ask("services")["services"][0]["next"]
    page.click("Fence node2")
    page.see("will be reset", f"web is down until the fence is complete, and then starts on {successor}")
    page.click("Cancel")


@check("previews")
def stale_preview(lab, page):
    "drain: an open preview follows the cluster"
    page.click("Drain node3")
    page.see("node3 will run no services")
    assert "web" not in page.text("dialog")
    lab.node1.sh("quorate service move web node3 --yes")
    page.see("The consequences have changed", "Service web will move", within="dialog")
    page.click("Cancel")


@check("previews")
def refusal(lab, page):
    "move: a refusal is told in the command's words, and a drained node is no target"
    page.card("Services", "web Running node3")
    page.click("Move web")
    page.fill("To node", "node1")
    page.click("Next")
    page.see("started on node1")
    lab.node1.sh("quorate node drain node1 --yes")
    page.see("web cannot run on node1: drained", within="dialog")
    page.click("Move")
    page.see("Not completed", "web cannot run on node1: drained", within="dialog .notice")
    assert "exited with code" not in page.text()
    page.click("Close", "Move web")
    assert page.control("To node").text.split() == ["node2"]
    page.click("Cancel")


@check("previews")
def obstacle(lab, page):
    "a service that cannot run: its obstacle and the remedy, and no green"
    page.card("Services", "mail cannot run on node1: drained until node undrain node1")
    assert "web cannot" not in page.text(), "another node can take web over"
    assert page.count(".health .good") == 0 and "`" not in page.text() and "starts by itself" not in page.text()
    lab.shoot("obstacle", for_docs=False)


@check("previews")
def undrain(lab, page):
    "undrain: names the service that may start"
    page.click("Undrain node1")
    page.see("Service mail is down, and may start on node1", within="dialog")
    page.click("Undrain")
    page.finish()
    page.card("Services", "mail Running node1")
    healthy(page)
    until("a green health", lambda: page.count(".health .good"))


@check("previews")
def changed_plan(lab, page):
    "a plan that has changed since it was shown is shown again, and not carried out"
    page.click("Configuration", "Remove node2", "Show the plan")
    page.see("Forget the cluster", within="dialog")
    assert "Service web moves" not in page.text("dialog")
    lab.node1.sh("quorate service move web node2 --yes")
    page.click("Remove node")
    page.see("The plan has changed", "Service web moves", within="dialog")
    page.click("Cancel")
    assert len(lab.node1.ask("view")["view"]["members"]) == 3
    lab.node1.sh("quorate service move web node3 --yes")
