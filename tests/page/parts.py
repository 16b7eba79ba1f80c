"""The parts of the test, and the steps that they share.

A check begins where the one before it ended. Each part can run alone, because it first makes what it needs.
"""

from browser import until
from machines import SOURCE, WWID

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
SERVICES = """
[[service]]
name = "web"
nodes = ["node3", "node2", "node1"]

[[service.resource]]
kind = "program"
program = "/usr/local/sbin/web"

[[service]]
name = "mail"
nodes = ["node1"]

[[service.resource]]
kind = "address"
address = "10.0.0.51/24"
"""


def bare_machines(lab):
    lab.visit(lab.node1)


def cluster(lab):
    if not lab.node1.sh(f"[ ! -e {SOURCE} ] || echo exists"):
        lab.node1.sh(f"""
            quorate config new node2 node3 --name shop --no-file-system --data wwid:{WWID}1 --yes -o {SOURCE}
            cat >> {SOURCE}
            quorate setup --yes
        """, input=TIMING)
    lab.visit(lab.node1)
    healthy(lab.page, nodes=lab.node1.running().count("[[node]]"))


def services(lab):
    cluster(lab)
    if not lab.node1.ask("services")["services"]:
        lab.node1.sh(f"cat >> {SOURCE}; quorate setup --yes", input=SERVICES)
    lab.page.card("Services", "web Running", "mail Running")


# In the order of a whole run: what each part needs, and its checks.
PARTS = {
    "wizard": (bare_machines, []),
    "forms": (cluster, []),
    "overview": (services, []),
    "previews": (services, []),
    "storage": (cluster, []),
    "conflicts": (services, []),
    "drafts": (cluster, []),
    "stress": (cluster, []),
    "nodes": (services, []),
    "access": (cluster, []),
}


def check(part):
    """Adds a function to a part. Its docstring is its title."""
    return PARTS[part][1].append


def apply(page, *differences, result="Done"):
    page.click("Show differences")
    page.see(*differences, "Apply", within="dialog")
    page.click("Apply")
    page.finish(result)


def healthy(page, nodes=3):
    page.card("Redundancy", f"{nodes} of {nodes} nodes online")
    until("three good verdicts and no notice", lambda: (page.count(".verdict.good"), page.count(".notice")) == (3, 0))
