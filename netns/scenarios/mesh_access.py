"""A token gives access only to the channel's join endpoint, and a wrong token gets no response. If
ufw blocks a join, the hint names the firewall, and the manual's commands fix the problem."""

from __future__ import annotations

import json
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path

from netns import inside
from netns.images import image, systems
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Mode, names, node
from netns.scenario import Report
from netns.steps import mesh, underlay

NAME = "mesh_access"
LINK = "5ms,0ms,0%"
LAYERS = ("ufw",)
MODE = Mode.CLOUD

A, B, C = names(3)
CHANNEL, SSH, ETCD = 4780, 22, (2379, 2380, 2381)
DONE, REFUSED, INCOMPLETE = 0, 3, 4
INSIDE = Path(inside.__file__).parent
INVITE_TUNNEL = (INSIDE / "invite_tunnel.py").read_text()
ASK = (INSIDE / "join_requests.py").read_text()
WRONG_SECRET = (INSIDE / "wrong_token.py").read_text()

LISTENERS = f"""
import socket, time
listening = [socket.create_server(("::", port), family=socket.AF_INET6) for port in {ETCD}]
print("listening", flush=True)
time.sleep(600)
"""

TRY = """
import json, socket, sys
from concurrent.futures import ThreadPoolExecutor

def connects(target):
    host, port = target
    try:
        socket.create_connection((host, port), timeout=4).close()
    except OSError:
        return False
    return True

targets = [(host, int(port)) for host, port in json.loads(sys.argv[1])]
with ThreadPoolExecutor(len(targets)) as pool:
    print(json.dumps([t for t, open in zip(targets, pool.map(connects, targets)) if open]))
"""


def run(lab: Lab, report: Report) -> None:
    mesh.create(lab, A)
    token = mesh.invite(lab, A)
    capture = lab.capture(B)
    with ThreadPoolExecutor(1) as pool:
        silent = wrong_secret(lab, pool)
        address = bring_up_tunnel(lab, report, token)
        other_ports(lab, report, address)
        paths(lab, report)
        forged(lab, report)
        tried = silent.result()
    causes = ("UDP port", "invite --list", "A join gets no answer")
    explained = all(cause in str(tried.document.get("remedy")) for cause in causes)
    met = (tried.exit, tried.rule) == (INCOMPLETE, "no-answer") and explained
    report.expect(met, f"a wrong secret: {tried}")
    found = underlay.inspect(capture.stop())
    silence = not {"response", "cookie", "data"} & set(found.kinds) and not found.foreign
    report.expect(silence, f"the inviter sent no packet: {found}")
    firewall(lab, report)


def firewall(lab: Lab, report: Report) -> None:
    """a's firewall allows only WireGuard's port. The manual's other ufw commands fix the join."""
    port, *others = systems.commands("Firewall").splitlines()
    lab.put_tree(A, image.layer("ufw") / "repo", "/srv/ufw")
    install = "DEBIAN_FRONTEND=noninteractive dpkg -i /srv/ufw/*.deb; ufw default deny incoming"
    lab.exec(A, ["sh", "-euc", f"{install}; ufw --force enable; {port}"])
    token = mesh.invite(lab, A)
    tried = mesh.try_join(lab, B, token)
    named = "a firewall on the inviter probably drops" in str(tried.document.get("remedy"))
    report.expect(tried.exit == INCOMPLETE and named, f"the hint names the firewall: {tried}")
    lab.exec(A, ["sh", "-euc", "; ".join(others)])
    joined = mesh.try_join(lab, B, token)
    report.expect(joined.exit == DONE, f"the join succeeds after {others}: {joined}")


def wrong_secret(lab: Lab, pool: ThreadPoolExecutor) -> Future[mesh.Attempt]:
    """Start a join on b with a token whose secret is wrong. The join runs in the background."""
    argv = ["python3", "-c", WRONG_SECRET]
    wrong = lab.exec(B, argv, input=f"{mesh.invite(lab, A)}\n").stdout.strip()
    return pool.submit(mesh.try_join, lab, B, wrong)


