"""Ordinary clients of a published port. Unlike curl, none of them tries two addresses at once."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import bridges, engines, repository

LAYER = "clients"
PATIENCE = "30"
"""In seconds. A client whose first address is dropped waits for a minute or more."""
PYTHON = "import sys, urllib.request as r; print(r.urlopen(sys.argv[1], b'').read().decode())"
THROUGH_PROXY = ("curl", "--silent", "--data", "", "--header", "Host: app.example.org")
PROXIES = {"nginx": "http://127.0.0.1:80", "HAProxy": "http://127.0.0.1:8080"}


def start_proxies(lab: Lab, name: Name) -> None:
    """Configure nginx and HAProxy as the manual does, for Docker's container on b."""
    repository.install(lab, name, "nginx", "haproxy", "wget")
    lab.exec(name, ["systemctl", "start", "nginx", "haproxy"])
    lab.put(name, "/etc/nginx/conf.d/myapp.conf", engines.example(lab, name, "proxy_pass"))
    listener = engines.example(lab, name, "listen myapp")
    lab.exec(name, ["tee", "--append", "/etc/haproxy/haproxy.cfg"], input=listener)
    lab.exec(name, ["systemctl", "reload", "nginx", "haproxy"])
    bridges.wait_until_open(lab, bridges.Place(name), "127.0.0.1", 8080)


def expect_served(
    lab: Lab, report: Report, name: Name, target: engines.Container, *, proxies: bool
) -> None:
    """Once the port is open at its address, each client must succeed in its first attempt."""
    port = target.published_port
    bridges.wait_until_open(lab, bridges.Place(name), bridges.address(lab, target.appliance), port)
    url = f"http://{bridges.ipv4_name(target.appliance)}:{port}"
    clients = {
        "Python": ["python3", "-c", PYTHON, url],
        "wget": ["wget", "--quiet", "--tries=1", "--post-data=", "--output-document=-", url],
    }
    if proxies:
        clients |= {proxy: [*THROUGH_PROXY, local] for proxy, local in PROXIES.items()}
    own = bridges.address(lab, name)
    for client, argv in clients.items():
        seen = lab.exec(name, ["timeout", PATIENCE, *argv]).stdout.strip()
        report.expect(seen == own, f"{client} on {name} reaches {target} as {seen}")
