"""Machines made of namespaces: each has its own name, network interface, /etc, /var and /run.

quorate, its setup and Cockpit are real. The programs in stand-ins/ replace what needs a whole machine or a SCSI disk.
"""

import json
import os
import re
import subprocess
from contextlib import contextmanager
from pathlib import Path

from browser import until

HERE = Path(__file__).parent
DIST = HERE.parent.parent / "dist"
# The run's directory, as all machines see it.
LAB = Path("/usr/local/lab")
STAND_INS = Path("/usr/local/sbin")
SOURCE = "/etc/quorate/cluster.toml"

WWID = "naa.600140500000000"

OVERLAY = """overlay() {
    mkdir -p /run/upper$1 /run/work$1
    mount -t overlay -o lowerdir=$1,upperdir=/run/upper$1,workdir=/run/work$1 overlay $1
}
mount -t tmpfs -o mode=755 tmpfs /run
"""

# Setup formats disks, so the machines must not see a single device of the host. They share one /dev, because
# check-disk keeps emulated reservations in a file beside the disk.
HARDWARE = """
mount -t sysfs sysfs /sys
mkdir -p /run/class/net/eth0/device /run/class/block
for fact in address carrier flags ifindex operstate; do cat /sys/class/net/eth0/$fact > /run/class/net/eth0/$fact; done
mount --bind /run/class /sys/class
mount -t tmpfs tmpfs /sys/block
mount --bind /usr/local/dev /dev
"""


def sh(script, *words, enter=(), input=""):
    done = subprocess.run([*enter, "sh", "-ec", script, "sh", *words], input=input, text=True, capture_output=True,
        timeout=300)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


def golden(name):
    """The JSON values in a golden file."""
    text = (HERE.parent / "data/golden" / name).read_text()
    return [json.loads(value) for value in re.findall(r"^[{\[]$.*?^[}\]]$", text, re.MULTILINE | re.DOTALL)]


def prepare(directory, binary, cockpit):
    """Installs everything into a /usr that lies in memory, and creates the switch and the shared disks."""
    assert os.getpid() == 1, "this must run in namespaces of its own: cargo xtask page"
    os.environ.clear()
    os.environ.update(PATH="/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin", HOME="/run", TMPDIR="/run", LANG="C.UTF-8")
    os.umask(0o022)
    sh(OVERLAY + f"""
        overlay /usr
        rm -rf /usr/share/cockpit
        cp -r --remove-destination "$2/usr" "$3/debian/root/usr" "$3/cockpit/root/usr" /
        echo '{{"preload": []}}' > /usr/share/cockpit/systemd/override.json
        # A slow test machine must not pass for a hung agent.
        sed -i 's/timeoutMs: 8000/timeoutMs: 20000/' /usr/share/cockpit/quorate/command.js
        chmod -R a+rX /usr/share/cockpit
        install "$4"/stand-ins/* {STAND_INS}
        install "$5" /usr/sbin/quorate
        mkdir {LAB} /usr/local/dev
        mount -t tmpfs -o mode=755 tmpfs /usr/local/dev
        cp -a /dev/null /dev/zero /dev/random /dev/urandom /dev/fd /dev/std* /usr/local/dev
        mount --bind "$1" {LAB}
        ip link set lo up
        # Chromium drops its requests when an address or a link of its machine changes. With IPv6, the switch and each
        # of its ports would get a link-local address one or two seconds later, just while the first page loads.
        [ ! -d /proc/sys/net/ipv6 ] || echo 1 > /proc/sys/net/ipv6/conf/default/disable_ipv6
        ip link add switch type bridge
        ip address add 10.0.0.254/24 dev switch
        ip link set switch up
        truncate -s 20G {LAB}/wwid:{WWID}1
        truncate -s 64M {LAB}/wwid:{WWID}2
        truncate -s 8G {LAB}/wwid:{WWID}3
    """, directory, cockpit, DIST, HERE, binary)


@contextmanager
def tools(scripts):
    """Gives all machines these programs for a while. Yields a function that lists the calls of some of them."""
    log = LAB / "tools.log"
    log.write_text("")
    for name, script in scripts.items():
        (STAND_INS / name).write_text(f'#!/bin/sh\necho "$(uname -n) {name} $*" >> {log}\n{script}\n')
        (STAND_INS / name).chmod(0o755)
    yield lambda *names: [call for call in log.read_text().splitlines() if call.split()[1] in names]
    for name in scripts:
        (STAND_INS / name).unlink()