def bring_up_tunnel(lab: Lab, report: Report, token: str) -> str:
    """Bring up the temporary tunnel on c manually, and return the inviter's overlay address. c
    routes everything into the tunnel, so only the inviter's firewall can block the traffic."""
    lab.put(C, "/root/token", token, mode=0o600)
    made = lab.exec(C, ["python3", "-c", INVITE_TUNNEL])
    key, endpoint, address = made.stdout.split()
    lab.exec(
        C,
        [
            *("wg", "set", "keel0", "peer", key, "preshared-key", "/root/psk"),
            *("endpoint", endpoint, "allowed-ips", "::/0", "persistent-keepalive", "5"),
        ],
    )
    underlay = node(A).hosts[1]
    lab.exec(C, ["ip", "-6", "route", "replace", f"{underlay}/128", "dev", "keel0"])
    lab.wait(
        partial(channel_is_reachable, lab, address), PATIENCE_SECONDS, "the channel to be reachable"
    )
    report.note("c reaches the channel from the temporary address")
    return address


def channel_is_reachable(lab: Lab, address: str) -> bool:
    return connects(lab, address, [CHANNEL]) == [CHANNEL]


def connects(lab: Lab, address: str, ports: list[int], *, source: str = "c") -> list[int]:
    """Return the ports that accept a TCP connection."""
    targets = json.dumps([(address, port) for port in ports])
    name = A if source == "a" else C
    found = json.loads(lab.exec(name, ["python3", "-c", TRY, targets]).stdout)
    return [port for _, port in found]


def other_ports(lab: Lab, report: Report, address: str) -> None:
    """The temporary address can reach neither a's other open ports nor a's other address."""
    listening = lab.popen(A, ["python3", "-c", LISTENERS])
    assert listening.stdout
    listening.stdout.readline()
    every = [SSH, *ETCD, CHANNEL]
    open_here = connects(lab, address, every, source="a")
    report.expect(open_here == every, f"a itself reaches {open_here}")
    reached = [port for _ in range(3) for port in connects(lab, address, [SSH, *ETCD])]
    report.expect(not reached, f"c reaches none of {[SSH, *ETCD]} in three tries: {reached}")
    underlay = node(A).hosts[1]
    reached = connects(lab, underlay, every)
    report.expect(not reached, f"c reaches no port at a's other address: {reached}")
    ping = ["ping", "-c", "5", "-i", "0.2", "-W", "2", address]
    report.expect(lab.exec(C, ping, check=False).returncode == 1, "a does not answer c's pings")
    lab.wait(
        partial(channel_is_reachable, lab, address), PATIENCE_SECONDS, "the channel to be reachable"
    )
    report.note("the channel is still reachable")
    listening.kill()


def paths(lab: Lab, report: Report) -> None:
    """The channel answers only `/v1/join` to the temporary address."""
    tried = ["/v1/hello", "/v1/roster", "/v1/etcd", "/", "/v1/join/../hello", "/metrics"]
    answers = ask(lab, [(path, "good") for path in tried])
    refused = [status for status, _ in answers]
    fine = len(answers) == len(tried) and all(400 <= status < 500 for status in refused)
    same = len({body for _, body in answers}) == 1
    report.expect(fine and same, f"{', '.join(tried)}: {refused}, all with the same text")


def forged(lab: Lab, report: Report) -> None:
    """The refusal of a request with a wrong MAC does not reveal the reason."""
    ((_, output),) = ask(lab, [("/v1/join", "wrong")])
    report.expect(
        "mac" not in output.lower(), f"the refusal of a wrong MAC gives no reason: {output}"
    )


def ask(lab: Lab, requests: list[tuple[str, str]]) -> list[tuple[int, str]]:
    """POST each request from c, and return the status and the body of each response."""
    argv = ["python3", "-c", ASK, json.dumps(requests)]
    return [(status, output) for status, output in json.loads(lab.exec(C, argv).stdout)]