class Machine:
    def __init__(self, number):
        self.name, self.address = f"node{number}", f"10.0.0.{number}"
        holder = subprocess.Popen(["unshare", "--mount", "--net", "--uts", "sh", "-c", "echo; exec sleep infinity"],
            stdout=subprocess.PIPE)
        holder.stdout.readline()
        self.enter = ["nsenter", "--target", str(holder.pid), "--mount", "--net", "--uts"]
        (LAB / f"{self.name}.pid").write_text(str(holder.pid))
        sh(f"ip link add {self.name} master switch up type veth peer eth0 netns {holder.pid}")
        self.sh(OVERLAY + f"""
            overlay /etc
            overlay /var
            for private in /tmp /boot /srv; do mount -t tmpfs tmpfs $private; done
            rm -rf /etc/quorate /etc/cockpit
            mkdir /etc/quorate
            hostname {self.name}
            printf '%032d\\n' {number} > /etc/machine-id
            for n in 1 2 3 4; do echo 10.0.0.$n node$n; done > /etc/hosts
            sed -i 's/^hosts:.*/hosts: files/' /etc/nsswitch.conf
            ip link set lo up
            ip address add {self.address}/24 dev eth0
            ip link set eth0 up
            ip route add default via 10.0.0.254
        """ + HARDWARE)
        self.attach("sdb", f"{WWID}1")
        self.attach("sdc", f"{WWID}2")
        if number == 1:
            self.attach("sdd", f"{WWID}3")

    def attach(self, disk, wwid):
        """Makes a file look like a SCSI disk. quorate emulates the reservations of a file."""
        self.sh(f"""
            touch /dev/{disk}
            mount --bind {LAB}/wwid:{wwid} /dev/{disk}
            mkdir -p /sys/block/{disk}/device
            ln -s /sys/block/{disk} /sys/class/block
            cd /sys/block/{disk}
            echo $(($(stat -Lc %s /dev/{disk}) / 512)) > size
            echo {wwid} > device/wwid
            echo Emulated > device/vendor
            echo disk > device/model
        """)

    def sh(self, script, input=""):
        return sh(script, enter=self.enter, input=input)

    def ask(self, query):
        return json.loads(self.sh(f"quorate {query} --json || [ $? = 1 ]"))

    def source(self):
        return self.sh(f"cat {SOURCE}")

    def active(self):
        return json.loads(self.sh("quorate config get --json"))

    def running(self):
        return self.sh("quorate config show --running")

    def files(self):
        """The digests of all that a change may write."""
        return self.sh("find /etc/quorate /boot -type f | sort | xargs sha256sum")

    def change(self, edit):
        """Applies the text that `edit` makes of the active one, as another admin would."""
        active = self.active()
        self.sh(f"quorate config apply - --base {active['revision']} --yes", input=edit(active["text"]))

    def replay(self, answer, command=None):
        """Lets a command print this answer, in place of the agent's."""
        self.sh(f"cat > /run/answer; mv /run/answer /run/{command or answer['kind']}.json", input=json.dumps(answer))

    @contextmanager
    def replaying(self, command, answer):
        self.replay(answer, command)
        yield
        self.sh(f"rm /run/{command}.json")

    @contextmanager
    def locked(self):
        """Holds the lock that a command takes to change the cluster."""
        hold = ["flock", "/run/quorate/command.lock", "sh", "-c", "echo; cat"]
        with subprocess.Popen(self.enter + hold, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
            holder.stdout.readline()
            yield

    def switch_off(self):
        self.sh("systemctl stop quorate.service")
        (LAB / f"{self.name}.pid").rename(LAB / f"{self.name}.off")

    @contextmanager
    def switched_off(self):
        self.switch_off()
        yield
        (LAB / f"{self.name}.off").rename(LAB / f"{self.name}.pid")
        self.reboot()

    def signal(self, name):
        self.sh(f"kill -{name} $(cat /run/agent.pid)")

    def reboot(self):
        """Starts a new agent as soon as the old one has exited. Its services end as they would at a reset."""
        self.sh("flock /run/agent.lock true; rm -f /run/*.active; systemctl restart quorate.service")

    def serve_cockpit(self, port, user, group):
        """Starts a Cockpit without a login, which only the test's own network can reach. Returns its address."""
        become = ["setpriv", "--reuid", user, "--regid", group, "--clear-groups", "env", "HOME=/tmp"]
        server = ["/usr/lib/cockpit/cockpit-ws", "--no-tls", "--port", str(port), "--local-session=cockpit-bridge"]
        with open(LAB / f"cockpit-{user}.log", "a") as log:
            subprocess.Popen(self.enter + become + server, stdout=log, stderr=log)
        until("Cockpit", lambda: self.sh(f"ss -Hltn sport = {port}"))
        return f"http://{self.address}:{port}"
